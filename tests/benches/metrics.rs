//! What the collection of metrics costs: two demos, with and without it, take turns at the same load.
//!
//!     cargo build --release && cargo bench --workspace --bench metrics
//!
//! The difference is close to the noise, so the collector is also timed alone.

use std::time::Duration;

use futures::future::join_all;
use meridian_server_console::Collector;
use meridian_tests::support::{Http, Server, real_time};
use meridian_truetime::events::{Event, PhaseTimes, StorageFile};
use meridian_truetime::{Environment, World};
use meridian_txn::CommitProtocol;
use tokio_postgres::Client;

const ROUNDS: usize = 30;
const CLIENTS: u32 = 8;
/// The transactions of each client in a round. The metrics are scraped once in each round.
const TRANSACTIONS: u32 = 250;

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    runtime.expect("a runtime").block_on(async {
        collector_alone();
        side_by_side().await;
    });
}

/// One commit and a log sync on each of three replicas, with their way into the buckets.
fn collector_alone() {
    const COMMITS: u32 = 100_000;
    let world = World::real(1);
    let (collector, node) =
        (Collector::install(&world, &[1], CommitProtocol::CommitWait), world.node(1));
    let took = Duration::from_millis(3);
    let commit =
        Event::Commit { protocol: "commit_wait", commit: took, phases: PhaseTimes::default() };
    let (sync, start) = (Event::Sync(StorageFile::Log, took), world.moment());
    (0..COMMITS).for_each(|_| [commit, sync, sync, sync].iter().for_each(|it| node.report(it)));
    std::hint::black_box(collector.render());
    println!("the collector alone: {:?} per commit", world.moment().since(start) / COMMITS);
}

struct Demo {
    server: Server,
    clients: Vec<Client>,
    http: Option<Http>,
}

impl Demo {
    async fn start(options: &[&str]) -> Self {
        let server =
            Server::start(&[&["--topology", "local", "--epsilon", "0ms"], options].concat()).await;
        let clients = join_all((0..CLIENTS).map(|_| server.connect(1))).await;
        let table = "CREATE TABLE t (k bigint PRIMARY KEY, v int); INSERT INTO t SELECT k, 0 FROM generate_series(0, 99) k";
        clients[0].batch_execute(table).await.expect("a table");
        let http = options.is_empty().then(|| Http::from_banner(&server.stdout()));
        Self { server, clients, http }
    }

    /// The elapsed time and the server's CPU time, in seconds.
    async fn round(&self) -> [f64; 2] {
        let (start, cpu) = (real_time().moment(), self.server.usage().cpu);
        join_all((0_i64..).zip(&self.clients).map(async |(key, client)| {
            let update =
                client.prepare("UPDATE t SET v = v + 1 WHERE k = $1").await.expect("a plan");
            for _ in 0..TRANSACTIONS {
                client.execute(&update, &[&key]).await.expect("a commit");
            }
        }))
        .await;
        if let Some(http) = &self.http {
            assert_eq!(http.get("/metrics").await.status, 200);
        }
        [real_time().moment().since(start), self.server.usage().cpu - cpu]
            .map(|it| it.as_secs_f64())
    }
}

async fn side_by_side() {
    let demos = [Demo::start(&["--http", "off"]).await, Demo::start(&[]).await];
    let (mut ratios, mut cpu) = ([Vec::new(), Vec::new()], 0.0);
    for round in 0..ROUNDS {
        let mut times = [[0.0; 2]; 2];
        for demo in [round % 2, 1 - round % 2] {
            times[demo] = demos[demo].round().await;
        }
        (0..2).for_each(|kind| ratios[kind].push(times[0][kind] / times[1][kind]));
        cpu = times[0][1] * 1e6 / f64::from(CLIENTS * TRANSACTIONS);
    }
    println!("CPU time of a commit without metrics, in the last round: {cpu:.0} µs");
    for (name, mut ratios) in ["second", "CPU second"].into_iter().zip(ratios) {
        ratios.sort_by(f64::total_cmp);
        let [low, median, high] = [1, 2, 3].map(|quartile| ratios[ROUNDS * quartile / 4]);
        println!(
            "commits per {name}, with metrics to without: {median:.3} (quartiles {low:.3}, {high:.3})"
        );
    }
}
