//! Tables that come and go in transactions, as their tablets see it.

use std::sync::Arc;
use std::time::Duration;

use meridian_storage::{KeyBuilder, KeyRange, KeyType, NodeId, Order, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{
    CommitProtocol, Mode, Mutation, Node, PlacementChange, ReadAt, Transaction, TxnError, Wait,
    directory_key, directory_put, new_table, table_range,
};

use crate::cluster::{Cluster, Setup, TABLE, key, run, run_setup};
use crate::kv::{get, put};
use crate::transactions::two_tablets;

const LEFT: u64 = 1;
const RIGHT: u64 = 500;

fn begin(node: &Arc<Node>) -> Transaction {
    node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN)
}

/// Creates a table in a transaction, with one row; its first tablet.
async fn create(node: &Arc<Node>, txn: &Transaction) -> TabletId {
    let root_key = vec![(KeyType::Int, Order::Asc)];
    let planned = node.plan_tablet(root_key, PlacementChange::default()).await.expect("planned");
    let row = txn.get(vec![directory_key(planned.id)], Mode::Update, Wait::Forever).await;
    assert!(row.expect("read")[0].is_some(), "the plan is there");
    let Mutation::Put { key, value } = directory_put(&planned).expect("a row") else {
        unreachable!("it replaces the plan")
    };
    txn.put(key, value);
    txn.put(row_of(planned.id), b"row".to_vec());
    planned.id
}

fn row_of(tablet: TabletId) -> Vec<u8> {
    KeyBuilder::new().table(new_table(tablet)).table(1).finish()
}

async fn row(node: &Arc<Node>, tablet: TabletId) -> Option<Vec<u8>> {
    let txn = begin(node);
    let rows = txn.get(vec![row_of(tablet)], Mode::Shared, Wait::Forever).await.expect("read");
    rows.into_iter().next().flatten().map(|row| row.value)
}

/// Is about to drop [`TABLE`]; some other row changes with it.
async fn dropping(node: &Arc<Node>, other: TabletId) -> Transaction {
    let txn = begin(node);
    txn.lock(&table_range(TABLE), Wait::Forever).await.expect("locked");
    txn.fences(TABLE, u64::MAX, table_range(TABLE));
    txn.put(row_of(other), b"dropped".to_vec());
    txn
}

async fn drop_table(node: &Arc<Node>, other: TabletId) -> Result<Timestamp, TxnError> {
    dropping(node, other).await.commit().await
}

/// Whether the table's tablets are gone from the directory.
async fn is_gone(node: &Arc<Node>, table: u64) -> bool {
    node.refresh_directory().await.expect("read");
    matches!(node.tablets(&table_range(table)).await, Err(TxnError::NoSuchTablet { .. }))
}

/// The size of the record that a replica of [`TABLE`]'s first tablet stores with every log entry.
fn state_bytes(cluster: &Cluster) -> usize {
    let name = [b"tablet/".as_slice(), &2_u64.to_be_bytes(), b"/head"].concat();
    cluster.snapshot(1).record(&name).expect("readable").expect("stored").len()
}

#[test]
fn a_tablet_keeps_no_fences_of_the_tables_that_it_was_written_with() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        let (node, mut sizes) = (cluster.node(1), Vec::new());
        for _ in 0..20 {
            let txn = begin(&node);
            let other = new_table(create(&node, &txn).await);
            for table in [TABLE, other] {
                txn.planned_under(table, 1).expect("the only version");
            }
            txn.put(key(1), b"row".to_vec());
            txn.commit().await.expect("committed");
            node.env().sleep(Duration::from_millis(500)).await;
            sizes.push(state_bytes(&cluster));
        }
        // Timestamps are encoded with a variable length.
        assert!(sizes[19] <= sizes[0] + 2, "{sizes:?}");
    });
}

#[test]
fn a_commit_passes_the_fences_of_its_root_and_interleaved_tables() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        let interleaved = new_table(node.new_object_id(None).await.expect("an id"));
        for table in [TABLE, interleaved] {
            let write = async |version| {
                let txn = begin(&node);
                txn.planned_under(table, version)?;
                txn.put(key(1), b"row".to_vec());
                txn.commit().await
            };
            write(2).await.expect("committed");
            assert!(matches!(write(1).await, Err(TxnError::SchemaChanged { .. })), "{table}");
        }
    });
}

