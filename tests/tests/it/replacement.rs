//! Processes join, leave, are lost and restart, under a transfer workload.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use futures::future::join_all;
use meridian_tests::support::{Processes, connect, eventually, run_to_end};
use tokio_postgres::Client;

const PROTOCOLS: [&str; 4] = ["commit_wait", "calvin", "hlc", "oracle"];
const CLIENTS: i64 = 3;

/// Clients that move money between two accounts of their own, so they never conflict.
#[derive(Default)]
struct Transfers {
    /// The SQL port that clients use for their next transfer.
    port: Mutex<u16>,
    next: AtomicI64,
    acknowledged: Mutex<BTreeSet<i64>>,
    errors: Mutex<Vec<String>>,
    is_over: AtomicBool,
}

impl Transfers {
    async fn prepare(cluster: &Processes) -> Self {
        let client = cluster.connect(1).await;
        for sql in [
            "CREATE TABLE account (id bigint PRIMARY KEY, balance bigint)",
            "CREATE TABLE transfer (id bigint PRIMARY KEY)",
            "SELECT meridian.split('account', 10)",
            "INSERT INTO account SELECT id, 0 FROM generate_series(0, 19) id",
        ] {
            client.batch_execute(sql).await.expect(sql);
        }
        Self { port: Mutex::new(cluster.sql_port(1)), ..Self::default() }
    }

    /// Runs the clients until the scenario ends.
    async fn during(&self, scenario: impl Future<Output = ()>) {
        let scenario = async {
            scenario.await;
            self.is_over.store(true, Ordering::Relaxed);
        };
        futures::join!(join_all((0..CLIENTS).map(|account| self.client(account))), scenario);
    }

    fn port(&self) -> u16 {
        *self.port.lock().expect("no panic")
    }

    async fn client(&self, account: i64) {
        let mut session: Option<(u16, Client)> = None;
        while !self.is_over.load(Ordering::Relaxed) {
            let (_, client) = match session.take().filter(|(open, _)| *open == self.port()) {
                Some(open) => session.insert(open),
                None => {
                    let open = async || {
                        let port = self.port();
                        connect(port).await.map(|client| (port, client))
                    };
                    session.insert(eventually("a session", open).await)
                }
            };
            let id = self.next.fetch_add(1, Ordering::Relaxed);
            let transfer = async {
                for sql in [
                    "BEGIN".to_owned(),
                    format!("UPDATE account SET balance = balance - 1 WHERE id = {account}"),
                    format!("UPDATE account SET balance = balance + 1 WHERE id = {account} + 10"),
                    format!("INSERT INTO transfer VALUES ({id})"),
                    "COMMIT".to_owned(),
                ] {
                    client
                        .batch_execute(&sql)
                        .await
                        .map_err(|error| format!("{sql}: {error:?}"))?;
                }
                Ok(())
            };
            match transfer.await {
                Ok(()) => drop(self.acknowledged.lock().expect("no panic").insert(id)),
                Err(error) => {
                    self.errors.lock().expect("no panic").push(error);
                    session = None;
                }
            }
        }
    }

    /// Moves the clients to a node, and waits until they all commit there.
    async fn through(&self, cluster: &Processes, node: u16) {
        *self.port.lock().expect("no panic") = cluster.sql_port(node);
        // Transfers that began earlier may still run on the old node.
        let first = self.next.load(Ordering::Relaxed) + CLIENTS;
        eventually("transfers are acknowledged", async || {
            let count = self.acknowledged.lock().expect("no panic").range(first..).count();
            if count >= 15 {
                Ok(())
            } else {
                Err(self.errors.lock().expect("no panic").last().cloned())
            }
        })
        .await;
    }

    async fn check(&self, client: &Client) {
        let sql = "SELECT id FROM transfer";
        let rows = eventually("the transfers", async || client.query(sql, &[]).await).await;
        let found: BTreeSet<i64> = rows.iter().map(|row| row.get(0)).collect();
        let acknowledged = self.acknowledged.lock().expect("no panic").clone();
        assert_eq!(
            acknowledged.difference(&found).next(),
            None,
            "an acknowledged transfer is lost"
        );
        let sql = "SELECT sum(balance)::bigint, sum(abs(balance))::bigint FROM account";
        let row = eventually("the balances", async || client.query_one(sql, &[]).await).await;
        let moved = 2 * i64::try_from(found.len()).expect("few");
        assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1)), (0, moved));
    }
}

/// Runs a command against a node. Returns its exit code and all that it printed.
async fn command(cluster: &Processes, through: u16, arguments: &[&str]) -> (Option<i32>, String) {
    let address = format!("127.0.0.1:{}", cluster.sql_port(through));
    let (code, out, error) = run_to_end(&[arguments, &["--connect", &address]].concat()).await;
    (code, out + &error)
}

async fn decommission(cluster: &Processes, node: u16, through: u16) {
    let (code, text) =
        command(cluster, through, &["node", "decommission", &node.to_string()]).await;
    assert_eq!((code, text), (Some(0), format!("Node {node} was removed from the cluster.\n")));
}

