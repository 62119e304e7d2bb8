//! The task that splits and merges the tablets that this node leads, as
//! [`crate::tablets::autosplit`] decides.
//!
//! In each periodic *round*, the task checks all those tablets. Checking an idle tablet only reads
//! two counters. Tablets are measured and split one at a time, and each round starts at most one
//! merge. A tablet is read in *slices*: parts of limited size, with a pause after each.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::{Generation, TabletDescriptor};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Elapsed, EnvironmentExt, Timestamp, Work};

use super::command::{Command, Unchanged};
use super::leader::Leader;
use super::requests::Request;
use super::tablet::{Tablet, commands};
use crate::api::{Result, TxnError};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::gateway::sizes::{SLICE_PAUSE, measure};
use crate::tablets::autosplit::load::{Balance, Rate};
use crate::tablets::autosplit::middle::{Middle, directory_of, is_one_directory};
use crate::tablets::autosplit::{Decision, Policy, SplitOptions, TabletStats};
use crate::tablets::map::{SYSTEM_TABLET, table_of};
use crate::tablets::placement::same_nodes;

/// The interval between rounds.
const INTERVAL: Duration = Duration::from_secs(1);

/// While no tablet is read or written, only one round in this many measures them.
const IDLE_ROUNDS: u64 = 4;

/// The size of a slice in bytes, when a tablet is scanned for its split key.
const SLICE: u64 = 1 << 20;

/// The timeout for logging a split, or for starting a merge.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A transaction postpones a split only if its age is in this range. The split waits for a younger one,
/// and ignores an older one, which might otherwise prevent it for ever.
const LONG_RUNNING: Range<Duration> = Duration::from_secs(1)..Duration::from_mins(10);

/// The measurements of one tablet. They are reset when the tablet's Raft term or range changes.
#[derive(Debug)]
struct Watched {
    term: u64,
    generation: Generation,
    range: KeyRange,
    policy: Policy,
    rate: Rate,
    /// As of the last measurement: the timestamp of the tablet's last write, and its size in bytes.
    sized: Option<(Timestamp, u64)>,
}

/// Runs until the node stops.
pub(crate) async fn run(node: Weak<Node>, options: SplitOptions) {
    let mut watched: BTreeMap<TabletId, Watched> = BTreeMap::new();
    for round in 0_u64.. {
        let Some(node) = node.upgrade() else { return };
        let pause = node.env().tick(INTERVAL);
        if !round.is_multiple_of(IDLE_ROUNDS) && node.spanner().safe_time.is_idle() {
            drop(node);
            pause.await;
            continue;
        }
        let tablets = node.open_tablets();
        watched.retain(|id, _| tablets.contains_key(id));
        // Allow one merge attempt per round, because each may wait for an unresponsive neighbour.
        let mut may_merge = true;
        for (&id, tablet) in tablets.iter() {
            let checked = check_tablet(&node, tablet, &options, &mut watched, &mut may_merge).await;
            if let (Err(error), Some(watched)) = (checked, watched.get_mut(&id)) {
                tracing::debug!(tablet = %id, %error, "an automatic split or merge failed");
                watched.policy.failed(node.env().moment());
            }
        }
        drop((node, tablets));
        pause.await;
    }
}

