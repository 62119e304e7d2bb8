//! Commits in one log entry over tables that one node leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use meridian_storage::{KeyBuilder, KeyType, NodeId, Order, TabletId};
use meridian_truetime::{Env, EnvironmentExt, seeds};
use meridian_txn::{
    CommitPath, Mode, Node, PlacementChange, ReadAt, SplitOptions, TxnError, Wait, table_range,
};
use rand::RngExt;

use crate::bank::balance;
use crate::chaos::{NODES, gateway, under_faults};
use crate::cluster::{Cluster, Setup, TABLE, create_tablet, run, run_setup};
use crate::early_release::entries;
use crate::kv::read_at;
use crate::transactions::begin;

/// A table's number from 1, and a row's.
type Account = (u64, u64);

const TABLES: u64 = 3;
const ROWS: u64 = 4;
const BALANCE: u64 = 1_000;

fn key((table, row): Account) -> Vec<u8> {
    KeyBuilder::new().table(TABLE + table).table(row).finish()
}

fn accounts() -> impl Iterator<Item = Account> {
    (1..=TABLES).flat_map(|table| (0..ROWS).map(move |row| (table, row)))
}

/// Creates the tables with node 1 as their leader, and fills them in one transaction.
async fn create_tables(cluster: &Cluster) -> Vec<TabletId> {
    cluster.create_tablet(1).await;
    let (node, mut tablets) = (cluster.node(1), Vec::new());
    for table in 1..=TABLES {
        let (id, range) = (node.new_tablet_id().await.unwrap(), table_range(TABLE + table));
        let root_key = vec![(KeyType::Int, Order::Asc)];
        let descriptor = node.new_tablet(id, range, root_key, PlacementChange::default());
        create_tablet(&node, &descriptor.unwrap()).await;
        tablets.push(id);
    }
    node.refresh_directory().await.unwrap();
    let txn = begin(&node);
    accounts().for_each(|account| txn.put(key(account), BALANCE.to_be_bytes().to_vec()));
    txn.commit().await.unwrap();
    tablets
}

/// Moves 1 to another account.
async fn transfer(node: &Arc<Node>, from: Account, to: Account) -> Result<CommitPath, TxnError> {
    let txn = begin(node);
    let rows = txn.get(vec![key(from), key(to)], Mode::Update, Wait::Forever).await?;
    for (row, change) in rows.into_iter().flatten().zip([-1, 1]) {
        txn.put(row.key, balance(&row.value).wrapping_add_signed(change).to_be_bytes().to_vec());
    }
    txn.commit().await?;
    Ok(txn.commit_path())
}

/// All balances in one snapshot.
async fn balances(node: &Node) -> Result<Vec<u64>, TxnError> {
    let (at, mut balances) = (ReadAt::Exact(node.clock().now().latest), Vec::new());
    for key in accounts().map(key) {
        balances.extend(read_at(node, key, at).await?.as_deref().map(balance));
    }
    Ok(balances)
}

#[test]
fn a_series_of_commits_takes_one_entry_each() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let tablets = create_tables(&cluster).await;
        let node = cluster.node(1);
        node.env().sleep(Duration::from_secs(1)).await;
        let logged = || [0, 1].map(|table| entries(&node, tablets[table]));
        let before = logged();
        for _ in 0..20 {
            assert_eq!(transfer(&node, (1, 0), (2, 0)).await, Ok(CommitPath::OneEntry));
        }
        assert_eq!(logged()[0] - before[0], 20);
        assert_eq!(balances(&cluster.node(2)).await.unwrap()[4], BALANCE + 20);
        node.env().sleep(Duration::from_secs(3)).await;
        assert!(logged()[1] - before[1] <= 2, "{before:?}, then {:?}", logged());
        assert_eq!(cluster.content(2, "").0, cluster.content(1, "").0);
    });
}

