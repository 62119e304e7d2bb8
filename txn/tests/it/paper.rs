//! Spanner's paper, sentence by sentence (Corbett et al., *Spanner: Google's Globally-Distributed
//! Database*, OSDI 2012): a test for each one of sections 4.1.1 to 4.2.4 that holds here and shows
//! outside of a node. Most of them put the clocks as far apart as their bound allows.
//!
//! The others are shown by other tests, or aren't so here:
//!
//! | section | the paper | here |
//! |---|---|---|
//! | 4.1.1 | who votes for a leader helps no other for 10 s | it may; the other one waits (a) |
//! | 4.1.1 | a lease ends with its quorum | so it does [1] |
//! | 4.1.2 | commits are in the order of real time | in one tablet [2], under faults [3] |
//! | 4.1.3 | a replica serves reads up to `t_safe` | [4], [5] |
//! | 4.1.3 | `t_safe` follows from the log | leaders close timestamps, beside the log (b) |
//! | 4.1.4 | any replica may serve a read-only transaction | only leaders (c); the past, any [6] |
//! | 4.2.1 | a transaction doesn't see its own writes | it does, as SQL has it [7] |
//! | 4.2.1 | reads use wound-wait | [8] |
//! | 4.2.1 | a client keeps its transaction alive | for 20 s [9]; or else its locks go [10] |
//! | 4.2.1 | participants log a prepare record | not who only reads (d) |
//! | 4.2.1 | they answer its timestamp | an interval (d) |
//! | 4.2.1 | the coordinator skips the prepare phase | [11] |
//! | 4.2.1 | commit wait overlaps with replication | [11] |
//! | 4.2.1 | when it is over, replicas apply, and participants are told | both before (e) |
//! | 4.2.2 | a read-only transaction has a scope | the tablets that a query's plan reads |
//! | 4.2.2 | a read of one tablet is as of `LastTS()` | [14] (f) |
//! | 4.2.3 | a schema changes at a timestamp in the future | at its commit's [15], [16] (g) |
//! | 4.2.4 | `LastTS()` by ranges of keys | not here either (f) |
//! | 4.2.4 | idle groups serve reads that are 8 s old | 300 ms [12], within the lease [13] |
//!
//! * a: elections are Raft's, and may end before the lease does (`replication::raft::lease`).
//! * b: so one message between two nodes does for all tablets that rest (`txn::spanner::safe_time`).
//! * c: a leader has all that is committed. Another replica would wait until more is closed.
//! * d: without a record, read locks last as long as their leader. So a vote ends with the lease,
//!   and who hasn't committed by then tries again (`txn::spanner::commit`).
//! * e: the way to the participants overlaps with the wait, too. Each leader hides what is applied
//!   until its timestamp has passed.
//! * f: the rule of the paper isn't enough for external consistency. A write that is under way in
//!   the tablet may get a lower timestamp than one that was acknowledged elsewhere before the read
//!   began; who reads both at a timestamp between them sees the first and not the second, and the
//!   read, which comes after the second, has missed the first. So a strong read waits for writes to
//!   the same keys that may have such a timestamp, and lets no later one have it [14].
//! * g: nobody has to agree on a time before; who goes by the schema of before is told by the tablets,
//!   by its version (`sql::ddl`).
//!
//! 1. `leases::a_leader_that_is_cut_off_answers_no_stale_read`
//! 2. `writes::timestamps_agree_with_real_time_across_gateways`
//! 3. `bank::money_is_moved_and_never_made`
//! 4. `stale::a_replica_that_lags_serves_no_more_than_it_has`
//! 5. `stale::no_replica_returns_a_version_before_its_timestamp_has_certainly_passed`
//! 6. `stale::a_timestamp_is_read_over_all_tablets_whoever_leads_them`
//! 7. `transactions::a_transaction_over_two_tablets_is_seen_whole_or_not_at_all`
//! 8. `transactions::an_older_transaction_wounds_and_a_younger_one_waits`
//! 9. `transactions::a_lock_is_waited_for_as_long_as_one_likes`
//! 10. `transactions::locks_go_with_their_gateway`
//! 11. `latency::commits_and_reads_take_what_their_messages_and_their_wait_do`
//! 12. `stale::a_stale_read_far_from_the_leader_is_local`
//! 13. `stale::who_has_no_lease_closes_nothing`
//! 14. `details::what_a_read_misses_comes_after_all_that_was_over_when_it_began`
//! 15. `schema::nobody_reads_or_writes_a_table_once_it_is_dropped`
//! 16. `writes::a_write_keeps_those_of_an_older_schema_out`