async fn members(client: &Client) -> Vec<i64> {
    let rows = client.query("SELECT node FROM meridian.nodes ORDER BY 1", &[]).await;
    rows.expect("the nodes").iter().map(|row| row.get(0)).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full replacement runs it"]
async fn a_node_joins_and_others_leave_for_good() {
    let mut cluster = Processes::start(3).await;
    let transfers = Transfers::prepare(&cluster).await;
    let (code, text) = command(&cluster, 1, &["node", "decommission", "3"]).await;
    assert!(code == Some(1) && text.contains("only 2 nodes would be left"), "{text}");

    let calvin = cluster.config(4).replace("commit_wait", "calvin");
    cluster.spawn_with(4, &calvin, &["--join", &cluster.address(1)]);
    assert_eq!(cluster.ended(4).await, Some(1));
    assert!(cluster.stderr(4).contains("the cluster runs commit_wait"), "{}", cluster.stderr(4));

    cluster.join(4, 1).await;
    // Through the node itself, which then ends.
    decommission(&cluster, 1, 1).await;
    assert_eq!(cluster.ended(1).await, Some(0), "{}", cluster.stderr(1));
    assert!(cluster.stdout(1).contains("Node 1 was removed"), "{}", cluster.stdout(1));

    cluster.kill(2);
    let (_, text) = command(&cluster, 3, &["status"]).await;
    assert!(text.contains("under-replicated tablets: 1, "), "{text}");
    cluster.join(5, 4).await;
    decommission(&cluster, 2, 5).await;
    let (_, text) = command(&cluster, 3, &["status"]).await;
    assert!(text.contains("under-replicated tablets: none"), "{text}");

    // Node 1 knows of its removal, and node 2 has to be told.
    for node in [1, 2] {
        cluster.spawn(node);
        cluster.ended(node).await;
        let said = cluster.stdout(node) + &cluster.stderr(node);
        assert!(said.contains(&format!("ode {node} was removed from the cluster")), "{said}");
    }
    // No file of the remaining nodes lists another of them.
    (3..=5).for_each(|node| cluster.kill(node));
    (3..=5).for_each(|node| cluster.spawn(node));
    transfers.during(transfers.through(&cluster, 3)).await;
    let client = cluster.connect(5).await;
    assert_eq!(members(&client).await, [3, 4, 5]);
    transfers.check(&client).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full replacement runs it"]
async fn each_first_node_is_killed_wiped_and_replaced() {
    for protocol in PROTOCOLS {
        let mut cluster = Processes::start_with(3, protocol).await;
        let transfers = Transfers::prepare(&cluster).await;
        let scenario = async {
            for (old, new) in [(1, 4), (2, 5), (3, 6)] {
                // The clients are on the node that is killed, and then on one that stays.
                transfers.through(&cluster, old).await;
                *transfers.port.lock().expect("no panic") = cluster.sql_port(old + 1);
                cluster.kill(old);
                std::fs::remove_dir_all(cluster.data(old)).expect("its folder");
                cluster.join(new, old + 1).await;
                decommission(&cluster, old, old + 1).await;
            }
            transfers.through(&cluster, 6).await;
            cluster.kill(4);
            transfers.through(&cluster, 6).await;
        };
        transfers.during(scenario).await;
        let client = cluster.connect(5).await;
        assert_eq!(members(&client).await, [4, 5, 6]);
        transfers.check(&client).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full replacement runs it"]
async fn five_nodes_serve_with_any_two_killed() {
    for protocol in PROTOCOLS {
        let mut cluster = Processes::start_with(5, protocol).await;
        let transfers = Transfers::prepare(&cluster).await;
        let scenario = async {
            for victims in (1..=5).flat_map(|a| (a + 1..=5).map(move |b| [a, b])) {
                let witness = (1..=5).find(|node| !victims.contains(node)).expect("three are left");
                transfers.through(&cluster, witness).await;
                victims.iter().for_each(|node| cluster.kill(*node));
                transfers.through(&cluster, witness).await;
                victims.iter().for_each(|node| cluster.spawn(*node));
                for node in victims {
                    cluster.up(node).await;
                }
            }
        };
        transfers.during(scenario).await;
        transfers.check(&cluster.connect(5).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full replacement runs it"]
async fn a_rolling_restart_fails_no_transaction_on_other_nodes() {
    for protocol in PROTOCOLS {
        let mut cluster = Processes::start_with(3, protocol).await;
        let transfers = Transfers::prepare(&cluster).await;
        let scenario = async {
            for node in [1, 2, 3, 1, 2, 3] {
                let other = node % 3 + 1;
                transfers.through(&cluster, other).await;
                assert_eq!(cluster.stop(node).await, Some(0), "{}", cluster.stderr(node));
                transfers.through(&cluster, other).await;
                cluster.spawn(node);
                cluster.up(node).await;
            }
        };
        transfers.during(scenario).await;
        assert_eq!(*transfers.errors.lock().expect("no panic"), [""; 0], "{protocol}");
        transfers.check(&cluster.connect(1).await).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow; .ci/full replacement runs it"]
async fn a_node_that_stays_away_is_replaced_without_a_command() {
    let mut cluster = Processes::start(3).await;
    let transfers = Transfers::prepare(&cluster).await;
    for node in 1..=3 {
        assert_eq!(cluster.stop(node).await, Some(0));
        let config = cluster.config(node) + "[tablets]\nreplace_after = \"3s\"\n";
        cluster.spawn_with(node, &config, &[]);
        cluster.up(node).await;
    }
    let config = cluster.config(4) + "[tablets]\nreplace_after = \"3s\"\n";
    cluster.spawn_with(4, &config, &["--join", &cluster.address(1)]);
    cluster.up(4).await;
    cluster.kill(1);
    // Nodes 3 and 4 are a majority of every group only once node 4 has replaced node 1.
    eventually("the replicas are recreated", async || {
        let (_, text) = command(&cluster, 3, &["status"]).await;
        if text.contains("under-replicated tablets: none") { Ok(()) } else { Err(text) }
    })
    .await;
    cluster.kill(2);
    transfers.during(transfers.through(&cluster, 4)).await;
    transfers.check(&cluster.connect(3).await).await;
}