/// Measures a tablet that this node leads, and splits or merges it if the policy says so.
async fn check_tablet(
    node: &Arc<Node>,
    tablet: &Tablet,
    options: &SplitOptions,
    all: &mut BTreeMap<TabletId, Watched>,
    may_merge: &mut bool,
) -> Result<()> {
    let id = tablet.id();
    let now = node.env().moment();
    let requests = tablet.meter().take();
    let led =
        tablet.try_leader().and_then(|it| Some((it.term.number, tablet.machine().progress()?)));
    let Some((term, (generation, last_write))) = led.filter(|_| !tablet.is_loading()) else {
        if all.remove(&id).is_some() {
            tablet.meter().stop_sampling();
            tablet.meter().set_stats(None);
        }
        return Ok(());
    };
    let fresh = || {
        let (range, policy) = (tablet.descriptor().range, Policy::new(*options, now));
        Watched { term, generation, range, policy, rate: Rate::default(), sized: None }
    };
    let watched = all.entry(id).or_insert_with(fresh);
    if watched.term != term || watched.generation != generation {
        let new = fresh();
        if watched.term != term || watched.range != new.range {
            *watched = new;
            tablet.meter().stop_sampling();
        }
        watched.generation = generation;
    }
    let rate = watched.rate.add(now, requests, options.load_window);
    if watched.sized.is_none_or(|(at, _)| at != last_write) {
        let size = measure(node, &watched.range).await?;
        watched.sized = size.map(|size| (last_write, size)).or(watched.sized);
    }
    let stats = watched.policy.measured(now, watched.sized.map(|(_, size)| size), rate);
    tablet.meter().set_stats(Some(stats));
    if id == SYSTEM_TABLET {
        return Ok(());
    }
    if watched.policy.is_warm(rate) {
        tablet.meter().sample(|| node.env().fork_rng());
    } else {
        tablet.meter().stop_sampling();
    }
    match watched.policy.decide(now, &stats) {
        Decision::SplitBySize => split_by_size(node, tablet, &mut watched.policy, &stats).await,
        Decision::SplitByLoad => split_by_load(node, tablet, &mut watched.policy).await,
        Decision::Merge if *may_merge => {
            *may_merge = false;
            watched.policy.postpone_merge(now, None);
            let merge = merge(node, tablet, &mut watched.policy, &stats);
            node.uncertainty().timeout(TIMEOUT, merge).await.unwrap_or_else(|late| {
                Err(TxnError::Unavailable { tablet: id, reason: late.to_string() })
            })
        }
        Decision::Nothing | Decision::Merge => Ok(()),
    }
}

/// The tablet's descriptor, or an error while it is being merged or moved.
fn stable_descriptor(tablet: &Tablet) -> Result<TabletDescriptor> {
    let state = tablet.machine().state().filter(|state| !state.retired);
    let state = state.ok_or(TxnError::NoSuchTablet { tablet: tablet.id() })?;
    state.check_frozen()?;
    if state.joint || state.target.is_some() {
        let reason = "its replicas are being moved".to_owned();
        return Err(TxnError::Unavailable { tablet: tablet.id(), reason });
    }
    Ok(state.descriptor)
}

async fn split_by_size(
    node: &Arc<Node>,
    tablet: &Tablet,
    policy: &mut Policy,
    stats: &TabletStats,
) -> Result<()> {
    let descriptor = stable_descriptor(tablet)?;
    let size = stats.size.unwrap_or_default();
    let id = tablet.id();
    let (counted, key) = if is_one_directory(&node.storage.data.snapshot()?, &descriptor)? {
        (size, None)
    } else {
        let middle = find_middle(node, &descriptor, size).await?;
        (middle.total(), middle.key())
    };
    if !policy.is_large(counted) {
        policy.smaller(size, counted);
        return Ok(());
    }
    let Some(key) = key else {
        if policy.one_directory(size) {
            tracing::warn!(tablet = %id, bytes = counted, "cannot split a single directory");
        }
        return Ok(());
    };
    split(node, tablet, policy, key).await?;
    tracing::info!(tablet = %id, bytes = counted, "split a tablet by size");
    Ok(())
}

/// Scans a tablet in slices to find the key that halves its size. `about` is its estimated size.
async fn find_middle(node: &Node, descriptor: &TabletDescriptor, about: u64) -> Result<Middle> {
    let mut middle = Middle::new(about);
    let mut next = Some(descriptor.range.start.clone());
    while let Some(start) = next.take() {
        let rest = KeyRange::new(start, descriptor.range.end.clone());
        let (mut rows, before) = (0, middle.total());
        let mut last: Option<Vec<u8>> = None;
        for version in node.storage.data.snapshot()?.versions(&rest)? {
            let (key, _, value) = version?;
            // End a slice only between two keys, because the next slice resumes by key.
            if middle.total() - before >= SLICE && last.as_ref() != Some(&key) {
                next = Some(key);
                break;
            }
            let bytes = key.len() + value.as_ref().map_or(0, Vec::len) + 8;
            middle.add(&key, bytes as u64, descriptor);
            last = Some(key);
            rows += 1;
        }
        node.env().work(Work::Read(rows)).await;
        node.env().sleep(SLICE_PAUSE).await;
    }
    Ok(middle)
}