mod details;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};
use meridian_txn::{CommitProtocol, Mode, Node, ReadAt, TxnError};

use crate::cluster::{Cluster, Setup, insert, key, run_setup};
use crate::kv::{get, put};
use crate::transactions::{LEFT, RIGHT, begin, number, set, two_tablets};

const TABLET: TabletId = TabletId::new(2);

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Two milliseconds from node to node. What node 2 takes for the present is 2ε later than what the
/// others do.
fn near(epsilon: u64) -> Setup {
    Setup { topology: "metro-3", epsilon: millis(epsilon), skewed: true, ..Setup::default() }
}

async fn rest(node: &Node, for_millis: u64) {
    node.env().sleep(millis(for_millis)).await;
}

/// A key as it was at a timestamp, as its leader has it.
async fn get_at(
    node: &Node,
    tablet: TabletId,
    k: u64,
    at: Timestamp,
) -> Result<Option<u64>, TxnError> {
    let (_, rows) = node.get(tablet, vec![key(k)], ReadAt::Exact(at)).await?;
    let value = rows.into_iter().next().flatten().map(|row| row.value);
    Ok(value.map(|value| u64::from_be_bytes(value.try_into().expect("a number"))))
}

/// 4.1.1: a leader asks for its lease to be extended before it ends. (In the paper a write does it,
/// too; here heartbeats do, and nothing is logged.)
#[test]
fn a_lease_is_extended_while_nobody_writes() {
    run_setup(near(10), |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        put(&node, 1, 1).await.expect("written");
        let logged = || cluster.replicas()[&TABLET][0].last_index;
        let before = logged();
        rest(&node, 60_000).await;
        assert_eq!(logged(), before);
        for other in [2, 3].map(NodeId::new) {
            cluster.network.cut(NodeId::new(1), other);
        }
        // It needs nobody for that: the lease is there.
        let (took, read) = cluster.time(get(&node, 1)).await;
        assert_eq!((read, took), (Ok(Some(1)), Duration::ZERO));
    });
}

/// The moments at which a node's replica serves as the leader, during so many milliseconds.
async fn serves(cluster: &Cluster, number: u64, during: u64) -> Vec<Moment> {
    let (node, range) = (cluster.node(number), KeyRange::point(key(1)));
    let mut moments = Vec::new();
    for _ in 0..during {
        let read = node.open_read(TABLET, ReadAt::strong(node.clock().now()), &range);
        if let Ok(Ok(_)) = node.env().timeout(Duration::from_micros(500), read).await {
            moments.push(cluster.world.moment());
        }
        rest(&node, 1).await;
    }
    moments
}

/// 4.1.1, the disjointness invariant: the leases of a group's leaders are disjoint, each from every
/// other.
#[test]
fn no_two_leaders_of_a_tablet_act_at_one_time() {
    for (seed, epsilon) in [(1, 0), (2, 0), (3, 10), (4, 100), (5, 100), (6, 100)] {
        run_setup(Setup { seed, ..near(epsilon) }, |cluster| async move {
            cluster.create_tablet(1).await;
            put(&cluster.node(1), 1, 1).await.expect("written");
            for other in [2, 3].map(NodeId::new) {
                cluster.network.cut(NodeId::new(1), other);
            }
            let served = join_all((1..=3).map(|number| serves(&cluster, number, 4_000))).await;
            let (cut_off, others) = served.split_first().expect("three");
            let last = cut_off.last().expect("its lease lasts a while");
            let first = others.iter().flatten().min().expect("another one leads");
            println!("seed {seed}, ε = {epsilon} ms: nobody leads for {:?}", first.since(*last));
            assert!(last < first, "seed {seed}: {last:?}, {first:?}");
        });
    }
}