#[test]
fn a_table_is_there_with_its_rows_or_not_at_all() {
    run(1, "us-eu-3", Duration::from_millis(4), |cluster| async move {
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        let (slow, dropped) = (begin(&one), begin(&two));
        let (kept, lost) = (create(&one, &slow).await, create(&two, &dropped).await);
        drop(dropped);
        // What nobody commits goes away; what a transaction is at work on stays, however long it takes.
        one.env().sleep(Duration::from_secs(40)).await;
        assert!(is_gone(&one, new_table(lost)).await);
        slow.commit().await.expect("committed");
        one.env().sleep(Duration::from_secs(40)).await;
        for number in 1..=3 {
            assert_eq!(row(&cluster.node(number), kept).await, Some(b"row".to_vec()));
        }
    });
}

/// Dropped tables don't stay for long.
fn forgetful() -> Setup {
    let (epsilon, retention) = (Duration::from_millis(4), Duration::from_secs(4));
    Setup { topology: "us-eu-3", epsilon, retention, ..Setup::default() }
}

#[test]
fn who_reads_as_of_before_a_drop_finds_the_table_to_the_end() {
    run_setup(forgetful(), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        let then = two.clock().now().earliest;
        let reading = two.readers().read_at(then);
        drop_table(&one, other).await.expect("dropped");
        one.env().sleep(Duration::from_secs(30)).await;
        for k in [LEFT, RIGHT] {
            let tablet = two.tablets(&KeyRange::point(key(k))).await.expect("it is there")[0].id;
            let read = async |at| two.get(tablet, vec![key(k)], at).await;
            let (_, rows) = read(ReadAt::Exact(then)).await.expect("read");
            assert!(rows[0].is_some());
            let stale = two.get_stale(tablet, vec![key(k)], then).await;
            assert_eq!(stale, Ok(rows));
            let now = read(ReadAt::strong(two.clock().now())).await;
            assert!(matches!(now, Err(TxnError::SchemaChanged { .. })), "{now:?}");
        }
        drop(reading);
        one.env().sleep(Duration::from_secs(15)).await;
        assert!(is_gone(&one, TABLE).await, "its tablets have ended");
    });
}

/// The longest that one of many writes to a row has taken.
async fn slowest(node: &Arc<Node>, tablet: TabletId, lasts: Duration) -> Duration {
    let (began, mut slowest) = (node.env().moment(), Duration::ZERO);
    while node.env().moment().since(began) < lasts {
        let sent = node.env().moment();
        let txn = begin(node);
        txn.put(row_of(tablet), b"again".to_vec());
        txn.commit().await.expect("committed");
        slowest = slowest.max(node.env().moment().since(sent));
    }
    slowest
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn other_tables_dont_notice_that_one_has_ended() {
    run_setup(forgetful(), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let one = cluster.node(1);
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        // The first write of all is slower than any other.
        slowest(&one, other, Duration::from_secs(1)).await;
        let calm = slowest(&one, other, Duration::from_secs(20)).await;
        drop_table(&one, other).await.expect("dropped");
        // The node that leads both keeps its lease when the tablet goes.
        let busy = slowest(&one, other, Duration::from_secs(20)).await;
        assert!(is_gone(&one, TABLE).await, "its tablets have ended");
        assert!(busy <= calm, "{busy:?}, and {calm:?} before");
    });
}

