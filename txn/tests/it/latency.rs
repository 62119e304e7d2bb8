//! What an operation takes is what the topology says, to the microsecond.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;

use crate::cluster::{Cluster, insert, run};
use crate::floors::{Latency, METRO_3, Operation, US_EU_3, measure};

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// The short form of the benchmark `latency`.
#[test]
#[ignore = "long: .ci/full runs it"]
fn commits_and_reads_take_what_their_messages_and_their_wait_do() {
    for (scene, epsilon) in [US_EU_3, METRO_3].into_iter().flat_map(|s| [0, 7, 40].map(|e| (s, e)))
    {
        for latency in measure(scene, millis(epsilon), Operation::all(), 3) {
            let Latency { gateway, operation, floor, took } = &latency;
            assert!(
                latency.is_close(),
                "{}, ε = {epsilon} ms, {gateway}, {operation}: {took:?}, floor {floor:?}",
                scene.topology
            );
        }
    }
}

/// How much longer than before and after it a write takes at most while leadership passes from node
/// 1 to `to`, for each gateway. Each has writers that hardly rest.
async fn longest_waits(cluster: &Arc<Cluster>, to: u64, phase: Duration) -> Vec<(u64, Duration)> {
    const WRITERS: u64 = 2;
    let begin = cluster.world.moment();
    let at = |ms| begin.plus(millis(ms));
    let mut writers = Vec::new();
    for (gateway, writer) in (1..=3).flat_map(|node| (0..WRITERS).map(move |n| (node, n))) {
        writers.push(async move {
            let node = cluster.node(gateway);
            node.refresh_directory().await.expect("read");
            // Not in step with each other.
            node.env().sleep(millis(17 * writer)).await;
            let mut took = Vec::new();
            while cluster.world.moment() < at(6_000) {
                let began = cluster.world.moment();
                let k = (gateway * WRITERS + writer) * 100_000 + took.len() as u64;
                let (latency, result) = cluster.time(node.write(insert(k, "x"))).await;
                result.expect("written");
                took.push((began, latency));
                node.env().sleep(millis(5)).await;
            }
            (gateway, took)
        });
    }
    let transfer = async {
        let node = cluster.node(3);
        node.env().sleep(millis(2_500) + phase).await;
        node.transfer_leader(TabletId::new(2), NodeId::new(to)).await.expect("transferred");
    };
    let (writes, ()) = join(join_all(writers), transfer).await;
    let longest = |gateway: u64, from: u64, to: u64| {
        let of = writes.iter().filter(|(at, _)| *at == gateway).flat_map(|(_, took)| took);
        let of = of.filter(|(began, _)| (at(from)..at(to)).contains(began));
        of.map(|(_, took)| *took).max().expect("some")
    };
    let wait = |gateway| {
        let usual = longest(gateway, 500, 2_000).max(longest(gateway, 4_000, 6_000));
        longest(gateway, 2_000, 4_000).saturating_sub(usual)
    };
    (1..=3).map(|gateway| (gateway, wait(gateway))).collect()
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn leadership_passes_quickly_under_load() {
    let cases = [("us-eu-3", 2), ("us-eu-3", 3), ("world-10", 2), ("metro-3", 2), ("metro-3", 3)];
    let phases = |case| [0, 3].map(|phase| (case, millis(phase)));
    for ((topology, to), phase) in cases.into_iter().flat_map(phases) {
        run(1, topology, Duration::ZERO, |cluster| async move {
            cluster.create_tablet(1).await;
            let pairs = [(1, 2), (2, 3), (1, 3)];
            let longest = pairs.map(|(a, b)| cluster.round_trip(a, b)).into_iter().max();
            let longest = longest.expect("three");
            for (gateway, wait) in longest_waits(&cluster, to, phase).await {
                // Who asks the old leader is sent to the new one.
                let redirected = cluster.round_trip(gateway, 1);
                let gap = wait.saturating_sub(redirected);
                println!("{topology} to {to}, from {gateway}: {gap:?}, {redirected:?} to be told");
                // What is under way when it begins may add to the one round trip.
                let most = longest * 3 / 2;
                assert!(gap <= most, "{topology} to {to}, from {gateway}: {gap:?}");
            }
        });
    }
}

#[test]
fn leadership_goes_round_without_an_election() {
    run(1, "us-eu-3", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(2);
        node.refresh_directory().await.expect("read");
        for round in 0..12 {
            let to = NodeId::new((round + 1) % 3 + 1);
            let (took, result) = cluster.time(node.transfer_leader(TabletId::new(2), to)).await;
            result.expect("transferred");
            let (wrote, result) = cluster.time(node.write(insert(round, "x"))).await;
            result.expect("written");
            println!("to {to}: {took:?}, {wrote:?}");
            // With what is asked before and after; an election takes a second and more.
            assert!(took < millis(1_000), "to {to}: {took:?}");
        }
    });
}