/// 4.1.1: a leader may abdicate, if that keeps leases disjoint. (In the paper it waits until the
/// highest timestamp that it has used, `s_max`, has passed. Here it names that one, and the next
/// leader begins above it at once.)
#[test]
fn who_abdicates_is_followed_above_all_that_it_has_used() {
    run_setup(near(10), |cluster| async move {
        cluster.create_tablet(1).await;
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        put(&one, 1, 1).await.expect("written");
        rest(&one, 1_000).await;
        // Promised to a reader is used, too (4.1.4).
        let used = one.clock().now().latest.plus(millis(600));
        assert_eq!(get_at(&one, TABLET, 1, used).await, Ok(Some(1)));
        one.transfer_leader(TABLET, NodeId::new(2)).await.expect("transferred");
        let (strong, range) = (ReadAt::strong(two.clock().now()), KeyRange::point(key(1)));
        two.open_read(TABLET, strong, &range).await.expect("it leads");
        assert!(two.clock().now().latest < used, "it had to wait");
        assert!(put(&two, 1, 2).await.expect("written") > used);
        assert_eq!(get_at(&one, TABLET, 1, used).await, Ok(Some(1)));
    });
}

/// 4.1.2: a transaction's timestamp is assigned when it has all of its locks and has released none.
/// So who waits for one of them gets a later timestamp, whatever the clock says there, and even if
/// it was only read there.
#[test]
fn who_waits_for_a_lock_commits_above_whoever_had_it() {
    run_setup(near(100), |cluster| async move {
        two_tablets(&cluster, 2).await;
        let node = cluster.node(1);
        rest(&node, 1_000).await;
        let reader = begin(&node);
        number(&reader, LEFT, Mode::Shared).await.expect("read");
        let commits = async {
            rest(&node, 50).await;
            set(&reader, RIGHT, 7);
            reader.commit().await.expect("it is older")
        };
        let (waited, had_it) = join(put(&node, LEFT, 7), commits).await;
        let waited = waited.expect("written");
        assert!(waited > had_it, "{waited}, {had_it}");
    });
}

/// 4.1.2, the monotonicity invariant: the timestamps of a group's writes increase in the order of
/// its log, across leaders, too.
#[test]
fn timestamps_increase_in_the_order_of_the_log_whoever_leads() {
    run_setup(near(100), |cluster| async move {
        cluster.create_tablet(2).await;
        let mut last = Timestamp::MIN;
        for (round, [from, to]) in (0..).zip([[2, 1], [1, 2], [2, 3], [3, 2], [2, 1]]) {
            let [from, to] = [from, to].map(|number| cluster.node(number));
            let logged_first = from.write(insert(round * 2, "x"));
            let logged_next = async {
                // The first one is in the log, and waits for its timestamp to pass.
                rest(&to, 20).await;
                to.transfer_leader(TABLET, to.id()).await.expect("transferred");
                to.write(insert(round * 2 + 1, "x")).await
            };
            // Replicas refuse one that is out of order.
            let (first, next) = join(logged_first, logged_next).await;
            let (first, next) = (first.expect("in order"), next.expect("in order"));
            assert!(last < first && first < next, "{last}, {first}, {next}");
            last = next;
        }
    });
}

