//! A gateway's lease on the catalog version: a pure state machine. It tracks the highest timestamp
//! at which the gateway has relied on the lease, so that a catalog change that revokes the lease
//! can commit above that timestamp.

use std::collections::BTreeMap;

use meridian_truetime::{Timestamp, TtInterval};

use crate::api::CatalogVersion;

#[derive(Debug, Default)]
pub(super) struct Lease {
    /// A catalog version, and the timestamp up to which it does not change.
    known: Option<(CatalogVersion, Timestamp)>,
    is_revoked: bool,
    /// Counts revocations. A grant that was requested before the latest revocation is ignored.
    epoch: u64,
    /// The highest timestamp at which a read or a commit has relied on a lease.
    highest: Timestamp,
    /// For each commit in flight, the highest timestamp that it may get.
    in_flight: BTreeMap<u64, Timestamp>,
    commits: u64,
}

/// Identifies a commit in flight under the lease, with the highest timestamp that it may get.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    number: u64,
    pub(super) until: Timestamp,
}

impl Lease {
    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Accepts a granted lease, unless a revocation arrived after the gateway requested the lease.
    /// `epoch` is the count of revocations at the time of the request.
    pub(super) fn granted(&mut self, epoch: u64, version: CatalogVersion, until: Timestamp) {
        if epoch == self.epoch && self.known < Some((version, until)) {
            (self.known, self.is_revoked) = (Some((version, until)), false);
        }
    }

    /// The catalog version at a timestamp, if the lease covers it. This counts as a use of the
    /// lease, so the next catalog change commits above that timestamp.
    pub(super) fn version_at(&mut self, at: Timestamp) -> Option<CatalogVersion> {
        let (version, _) = self.known.filter(|(of, until)| (of.since()..=*until).contains(&at))?;
        self.highest = self.highest.max(at);
        Some(version)
    }

    /// The catalog version and the lease's end, if the lease is not revoked and lasts until
    /// `needed`.
    pub(super) fn held(&self, needed: Timestamp) -> Option<(CatalogVersion, Timestamp)> {
        self.known.filter(|(_, until)| !self.is_revoked && needed <= *until)
    }

    pub(super) fn begin_commit(
        &mut self,
        version: CatalogVersion,
        needed: Timestamp,
    ) -> Option<Ticket> {
        let (_, until) = self.held(needed).filter(|(held, _)| *held == version)?;
        self.commits += 1;
        self.in_flight.insert(self.commits, until);
        Some(Ticket { number: self.commits, until })
    }

    /// Lowers the highest timestamp that a commit may get. The gateway must not have sent the old
    /// limit to the commit's coordinator.
    pub(super) fn shorten(&mut self, ticket: &mut Ticket, until: Timestamp) {
        ticket.until = ticket.until.min(until);
        self.in_flight.entry(ticket.number).and_modify(|limit| *limit = ticket.until);
    }

    /// Records the outcome of a commit: its timestamp, or `None` for an abort.
    pub(super) fn end_commit(&mut self, ticket: Ticket, at: Option<Timestamp>) {
        self.in_flight.remove(&ticket.number);
        self.highest = self.highest.max(at.unwrap_or_default());
    }

    /// Stops using the lease for new commits. The version stays known for past timestamps.
    pub(super) fn revoke(&mut self, now: TtInterval) {
        self.epoch += 1;
        self.is_revoked = true;
        if let Some((_, until)) = &mut self.known {
            *until = (*until).min(self.highest.max(now.earliest));
            self.highest = self.highest.max(*until);
        }
    }

    /// Stops waiting for commits whose highest allowed timestamp has passed, and assumes that they
    /// committed at that timestamp.
    pub(super) fn expire(&mut self, now: Timestamp) {
        for (_, until) in self.in_flight.extract_if(.., |_, until| *until < now) {
            self.highest = self.highest.max(until);
        }
    }

    /// The timestamp that a catalog change must commit above, or `None` while a commit is in
    /// flight.
    pub(super) fn returned(&self) -> Option<Timestamp> {
        self.in_flight.is_empty().then_some(self.highest)
    }
}
