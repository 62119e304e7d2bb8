//! What commits and strong reads take where input is sequenced, each against its own floor (`docs/latency.md`).
//!
//! There is one node in each region, which leads its sequencer. Clocks are right and work takes no time. Somebody commits
//! all the time, so that no sequencer has to be woken.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use meridian_replication::net::Topology;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{CommitProtocol, Node, convergence};

use crate::cluster::{Setup, key, run_setup};

/// Commits of each gateway, spread evenly over an epoch.
const TIMES: u32 = 5;

/// What one operation took.
#[derive(Debug)]
pub struct Sample {
    pub took: Duration,
    pub floor: Duration,
}

impl Sample {
    /// Whether it is within 2 % or 0.2 ms of its floor.
    pub fn is_close(&self) -> bool {
        self.took.abs_diff(self.floor) <= (self.floor / 50).max(Duration::from_micros(200))
    }
}

async fn commit(node: &Arc<Node>, number: u64) {
    let txn = node.begin(None, CommitProtocol::Calvin, Timestamp::MIN);
    txn.put(key(number), Vec::new());
    txn.commit().await.expect("committed");
}

/// A strong read and some commits from each region.
pub fn measure(topology: &'static str, epoch: Duration) -> Vec<Sample> {
    let map = &Topology::load(topology).expect("shipped");
    let regions = map.regions().len();
    let setup = Setup { topology, nodes: regions as u64, epoch: Some(epoch), ..Setup::default() };
    run_setup(setup, |cluster| async move {
        let nodes: Vec<_> = (1..=setup.nodes).map(|number| cluster.node(number)).collect();
        convergence::wait(&nodes, Duration::from_secs(120)).await.expect("each leads its own");
        let (env, groups) = (nodes[0].env(), nodes[0].sequencers());
        env.sleep(Duration::from_secs(5)).await;
        let way = |from, to| if from == to { Duration::ZERO } else { map.one_way(from, to) };
        // Until a gateway knows what a sequencer logs: with its nearest other voter it is a majority.
        let known = |sequencer: usize, gateway| {
            let others = groups[sequencer].voters[1..].iter();
            let others = others.map(|node| usize::try_from(node.get() - 1).expect("few"));
            let quorum = others.map(|other| way(sequencer, other) + way(other, sequencer)).min();
            quorum.expect("three vote") + way(sequencer, gateway)
        };
        let mut samples = Vec::new();
        for (gateway, node) in nodes.iter().enumerate() {
            // A leader asks each follower one thing at a time: what is left of the last read would be in the way.
            env.sleep(Duration::from_secs(2)).await;
            let (took, present) = cluster.time(node.present(CommitProtocol::Calvin)).await;
            present.expect("all answer");
            let floor = (0..regions).map(|it| way(gateway, it) + known(it, gateway)).max();
            samples.push(Sample { took, floor: floor.expect("some") });
        }
        let step = Duration::from_millis(40);
        let awake = (0..25).map(async |turn| {
            env.sleep(step * turn).await;
            join_all(nodes.iter().map(|node| commit(node, 0))).await;
        });
        let turns = (0..regions).flat_map(|gateway| (0..TIMES).map(move |turn| (gateway, turn)));
        let measured = turns.map(async |(gateway, turn)| {
            env.sleep(step * 20).await;
            let now = Duration::from_nanos(cluster.world.true_time().as_nanos());
            let gone = u64::try_from(now.as_nanos() % epoch.as_nanos()).expect("short");
            let left = epoch * (2 * turn + 1) / (2 * TIMES);
            env.sleep(2 * epoch - Duration::from_nanos(gone) - left).await;
            let (took, ()) = cluster.time(commit(&nodes[gateway], 1)).await;
            // Of those that come later in an epoch, the one before will do.
            let needed = |it| known(it, gateway).saturating_sub(epoch * u32::from(it > gateway));
            Sample { took, floor: left + (0..regions).map(needed).max().expect("some") }
        });
        samples.extend(join(join_all(awake), join_all(measured)).await.1);
        samples
    })
}