/// 4.1.2, the external-consistency invariant: if T2 starts after T1 has committed, T2 has the
/// greater timestamp. They have no tablet in common, and the clock of T2's leader is 2ε behind.
/// Without commit wait their order is the wrong one.
#[test]
fn who_begins_after_another_was_answered_has_the_greater_timestamp() {
    run_setup(near(100), |cluster| async move {
        two_tablets(&cluster, 2).await;
        let commit = async |number: u64, k: u64, protocol: CommitProtocol| {
            let node = cluster.node(number);
            let txn = node.begin(None, protocol, Timestamp::MIN);
            set(&txn, k, 7);
            txn.commit().await.expect("nobody else is about")
        };
        for protocol in [CommitProtocol::CommitWait, CommitProtocol::TwoPhase] {
            rest(&cluster.node(1), 1_000).await;
            let first = commit(2, RIGHT, protocol).await;
            let second = commit(1, LEFT, protocol).await;
            let in_order = first < second;
            assert_eq!(in_order, protocol == CommitProtocol::CommitWait, "{first}, {second}");
        }
    });
}

/// 4.1.2, Start: the coordinator's leader assigns a timestamp no less than its `TT.now().latest`
/// when the request to commit has arrived. The participants' clocks don't matter.
#[test]
fn a_commit_gets_at_least_the_latest_time_at_its_coordinator() {
    run_setup(near(100), |cluster| async move {
        two_tablets(&cluster, 2).await;
        for coordinator in [1, 2] {
            let node = cluster.node(coordinator);
            rest(&node, 1_000).await;
            let latest = |number| cluster.node(number).clock().now().latest;
            let (asked, ahead) = (latest(coordinator), latest(2));
            let txn = begin(&node);
            set(&txn, LEFT, coordinator);
            set(&txn, RIGHT, coordinator);
            let at = txn.commit().await.expect("nobody else is about");
            assert!(at >= asked, "{at}, {asked}");
            assert!(coordinator == 2 || at < ahead, "{at}, {ahead}");
        }
    });
}

/// 4.1.2, Commit Wait: no client sees what a transaction has written before `TT.after(s)`; whoever
/// leads, and however one reads.
#[test]
fn nobody_sees_a_version_before_its_timestamp_has_certainly_passed() {
    async fn look(node: &Arc<Node>, tablet: TabletId, k: u64, how: usize) -> Option<u64> {
        let found = match how {
            0 => get(node, k).await,
            1 => get_at(node, tablet, k, node.clock().now().latest).await,
            _ => number(&begin(node), k, Mode::Shared).await.map(Some),
        };
        found.expect("read")
    }
    run_setup(near(100), |cluster| async move {
        let right = two_tablets(&cluster, 2).await;
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        rest(&one, 1_000).await;
        let commits = async {
            let txn = begin(&one);
            set(&txn, LEFT, 7);
            set(&txn, RIGHT, 7);
            txn.commit().await.expect("it is older")
        };
        let places = [(&one, TABLET, LEFT), (&two, right, RIGHT)];
        let readers = places.into_iter().flat_map(|place| [0, 1, 2].map(|how| (place, how)));
        let first_seen = readers.map(|((leader, tablet, k), how)| async move {
            rest(leader, 1).await;
            while look(leader, tablet, k, how).await != Some(7) {
                rest(leader, 1).await;
            }
            leader.clock().now().earliest
        });
        let (at, first_seen) = join(commits, join_all(first_seen)).await;
        assert!(first_seen.iter().all(|earliest| *earliest > at), "{at}: {first_seen:?}");
    });
}

/// 4.1.4: at `TT.now().latest`, taken after it has started, a read-only transaction sees whatever
/// was committed before. The reader's clock is 2ε behind that of the writer's leader: the middle of
/// its interval wouldn't do.
#[test]
fn a_read_at_the_latest_time_sees_all_that_was_answered_before() {
    run_setup(near(100), |cluster| async move {
        let right = two_tablets(&cluster, 2).await;
        let (writer, reader) = (cluster.node(2), cluster.node(3));
        rest(&writer, 1_000).await;
        put(&writer, RIGHT, 7).await.expect("written");
        let now = reader.clock().now();
        assert_eq!(get_at(&reader, right, RIGHT, now.latest).await, Ok(Some(7)));
        assert_eq!(get_at(&reader, right, RIGHT, now.middle()).await, Ok(Some(100)));
    });
}
