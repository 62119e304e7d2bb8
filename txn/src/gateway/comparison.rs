//! Compares the replicas of tablets at one timestamp.
//!
//! Each replica computes a checksum of the rows that are visible at the timestamp, one bounded
//! piece of the key range per request. Rows never leave their node. A replica answers only when it
//! has every write up to the timestamp, so concurrent writes cause no differences.
//!
//! Replicas garbage collect old versions independently, so they may reach the size limit of a piece
//! at different keys. The piece then ends at the lowest of those keys, and the replicas that read
//! further are asked again.
//!
//! # Caveats
//!
//! * Only the versions that are visible at the timestamp are compared.
//! * The checksum is CRC-32. It detects accidents, not deliberate changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, KeyRange, NodeId, StorageError, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp, Work};
use serde::{Deserialize, Serialize};

use super::Node;
use super::engine::Route;
use super::requests::{self, Request, Stale};
use super::retry::Retry;
use super::rpc::{Effect, ask};
use crate::api::{Result, TxnError};

/// A replica ends a piece once it has read this many row versions.
const PIECE_VERSIONS: u64 = 16_384;
/// A replica also ends a piece once it has read this many bytes of keys and values.
const PIECE_BYTES: usize = 2 << 20;

/// How long the gateway waits for a replica to catch up with the comparison's timestamp.
const CATCH_UP: Duration = Duration::from_secs(3);

/// The pause before a replica is asked again.
const PAUSE: Duration = Duration::from_millis(100);

/// The result of comparing one replica with the others of its tablet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaCheck {
    /// The tablet.
    pub tablet: TabletId,
    /// The node that has the replica.
    pub node: NodeId,
    /// The number of rows that the replica has read for the comparison.
    pub rows: u64,
    /// Whether the replica agrees with the others.
    pub verdict: Verdict,
}

/// Whether a replica agrees with the other replicas of its tablet, or why that is unknown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The replica agrees with a majority of those that answered, or is the tablet's only replica.
    Same,
    /// For at least one piece, this replica was the only one that answered.
    Unverified,
    /// The replica disagrees with the majority of those that answered, or no majority agrees.
    Differs {
        /// The first piece with a difference.
        range: KeyRange,
        /// The replicas whose rows in that piece differ from this replica's.
        from: Vec<NodeId>,
    },
    /// The replica did not answer, or did not catch up with the timestamp.
    Unreachable(TxnError),
    /// The replica could not read its rows.
    Failed(TxnError),
}

/// A summary of the rows at the beginning of a key range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    rows: u64,
    checksum: u32,
    /// The exclusive end of the key range that the digest covers. `None` if it is unbounded.
    end: Option<Vec<u8>>,
}

/// Summarizes the first piece of a range. Also returns the number of versions that were read.
fn digest(
    view: &DataSnapshot,
    range: &KeyRange,
    at: Timestamp,
) -> Result<(Digest, u64), StorageError> {
    let (mut hasher, mut end) = (crc32fast::Hasher::new(), range.end.clone());
    let (mut rows, mut versions, mut bytes) = (0, 0, 0);
    let mut last = None;
    // The versions of a key come newest first.
    for version in view.versions(range)? {
        let (key, written, value) = version?;
        if written > at {
            continue;
        }
        versions += 1;
        bytes += key.len() + value.as_ref().map_or(0, Vec::len);
        if let Some(value) = value.filter(|_| last.as_ref() != Some(&key)) {
            rows += 1;
            for number in [key.len() as u64, value.len() as u64, written.as_nanos()] {
                hasher.update(&number.to_be_bytes());
            }
            hasher.update(&key);
            hasher.update(&value);
        }
        if versions >= PIECE_VERSIONS || bytes >= PIECE_BYTES {
            end = KeyRange::point(key).end;
            break;
        }
        last = Some(key);
    }
    Ok((Digest { rows, checksum: hasher.finalize(), end }, versions))
}