#[test]
fn nobody_reads_or_writes_a_table_once_it_is_dropped() {
    run_setup(forgetful(), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        // Who has read there goes first.
        let reader = begin(&two);
        reader.get(vec![key(LEFT)], Mode::Shared, Wait::Forever).await.expect("read");
        let writes = async {
            two.env().sleep(Duration::from_secs(1)).await;
            reader.put(key(RIGHT), 7_u64.to_be_bytes().to_vec());
            reader.commit().await
        };
        let (dropped, wrote) = futures::join!(drop_table(&one, other), writes);
        let (dropped, wrote) = (dropped.expect("dropped"), wrote.expect("it is older"));
        assert!(wrote < dropped);
        // Gateways that know nothing of it.
        for (node, k) in [(&two, LEFT), (&cluster.node(3), RIGHT)] {
            let refused = put(node, k, 1).await.expect_err("the table is over");
            let late = matches!(
                refused,
                TxnError::SchemaChanged { table: TABLE, .. } | TxnError::NoSuchTablet { .. }
            );
            assert!(late, "{refused}");
        }
        two.env().sleep(Duration::from_secs(15)).await;
        assert!(is_gone(&one, TABLE).await, "its tablets have ended");
        assert_eq!(row(&two, other).await, Some(b"dropped".to_vec()));
    });
}

/// The vote of the right tablet never arrives, and its leader dies.
#[test]
fn a_drop_whose_vote_is_lost_is_whole_or_undone() {
    run(1, "us-eu-3", Duration::from_millis(4), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let one = cluster.node(1);
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        let drops = dropping(&one, other).await;
        cluster.network.cut_one_way(NodeId::new(3), NodeId::new(1));
        let writes = async {
            one.env().sleep(Duration::from_millis(400)).await;
            cluster.crash(3, 1).await;
            cluster.network.heal();
            put(&cluster.node(2), RIGHT, 8).await
        };
        let (dropped, wrote) = futures::join!(drops.commit(), writes);
        println!("{dropped:?}, {wrote:?}");
        match dropped {
            Ok(_) => drop(wrote.expect_err("the table is over")),
            Err(TxnError::Conflict) => {
                wrote.expect("the table is there");
                assert_eq!(get(&one, RIGHT).await, Ok(Some(8)));
                assert_eq!(row(&one, other).await, Some(b"row".to_vec()));
            }
            Err(error) => panic!("{error}"),
        }
    });
}

/// The right tablet has voted and its leader dies before it hears that the table is dropped.
#[test]
fn who_writes_while_a_drop_is_in_doubt_waits_and_is_refused() {
    run(1, "us-eu-3", Duration::from_millis(4), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let one = cluster.node(1);
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        let drops = dropping(&one, other).await;
        let writes = async {
            // By then its vote is logged and on its way.
            one.env().sleep(Duration::from_millis(110)).await;
            cluster.network.cut_one_way(NodeId::new(1), NodeId::new(3));
            one.env().sleep(Duration::from_millis(300)).await;
            cluster.crash(3, 1).await;
            cluster.network.heal();
            put(&cluster.node(2), RIGHT, 8).await
        };
        let (dropped, wrote) = futures::join!(drops.commit(), writes);
        dropped.expect("all have voted");
        wrote.expect_err("the table is over");
    });
}

/// Its gateway hasn't heard that the coordinator's table was dropped.
#[test]
fn who_has_prepared_for_a_coordinator_that_is_gone_is_free_again() {
    run(1, "us-eu-3", Duration::from_millis(4), |cluster: Arc<Cluster>| async move {
        two_tablets(&cluster, 3).await;
        let [one, three] = [1, 3].map(|number| cluster.node(number));
        let txn = begin(&one);
        let other = create(&one, &txn).await;
        txn.commit().await.expect("committed");
        assert_eq!(row(&three, other).await, Some(b"row".to_vec()));
        three.refresh_directory().await.expect("read");
        drop_table(&one, other).await.expect("dropped");
        let late = begin(&three);
        late.put(key(RIGHT), vec![0; 8]);
        late.put(row_of(other), b"late".to_vec());
        let refused = late.commit().await;
        assert!(refused.is_err(), "{refused:?}");
        let (took, written) = cluster.time(async { row_written(&one, other).await }).await;
        written.expect("nothing is locked");
        assert!(took < Duration::from_secs(4), "{took:?}");
    });
}

async fn row_written(node: &Arc<Node>, tablet: TabletId) -> Result<Timestamp, TxnError> {
    let txn = begin(node);
    txn.put(row_of(tablet), b"free".to_vec());
    txn.commit().await
}