#[test]
fn a_participant_logs_the_writes_of_many_commits_in_one_entry() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let (tablets, node) = (create_tables(&cluster).await, cluster.node(1));
        node.env().sleep(Duration::from_secs(1)).await;
        let before = entries(&node, tablets[1]);
        for _ in 0..100 {
            assert_eq!(transfer(&node, (1, 0), (2, 0)).await, Ok(CommitPath::OneEntry));
            node.env().sleep(Duration::from_millis(4)).await;
        }
        let logged = entries(&node, tablets[1]) - before;
        assert!((5..=12).contains(&logged), "{logged} entries");
    });
}

#[test]
fn idle_tablets_keep_neither_links_nor_carried_writes() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        create_tables(&cluster).await;
        let node = cluster.node(1);
        let records = || cluster.content(2, "tablet/").1;
        node.env().sleep(Duration::from_mins(2)).await;
        let before = records();
        assert_eq!(transfer(&node, (1, 0), (2, 0)).await, Ok(CommitPath::TwoPhase));
        assert_eq!(transfer(&node, (1, 0), (2, 0)).await, Ok(CommitPath::OneEntry));
        node.env().sleep(Duration::from_mins(2)).await;
        assert_eq!(records(), before);
    });
}

#[test]
fn manual_splits_and_other_leaders_mean_two_phase_commit() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let tablets = create_tables(&cluster).await;
        let node = cluster.node(1);
        node.split(key((2, 2))).await.unwrap();
        node.transfer_leader(tablets[2], NodeId::new(2)).await.unwrap();
        for (from, to) in [((2, 0), (2, 3)), ((1, 0), (2, 0)), ((1, 0), (3, 0))] {
            for _ in 0..3 {
                assert_eq!(transfer(&node, from, to).await, Ok(CommitPath::TwoPhase));
            }
        }
    });
}

#[test]
fn an_insert_is_validated_against_writes_that_are_not_logged() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        create_tables(&cluster).await;
        let (node, new) = (cluster.node(1), key((2, 9)));
        let write = async |inserts: bool| {
            let txn = begin(&node);
            txn.put(key((1, 0)), Vec::new());
            match inserts {
                true => txn.insert(new.clone(), Vec::new()).unwrap(),
                false => txn.delete(new.clone()),
            }
            txn.commit().await.map(|_| txn.commit_path())
        };
        for inserts in [true, false, true] {
            assert_eq!(write(inserts).await, Ok(CommitPath::OneEntry));
        }
        assert_eq!(write(true).await, Err(TxnError::DuplicateKey { key: new.clone() }));
    });
}

#[test]
fn a_commit_survives_the_crash_of_a_participant_that_has_logged_nothing() {
    for (seed, crashed) in [(0, &[1][..]), (1, &[1]), (2, &[1, 2, 3]), (3, &[1, 2, 3])] {
        run(seed, "local", Duration::ZERO, |cluster| async move {
            let tablets = create_tables(&cluster).await;
            let node = cluster.node(1);
            node.env().sleep(Duration::from_secs(1)).await;
            let before = entries(&node, tablets[2]);
            assert_eq!(transfer(&node, (1, 0), (3, 0)).await, Ok(CommitPath::OneEntry));
            assert_eq!(entries(&node, tablets[2]), before);
            drop(node);
            for number in crashed {
                cluster.crash(*number, seed).await;
            }
            for number in &crashed[1..] {
                cluster.restart(*number).await;
            }
            let found = balances(&cluster.node(2)).await.unwrap();
            assert_eq!((found[0], found[8]), (BALANCE - 1, BALANCE + 1));
        });
    }
}

/// The transaction waits for a lock at its coordinator, after its participant has voted.
#[test]
fn the_vote_of_a_replaced_leader_is_refused() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let tablets = create_tables(&cluster).await;
        let node = cluster.node(1);
        let older = begin(&node);
        older.get(vec![key((1, 0))], Mode::Update, Wait::Forever).await.unwrap();
        let txn = begin(&node);
        [(1, 0), (2, 0)].into_iter().for_each(|it| txn.put(key(it), 7_u64.to_be_bytes().to_vec()));
        let replace = async {
            node.env().sleep(Duration::from_millis(50)).await;
            node.transfer_leader(tablets[1], NodeId::new(2)).await.unwrap();
            node.env().sleep(Duration::from_millis(100)).await;
            older.roll_back();
        };
        let (outcome, ()) = futures::join!(txn.commit(), replace);
        assert_eq!(outcome, Err(TxnError::Conflict));
        assert_eq!(balances(&node).await.unwrap()[..5], [BALANCE; 5]);
    });
}