/// Updates the replicas' verdicts by comparing their digests of one piece of the range.
fn compare_digests(
    checks: &mut BTreeMap<NodeId, ReplicaCheck>,
    piece: &KeyRange,
    digests: &BTreeMap<NodeId, Digest>,
) {
    let is_replicated = checks.len() > 1;
    for (node, own) in digests {
        let Some(check) = checks.get_mut(node) else { continue };
        check.rows += own.rows;
        let others = digests.iter().filter(|(_, other)| *other != own);
        let from: Vec<NodeId> = others.map(|(other, _)| *other).collect();
        if matches!(check.verdict, Verdict::Differs { .. }) {
            continue;
        }
        if 2 * from.len() >= digests.len() {
            check.verdict = Verdict::Differs { range: piece.clone(), from };
        } else if is_replicated && digests.len() == 1 {
            check.verdict = Verdict::Unverified;
        }
    }
}

/// One comparison, from the gateway's side.
struct Comparison<'n> {
    node: &'n Node,
    at: Timestamp,
    /// The nodes that were found unreachable, each with its error. They are not asked again, which
    /// avoids another timeout for each of their tablets.
    down: BTreeMap<NodeId, TxnError>,
}

impl Comparison<'_> {
    /// Compares the replicas of a tablet within the key range `remaining`, piece by piece. `None` if the
    /// tablet was split, merged or moved meanwhile.
    async fn tablet(
        &mut self,
        tablet: &TabletDescriptor,
        mut remaining: KeyRange,
    ) -> Result<Option<Vec<ReplicaCheck>>> {
        let mut asked: BTreeSet<NodeId> = match self.node.engine.reads.route(tablet.id) {
            Route::Copies(nodes) => nodes.into_iter().collect(),
            Route::Leader | Route::Group(_) => tablet.replicas().collect(),
        };
        let new = |node| ReplicaCheck { tablet: tablet.id, node, rows: 0, verdict: Verdict::Same };
        let mut checks: BTreeMap<_, _> = asked.iter().map(|node| (*node, new(*node))).collect();
        let (mut piece, mut digests) = (remaining.clone(), BTreeMap::new());
        while !asked.is_empty() {
            let missing = asked.iter().filter(|node| !digests.contains_key(*node));
            let answers: Vec<_> = missing.map(|node| self.ask(*node, tablet.id, &piece)).collect();
            for (node, answer) in join_all(answers).await {
                match answer {
                    Ok(digest) => drop(digests.insert(node, digest)),
                    Err(error) => {
                        let Some(verdict) = self.failure(tablet, node, error).await? else {
                            return Ok(None);
                        };
                        asked.remove(&node);
                        let check = checks.entry(node).or_insert_with(|| new(node));
                        if !matches!(check.verdict, Verdict::Differs { .. }) {
                            check.verdict = verdict;
                        }
                    }
                }
            }
            let shortest = digests.values().filter_map(|digest| digest.end.clone()).min();
            piece.end = shortest.or(piece.end);
            digests.retain(|_, digest| digest.end == piece.end);
            if digests.len() < asked.len() {
                continue;
            }
            compare_digests(&mut checks, &piece, &std::mem::take(&mut digests));
            match piece.end {
                Some(end) if remaining.contains(&end) => remaining.start = end,
                _ => break,
            }
            piece = remaining.clone();
        }
        Ok(Some(checks.into_values().collect()))
    }

    /// Asks one replica for its digest of the first piece of `range`. Retries transient errors for
    /// about `CATCH_UP`, so that a lagging replica can reach the timestamp.
    async fn ask(
        &self,
        node: NodeId,
        tablet: TabletId,
        range: &KeyRange,
    ) -> (NodeId, Result<Digest>) {
        if let Some(error) = self.down.get(&node) {
            return (node, Err(error.clone()));
        }
        let deadline = Retry::new(self.node, CATCH_UP).deadline();
        loop {
            let request = Stale::Digest { tablet, range: range.clone(), at: self.at };
            match ask(self.node, node, tablet, Request::Stale(request), Effect::Repeatable).await {
                Err(error) if is_transient(&error) && self.node.env().moment() < deadline => {
                    self.node.env().sleep(PAUSE).await;
                }
                answer => return (node, answer),
            }
        }
    }

    /// The verdict for a replica whose request has failed. `None` if the tablet has changed since
    /// it was looked up.
    async fn failure(
        &mut self,
        tablet: &TabletDescriptor,
        node: NodeId,
        error: TxnError,
    ) -> Result<Option<Verdict>> {
        if matches!(error, TxnError::TooOld { .. }) {
            return Err(error);
        }
        if !is_transient(&error) {
            return Ok(Some(Verdict::Failed(error)));
        }
        if !self.down.contains_key(&node) {
            self.node.refresh_directory().await?;
            let now = self.node.tablet_map.get(tablet.id);
            if now.is_none_or(|now| now.generation != tablet.generation) {
                return Ok(None);
            }
            if let Err(silent) = requests::oldest_read(self.node, node).await {
                self.down.insert(node, silent);
            }
        }
        Ok(Some(Verdict::Unreachable(error)))
    }
}

