//! The workload `pairs`, with and without commit wait if the cluster has both. The lab's module
//! [`pairs`](meridian_server_harness::experiment::pairs) explains when a pair is reversed.

use std::time::Duration;

use meridian_lab::ClientError;
use meridian_server_harness::experiment::pairs::Pair;
use meridian_truetime::{ClockSettings, EnvironmentExt};
use meridian_txn::Protocol;

use super::context::{DemoContext, PairCounts};
use super::tables::Setup;
use crate::load::millis;

const TABLE: &str = "console_demo.pairs";
/// The first key of the second tablet. Keys are this or 0, plus the time in microseconds.
const SECOND_TABLET: u64 = 1_000_000_000_000_000_000;
/// The pause between pairs.
const PAUSE: Duration = Duration::from_millis(100);
/// How many gaps the page gets.
const GAPS: usize = 30;

/// Runs until a statement fails.
pub(super) async fn run(context: &DemoContext) -> Result<(), ClientError> {
    let nodes = Setup::create(context, TABLE, 0).await?.split(TABLE, SECOND_TABLET).await?;
    for (node, key) in nodes.into_iter().zip([0, SECOND_TABLET]) {
        context.log(
            format!(
                "INSERT INTO {TABLE} VALUES ({key}, 0); -- at node {node}, repeated with other keys"
            ),
            None,
        );
    }
    let protocols = match context.cluster.preset() {
        Protocol::TwoPhase => vec![Protocol::TwoPhase, Protocol::CommitWait],
        own if own.can_switch_to(Protocol::TwoPhase) => vec![Protocol::TwoPhase, own],
        own => vec![own],
    };
    let mut counted_under = None;
    loop {
        let before = clocks(context, nodes);
        if counted_under.replace(before) != Some(before) {
            let empty = |it: &Protocol| PairCounts { protocol: it.name(), ..Default::default() };
            let mut status = context.status();
            (status.is_running, status.pair_nodes) = (true, Some(nodes));
            status.pairs = protocols.iter().map(empty).collect();
        }
        for (index, protocol) in protocols.iter().enumerate() {
            let (gap_ms, is_seen) = one_pair(context, nodes, *protocol).await?;
            // A clock that is set during a pair makes its result meaningless.
            let is_valid = clocks(context, nodes) == before;
            if is_valid {
                let mut status = context.status();
                status.error = None;
                status.pairs.get_mut(index).into_iter().for_each(|it| count(it, gap_ms, is_seen));
            }
            context.env.sleep(PAUSE).await;
        }
    }
}

fn clocks(context: &DemoContext, nodes: [u64; 2]) -> [Option<ClockSettings>; 2] {
    nodes.map(|node| Some(context.cluster.clock(node)?.reading().settings))
}

/// The second timestamp minus the first, and whether a reader saw only the second row.
async fn one_pair(
    context: &DemoContext,
    nodes: [u64; 2],
    protocol: Protocol,
) -> Result<(f64, bool), ClientError> {
    // New sessions carry no timestamp from one tablet to the other.
    let mut first = context.session(nodes[0], protocol).await?;
    let mut second = context.session(nodes[1], protocol).await?;
    let key = context.cluster.world().true_time().as_micros();
    let pair = Pair::insert([&mut first, &mut second], TABLE, [key, SECOND_TABLET + key]).await?;
    let is_seen = pair.is_reversed() && pair.shows_second_only(&mut first).await?;
    let [a, b] = pair.timestamps;
    Ok((if pair.is_reversed() { -millis(a.since(b)) } else { millis(b.since(a)) }, is_seen))
}

fn count(counts: &mut PairCounts, gap_ms: f64, is_seen: bool) {
    counts.pairs += 1;
    counts.reversed += u64::from(gap_ms < 0.0);
    counts.seen += u64::from(is_seen);
    if counts.gaps_ms.len() == GAPS {
        counts.gaps_ms.pop_front();
    }
    counts.gaps_ms.push_back(gap_ms);
}