async fn split_by_load(node: &Arc<Node>, tablet: &Tablet, policy: &mut Policy) -> Result<()> {
    let descriptor = stable_descriptor(tablet)?;
    let directory = |key: &[u8]| directory_of(key, &descriptor).map(<[u8]>::to_vec);
    match tablet.meter().balance(directory) {
        Balance::Unknown => Ok(()),
        Balance::None => {
            if policy.unbalanced(node.env().moment()) {
                tracing::warn!(
                    tablet = %tablet.id(),
                    "no split key divides a hot tablet's load"
                );
            }
            Ok(())
        }
        Balance::At(key) => {
            split(node, tablet, policy, key).await?;
            tracing::info!(tablet = %tablet.id(), "split a tablet by load");
            Ok(())
        }
    }
}

/// Fails if a split at `key` would abort a long-running transaction. One that has locked only some of
/// the new tablet's keys counts only while the policy is patient, because others may follow it for ever.
fn check_no_long_transaction(leader: &Leader, policy: &mut Policy, key: &[u8]) -> Result<()> {
    let starts = match policy.is_patient() {
        true => leader.locks.start_times_from(key),
        false => leader.locks.start_times_across(key),
    };
    let now = leader.context.clock.now().latest;
    if starts.into_iter().any(|began| LONG_RUNNING.contains(&now.since(began))) {
        policy.yielded();
        return Err(leader.context.unavailable("a long transaction holds locks in it"));
    }
    Ok(())
}

/// Splits a tablet once the transactions that would lose their locks have ended.
async fn split(node: &Arc<Node>, tablet: &Tablet, policy: &mut Policy, key: Vec<u8>) -> Result<()> {
    let leader = tablet.leader().await?;
    check_no_long_transaction(&leader, policy, &key)?;
    let child = node.new_tablet_id().await?;
    let _drained = leader.drain_for_split(&key).await;
    check_no_long_transaction(&leader, policy, &key)?;
    let split = Command::Split { key, child, sticky: false };
    let done = node.uncertainty().timeout(TIMEOUT, commands::run(tablet, split)).await;
    let unknown = |late: Elapsed| TxnError::Unknown { reason: late.to_string() };
    done.map_err(unknown)?.map(drop)
}

/// Starts a merge of `tablet` with its right neighbour, if the neighbour is also small and has
/// little load.
async fn merge(
    node: &Arc<Node>,
    tablet: &Tablet,
    policy: &mut Policy,
    stats: &TabletStats,
) -> Result<()> {
    let left = stable_descriptor(tablet)?;
    let Some(end) = left.range.end.as_ref() else { return Ok(()) };
    if !table_of(&left.range).contains(end) {
        return Ok(());
    }
    let known = node.tablet_map.all();
    let right = known.iter().find(|known| known.range.start == *end);
    let Some(right) = right.filter(|right| belong_together(node, &left, right)) else {
        return Ok(());
    };
    let (right, others): (TabletDescriptor, TabletStats) =
        ask_leader(node, right.id, Request::Measure { tablet: right.id }, Effect::Repeatable)
            .await?;
    policy.postpone_merge(node.env().moment(), Some(&others));
    if right.range.start != *end
        || !belong_together(node, &left, &right)
        || !policy.may_merge(stats, &others)
    {
        return Ok(());
    }
    tracing::info!(tablet = %left.id, with = %right.id, "merging two small tablets");
    let unchanged = Unchanged { left: left.generation, right: right.generation };
    let freeze = Request::Freeze { tablet: right.id, into: left.id, unchanged: Some(unchanged) };
    ask_leader::<Timestamp>(node, right.id, freeze, Effect::Repeatable).await.map(drop)
}

/// Whether two neighbours may be merged. Their boundary must not be a manual split, and they must
/// have the same placement. They must also have the same replica nodes and preferred leader, unless
/// automatic balancing is free to move both tablets.
fn belong_together(node: &Node, left: &TabletDescriptor, right: &TabletDescriptor) -> bool {
    let is_balanced = |tablet: &TabletDescriptor| {
        node.policy.balance && !node.membership().is_pinned(&tablet.range)
    };
    let are_colocated = left.preferred_leader == right.preferred_leader
        && same_nodes(&left.voters, &right.voters)
        && same_nodes(&left.read_only, &right.read_only);
    !right.sticky
        && left.placement == right.placement
        && (are_colocated || (is_balanced(left) && is_balanced(right)))
}
