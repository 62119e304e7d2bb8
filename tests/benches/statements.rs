//! What single statements take: in this process, through the wire, and at PostgreSQL 15 through the wire.
//!
//!     cargo build --release && .ci/postgres cargo bench --workspace --bench statements
//!
//! Three nodes without latency and ε = 0, disks in memory; one client that waits for each answer. In
//! process, a statement's time is split into planning, execution and commit; what it takes longer through
//! the wire is the protocol. PostgreSQL is left out where `MERIDIAN_TEST_POSTGRES` names no port.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt;
use meridian_server_node::cluster::Cluster;
use meridian_server_node::pg::{FrontEnd, Limits};
use meridian_sql::{Outcome, ScalarValue, Series, Session, SessionParameters};
use meridian_tests::support::connect;
use meridian_tests::virtual_cluster;
use meridian_truetime::{EnvironmentExt, World};
use tokio::net::TcpListener;
use tokio_postgres::Client;

/// Rows of the table that is read, in statements of so many.
const ROWS: (i32, i32) = (100_000, 2_000);
/// How often each statement is measured; the median counts.
const TIMES: i32 = 1_000;
/// Apart from the rows that are there.
const NEW: i32 = 1_000_000;

/// A statement, and its only parameter the nth time.
struct Case(&'static str, &'static str, fn(i32) -> i32, i32);

/// Keys in no order.
fn any(n: i32) -> i32 {
    n * 7_919 % ROWS.0
}

const CASES: [Case; 7] = [
    Case("SELECT by primary key", "SELECT v FROM t WHERE k = $1", any, TIMES),
    Case("SELECT by an index", "SELECT k, s FROM t WHERE v = $1", any, TIMES),
    Case("ten rows of a range", "SELECT k, v FROM t WHERE k >= $1 ORDER BY k LIMIT 10", any, TIMES),
    Case(
        "join of two tables",
        "SELECT t.v, u.s FROM t JOIN t AS u ON u.k = t.v WHERE t.k = $1",
        any,
        20,
    ),
    Case("UPDATE by primary key", "UPDATE t SET s = 'other' WHERE k = $1", any, TIMES),
    Case("INSERT of a row", "INSERT INTO t VALUES ($1, 7, 'some text')", |n| NEW + n, TIMES),
    Case("count of 100 thousand rows", "SELECT count(*) FROM t WHERE v >= $1", |_| 0, 20),
];

fn main() {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_stack_size(meridian_sql::STACK)
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(async {
        let cluster = virtual_cluster::start(World::real(0), "local", Duration::ZERO).await;
        let wire = connect(serve(&cluster).await).await.expect("it serves");
        fill(&wire).await;
        let postgres = match std::env::var("MERIDIAN_TEST_POSTGRES") {
            Ok(port) => {
                let client = connect(port.parse().expect("a port")).await.expect("it serves");
                fill(&client).await;
                client.batch_execute("VACUUM ANALYZE t").await.expect("analyzed");
                Some(client)
            }
            Err(_) => None,
        };
        let engine = cluster.engine(1).expect("it runs");
        let mut session = engine.session(SessionParameters::default()).expect("a session");
        println!(
            "{:<28}{:>10}{:>24}{:>10}{:>12}",
            "µs, median", "process", "plan/run/commit", "wire", "PostgreSQL"
        );
        for case in CASES {
            let [all, plan, commit] = in_process(&mut session, &case).await;
            let run = all.saturating_sub(plan + commit);
            let split = format!("{}/{}/{}", plan.as_micros(), run.as_micros(), commit.as_micros());
            // In process it has inserted its rows.
            let by_wire = through(&wire, &case, 1).await.as_micros();
            let other = match &postgres {
                Some(client) => through(client, &case, 1).await.as_micros().to_string(),
                None => "-".to_owned(),
            };
            println!("{:<28}{:>10}{split:>24}{by_wire:>10}{other:>12}", case.0, all.as_micros());
        }
        cluster.shutdown().await;
    });
}

/// A port at which node 1 serves.
async fn serve(cluster: &Arc<Cluster>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("its address").port();
    let env = cluster.env(1).expect("it runs");
    let node = {
        let cluster = Arc::clone(cluster);
        Arc::new(move || Some((cluster.engine(1)?, cluster.env(1)?)))
    };
    // Dropped, the sender would end the front end.
    let (stop, stopping) = tokio::sync::watch::channel(false);
    std::mem::forget(stop);
    env.spawn(FrontEnd::new(Arc::clone(&env), node, Limits::default(), stopping).serve(listener));
    port
}

async fn fill(client: &Client) {
    let table = "CREATE TABLE t (k integer PRIMARY KEY, v integer NOT NULL, s text)";
    client.batch_execute(table).await.expect("a table");
    let (rows, each) = ROWS;
    for first in (0..rows).step_by(usize::try_from(each).expect("small")) {
        let row = |k| format!("({k}, {}, 'some text')", any(k));
        let values: Vec<_> = (first..first + each).map(row).collect();
        let sql = format!("INSERT INTO t VALUES {}", values.join(", "));
        client.batch_execute(&sql).await.expect("inserted");
    }
    client.batch_execute("CREATE INDEX t_v ON t (v)").await.expect("an index");
}

/// All that a statement takes, what of it is planning and what is commit.
async fn in_process(session: &mut Session, Case(_, sql, parameter, times): &Case) -> [Duration; 3] {
    let statement = session.parse_one(sql).expect("parsed");
    let prepared = session.prepare(&statement, &[]).await.expect("prepared");
    let mut all = [const { Vec::new() }; 3];
    for n in 0..*times {
        let parameters = vec![ScalarValue::Int32(Some(parameter(n)))];
        let begin = now();
        let outcome = session.execute(&prepared, parameters, Series::Alone).await.expect("done");
        let mut commit = session.last_commit();
        if let Outcome::Rows { mut batches, .. } = outcome {
            commit = Duration::ZERO;
            while let Some(batch) = batches.next().await {
                batch.expect("read");
            }
        }
        session.finish().await.expect("committed");
        let plan = session.planning();
        for (times, took) in all.iter_mut().zip([begin.elapsed(), plan, commit]) {
            times.push(took);
        }
    }
    all.map(median)
}

/// What a statement takes a client; `round` is another each time.
async fn through(client: &Client, Case(_, sql, parameter, times): &Case, round: i32) -> Duration {
    let statement = client.prepare(sql).await.expect("prepared");
    let mut all = Vec::new();
    for n in 0..*times {
        let parameter = parameter(n) + if parameter(n) >= NEW { NEW * round } else { 0 };
        let begin = now();
        client.query(&statement, &[&parameter]).await.expect("done");
        all.push(begin.elapsed());
    }
    median(all)
}

fn median(mut all: Vec<Duration>) -> Duration {
    all.sort_unstable();
    all[all.len() / 2]
}

#[expect(clippy::disallowed_methods, reason = "measures real time from outside")]
fn now() -> Instant {
    Instant::now()
}