/// Transfers, and looks at the total now and then. Counts the commits in one entry.
async fn client(cluster: Arc<Cluster>, env: Env, until: Duration, one_entry: Arc<AtomicU64>) {
    let (mut rng, began) = (env.fork_rng(), env.moment());
    while env.moment().since(began) < until {
        env.sleep(Duration::from_millis(rng.random_range(0..40))).await;
        let Some(node) = gateway(&cluster, &mut rng) else { continue };
        let mut account = || (rng.random_range(1..=TABLES), rng.random_range(0..ROWS));
        let (from, to, patience) = (account(), account(), Duration::from_secs(30));
        if from.0 != to.0 {
            if let Ok(Ok(CommitPath::OneEntry)) =
                env.timeout(patience, transfer(&node, from, to)).await
            {
                one_entry.fetch_add(1, Ordering::Relaxed);
            }
        } else if let Ok(Ok(found)) = env.timeout(patience, balances(&node)).await {
            assert_eq!(found.iter().sum::<u64>(), TABLES * ROWS * BALANCE);
        }
    }
}

/// Hands tablets to other replicas; they soon return to their preferred leader.
async fn move_leaders(cluster: Arc<Cluster>, env: Env, until: Duration) {
    let (mut rng, began) = (env.fork_rng(), env.moment());
    while env.moment().since(began) < until {
        env.sleep(Duration::from_millis(rng.random_range(500..4_000))).await;
        let Some(node) = gateway(&cluster, &mut rng) else { continue };
        let (table, voter) = (TABLE + rng.random_range(1..=TABLES), rng.random_range(0..3));
        let moved = async {
            let tablet = node.tablets(&table_range(table)).await?.remove(0);
            node.transfer_leader(tablet.id, tablet.voters[voter]).await?;
            env.sleep(Duration::from_millis(300)).await;
            node.transfer_leader(tablet.id, tablet.preferred_leader).await
        };
        let _ = env.timeout(Duration::from_secs(5), moved).await;
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn transfers_between_tables_keep_the_total_under_faults() {
    seeds::run("one_entry::transfers_between_tables_keep_the_total_under_faults", 0..2, |seed| {
        let splits = SplitOptions {
            split_size: Some(1 << 20),
            split_load: (seed % 3 == 2).then_some(15),
            load_window: Duration::from_secs(2),
            merge_after: Some(Duration::from_secs(3)),
        };
        let retention = Duration::from_secs(2);
        let setup = Setup { nodes: NODES, splits, retention, ..crate::bank::setup(seed).0 };
        run_setup(Setup { piece: meridian_txn::CHUNK_BYTES, ..setup }, |cluster| async move {
            create_tables(&cluster).await;
            let (until, one_entry) = (Duration::from_secs(20), Arc::<AtomicU64>::default());
            let env = |number: u64| -> Env { cluster.world.node(10_000 + number) };
            let mut clients = vec![move_leaders(Arc::clone(&cluster), env(1), until).boxed()];
            for number in 2..6 {
                let one_entry = Arc::clone(&one_entry);
                clients.push(client(Arc::clone(&cluster), env(number), until, one_entry).boxed());
            }
            under_faults(&cluster, &env(0), (until, Duration::from_secs(2)), seed, clients).await;
            let found = balances(&cluster.node(1)).await.unwrap();
            assert_eq!(found.iter().sum::<u64>(), TABLES * ROWS * BALANCE);
            let one_entry = one_entry.load(Ordering::Relaxed);
            assert!(one_entry > 0 || seed >= 2);
            format!("{one_entry} commits in one entry")
        })
    });
}