/// Whether the replica may be able to answer later.
fn is_transient(error: &TxnError) -> bool {
    matches!(
        error,
        TxnError::TooFresh { .. }
            | TxnError::NotLeader { .. }
            | TxnError::Unavailable { .. }
            | TxnError::NoSuchTablet { .. }
            | TxnError::Moved { .. }
    )
}

/// See [`Node::compare_replicas`].
pub(super) async fn compare_replicas(
    node: &Node,
    range: &KeyRange,
    at: Timestamp,
) -> Result<Vec<ReplicaCheck>> {
    let _reading = node.readers().read_at(at);
    node.refresh_directory().await?;
    let mut comparison = Comparison { node, at, down: BTreeMap::new() };
    let (mut remaining, mut found) = (range.clone(), Vec::new());
    while let Some(tablet) = node.tablets(&remaining).await?.into_iter().next() {
        let part = tablet.range.intersect(&remaining);
        let Some(checks) = comparison.tablet(&tablet, part).await? else { continue };
        found.extend(checks);
        match tablet.range.end {
            Some(end) if remaining.contains(&end) => remaining.start = end,
            _ => break,
        }
    }
    Ok(found)
}

/// Summarizes the first piece of a range in this node's replica.
pub(super) async fn serve_digest(
    node: &Node,
    tablet: TabletId,
    range: &KeyRange,
    at: Timestamp,
) -> Result<Digest> {
    let read = node.open_stale(tablet, at, range).await?;
    let (digest, versions) = digest(&read.snapshot, range, at)?;
    node.env().work(Work::Read(versions)).await;
    Ok(digest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdicts on replicas with these checksums: `=` for same, `?` for unverified and `x` for
    /// differs. `None` is a replica that did not answer, and gets no character.
    fn verdicts(checksums: &[Option<u32>]) -> String {
        let (mut checks, mut digests) = (BTreeMap::new(), BTreeMap::new());
        for (node, checksum) in (1..).map(NodeId::new).zip(checksums) {
            let (tablet, verdict) = (TabletId::new(2), Verdict::Same);
            checks.insert(node, ReplicaCheck { tablet, node, rows: 0, verdict });
            digests
                .extend(checksum.map(|checksum| (node, Digest { rows: 1, checksum, end: None })));
        }
        compare_digests(&mut checks, &KeyRange::all(), &digests);
        let letter = |node| match checks[node].verdict {
            Verdict::Same => '=',
            Verdict::Unverified => '?',
            _ => 'x',
        };
        digests.keys().map(letter).collect()
    }

    #[test]
    fn only_a_majority_of_the_answers_is_right() {
        assert_eq!(verdicts(&[Some(1), Some(1), Some(1)]), "===");
        assert_eq!(verdicts(&[Some(1), Some(2), Some(1)]), "=x=");
        assert_eq!(verdicts(&[Some(1), Some(2), Some(3)]), "xxx");
        assert_eq!(verdicts(&[Some(1), Some(2), None]), "xx");
        assert_eq!(verdicts(&[Some(1), Some(1), None]), "==");
        assert_eq!(verdicts(&[Some(1), None, None]), "?");
        assert_eq!(verdicts(&[Some(1)]), "=");
    }
}
