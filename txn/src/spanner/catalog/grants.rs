//! The catalog leases that a leader of the system tablet has granted: a pure state machine.
//!
//! A lease assures its *holder*, a gateway, that the catalog does not change up to a timestamp.
//! Before a catalog change commits, every lease must expire, or be revoked and returned.

use std::collections::BTreeMap;

use meridian_truetime::Timestamp;

use super::{HolderId, LEASE_LENGTH};

#[derive(Debug, Default)]
pub(crate) struct Grants {
    leases: BTreeMap<HolderId, Granted>,
    /// The holders that did not answer the leader, each with the time until which it gets no lease.
    /// A gateway that can send but not receive would otherwise keep renewing a lease that cannot be
    /// revoked, and block catalog changes forever.
    silent: BTreeMap<HolderId, Timestamp>,
    /// The end of the leases that earlier leaders may have granted, or `None` once that time has
    /// passed.
    inherited: Option<Timestamp>,
    /// The highest timestamp at which a returned or expired lease may have been used.
    highest: Timestamp,
    count: u64,
}

/// A lease that was granted to one holder. A renewal replaces it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granted {
    pub(crate) holder: HolderId,
    until: Timestamp,
    number: u64,
}

/// A lease holder's response to a ping or a revocation.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reply {
    Silent,
    /// The holder keeps its lease, or still has commits in flight.
    Alive,
    /// The holder has returned its lease, after using it up to this timestamp.
    Returned(Timestamp),
}

/// What a change of the catalog has to do next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Wait for the leases that cannot be revoked to expire: any that earlier leaders granted, and
    /// the listed ones, whose holders did not answer. A listed lease can be revoked again once its
    /// holder answers.
    Wait(Vec<Granted>),
    Revoke(Vec<Granted>),
    /// Commit above this timestamp.
    Commit(Timestamp),
}

impl Grants {
    /// The state of a new leader. `prior_max` is the latest time at which an earlier leader could
    /// have granted a catalog lease. Such a lease may last until `prior_max + LEASE_LENGTH`.
    pub(crate) fn inherited(prior_max: Timestamp) -> Self {
        Self { inherited: Some(prior_max.plus(LEASE_LENGTH)), ..Self::default() }
    }

    /// Grants or renews a lease, and returns its end. `is_changing` says that a transaction has
    /// locked the catalog's version row in order to change the catalog.
    ///
    /// Returns `None` if `holder` recently failed to answer. While `is_changing`, leases are
    /// granted only as long as the change is waiting for other leases to expire anyway
    /// (`Step::Wait`).
    pub(crate) fn grant(
        &mut self,
        holder: HolderId,
        now: Timestamp,
        is_changing: bool,
    ) -> Option<Timestamp> {
        let waits = matches!(self.step(now), Step::Wait(_));
        if is_changing && !waits || self.silent.contains_key(&holder) {
            return None;
        }
        let before = self.leases.get(&holder).map_or(Timestamp::MIN, |lease| lease.until);
        let until = now.plus(LEASE_LENGTH).max(before);
        self.count += 1;
        self.leases.insert(holder, Granted { holder, until, number: self.count });
        Some(until)
    }

    pub(crate) fn step(&mut self, now: Timestamp) -> Step {
        let expired = self.leases.extract_if(.., |_, lease| lease.until < now);
        let expired = expired.map(|(_, lease)| lease.until);
        let inherited = self.inherited.take_if(|until| *until < now);
        self.highest = expired.chain(inherited).fold(self.highest, Timestamp::max);
        self.silent.retain(|_, until| *until >= now);

        let (silent, live): (Vec<_>, Vec<_>) =
            self.leases.values().partition(|lease| self.silent.contains_key(&lease.holder));
        if self.inherited.is_some() || !silent.is_empty() {
            Step::Wait(silent)
        } else if live.is_empty() {
            Step::Commit(self.highest)
        } else {
            Step::Revoke(live)
        }
    }

    pub(crate) fn replied(&mut self, lease: Granted, reply: Reply) {
        let holder = lease.holder;
        match reply {
            Reply::Silent => drop(self.silent.insert(holder, lease.until.plus(LEASE_LENGTH))),
            Reply::Alive => drop(self.silent.remove(&holder)),
            // Ignore the reply if the lease was renewed after the revocation was sent.
            Reply::Returned(_) if self.leases.get(&holder) != Some(&lease) => {}
            Reply::Returned(highest) => {
                self.leases.remove(&holder);
                self.highest = self.highest.max(highest);
            }
        }
    }
}
