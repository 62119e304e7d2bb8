//! `pg_stat_activity`, `pg_locks` and the functions on other sessions, across nodes.

use futures::join;
use meridian_tests::support::{Raw, Server, cstr, eventually, field, real_time};
use meridian_truetime::EnvironmentExt;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

const TABLE: &str =
    "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)";
const UPDATE: &str = "UPDATE t SET v = v + 1 WHERE k = 1";

/// Pairs of a waiter and its blocker, in the usual ways.
const BLOCKED: [&str; 3] = [
    "SELECT pid, (SELECT b.pid FROM pg_stat_activity b WHERE b.pid = (pg_blocking_pids(a.pid))[1])
     FROM pg_stat_activity a WHERE pid IN (SELECT pid FROM pg_locks WHERE NOT granted)",
    "SELECT a.pid, b.pid FROM pg_stat_activity a
     JOIN pg_stat_activity b ON b.pid = ANY (pg_blocking_pids(a.pid))",
    "SELECT a.pid, b.pid FROM pg_locks a JOIN pg_locks b ON a.locktype = b.locktype
     AND a.transactionid IS NOT DISTINCT FROM b.transactionid
     AND a.objid IS NOT DISTINCT FROM b.objid WHERE b.granted AND NOT a.granted",
];

struct User {
    client: Client,
    pid: String,
}

impl User {
    async fn connect(server: &Server, node: u16, name: &str) -> Self {
        let port = server.port_of(node);
        let config = format!("host=127.0.0.1 port={port} user={name} dbname=meridian");
        let (client, connection) =
            tokio_postgres::connect(&config, NoTls).await.expect("a session");
        real_time().spawn(async move { drop(connection.await) });
        let mut user = Self { client, pid: String::new() };
        user.pid = user.ask("SELECT pg_backend_pid()").await;
        user
    }

    async fn on_each_node(server: &Server) -> (Self, Self, Self) {
        let at = |node| Self::connect(server, node, "meridian");
        join!(at(1), at(2), at(3))
    }

    /// The values of all rows, or the SQLSTATE.
    async fn ask(&self, sql: &str) -> String {
        let messages = match self.client.simple_query(sql).await {
            Ok(messages) => messages,
            Err(error) => return error.code().map_or("closed", |it| it.code()).to_owned(),
        };
        let mut values = Vec::new();
        for message in &messages {
            if let SimpleQueryMessage::Row(row) = message {
                values.extend((0..row.len()).map(|at| row.get(at).unwrap_or("NULL")));
            }
        }
        values.join("|")
    }

    async fn run(&self, sql: &str) {
        assert_eq!(self.ask(sql).await, "", "{sql}");
    }

    async fn sees(&self, sql: &str, expected: &str) {
        eventually(sql, async || {
            let found = self.ask(sql).await;
            if found == expected { Ok(()) } else { Err(found) }
        })
        .await;
    }

    async fn sees_blocked(&self, waiter: &Self, blocker: &Self) {
        for sql in BLOCKED {
            self.sees(sql, &format!("{}|{}", waiter.pid, blocker.pid)).await;
        }
    }

    async fn signal(&self, verb: &str, other: &Self) -> String {
        self.ask(&format!("SELECT pg_{verb}_backend({})", other.pid)).await
    }

    fn activity(&self, columns: &str) -> String {
        format!("SELECT {columns} FROM pg_stat_activity WHERE pid = {}", self.pid)
    }
}

async fn start(option: &str, value: &str) -> Server {
    Server::start(&["--topology", "local", "--epsilon", "0ms", option, value]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn sessions_are_seen_and_signaled_across_nodes() {
    let server = start("--isolation", "postgres").await;
    User::connect(&server, 1, "meridian").await.run(TABLE).await;
    states(&server).await;
    row_locks(&server).await;
    advisory_locks(&server).await;
    deadlock_in_copy(&server).await;
    privileges(&server).await;

    let (monitor, _, lost) = User::on_each_node(&server).await;
    assert_eq!(monitor.ask("SELECT meridian.stop_node(3)").await, "t");
    monitor.sees(&lost.activity("count(*)"), "0").await;
    assert_eq!(monitor.signal("cancel", &lost).await, "f");
}

#[tokio::test(flavor = "multi_thread")]
async fn calvin_shows_sessions_and_advisory_locks() {
    let server = start("--protocol", "calvin").await;
    states(&server).await;
    advisory_locks(&server).await;
}

async fn states(server: &Server) {
    let (monitor, user, _) = User::on_each_node(server).await;
    let state = user.activity("state, wait_event, xact_start IS NULL, application_name, query");
    for (sql, expected) in [
        ("SET application_name = 'app'; SELECT 1;", "idle|ClientRead|t"),
        ("BEGIN", "idle in transaction|ClientRead|f"),
        ("nonsense", "idle in transaction (aborted)|ClientRead|t"),
        ("ROLLBACK", "idle|ClientRead|t"),
    ] {
        user.ask(sql).await;
        monitor.sees(&state, &format!("{expected}|app|{sql}")).await;
    }
    user.ask(&format!("SELECT '{}'", "é".repeat(600))).await;
    monitor.sees(&user.activity("octet_length(query)"), "1022").await;
    let (slept, ()) = join!(user.client.execute("SELECT pg_sleep($1)", &[&600_f64]), async {
        monitor.sees(&state, "active|PgSleep|f|app|SELECT pg_sleep($1)").await;
        assert_eq!(monitor.signal("cancel", &user).await, "t");
    });
    assert_eq!(slept.expect_err("canceled").code().expect("a code").code(), "57014");
    let unknown = "SELECT pg_blocking_pids(1), pg_blocking_pids(NULL), pg_cancel_backend(1),
        pg_terminate_backend(NULL)";
    assert_eq!(user.ask(unknown).await, "{}|NULL|f|NULL");
    assert_eq!(user.ask("SELECT pg_terminate_backend(1, -1)").await, "22003");
    assert_eq!(user.signal("cancel", &user).await, "57014");
    assert_eq!(user.signal("terminate", &user).await, "57P01");
}

async fn row_locks(server: &Server) {
    let (monitor, holder, next) = User::on_each_node(server).await;
    holder.run(&format!("BEGIN; {UPDATE}")).await;
    let modes = "SELECT pid, mode FROM pg_locks WHERE relation = 't'::regclass";
    monitor.sees(modes, &format!("{}|RowExclusiveLock", holder.pid)).await;
    // Two of the three nodes forward the autocommit statement to the leader.
    for (node, sql, verb, code) in [
        (1, UPDATE, "cancel", "57014"),
        (2, UPDATE, "cancel", "57014"),
        (3, UPDATE, "terminate", "57P01"),
        (3, &format!("BEGIN; DELETE FROM t WHERE k = 2; {UPDATE}"), "terminate", "57P01"),
    ] {
        let waiter = User::connect(server, node, "meridian").await;
        let (outcome, ()) = join!(waiter.ask(sql), async {
            monitor.sees_blocked(&waiter, &holder).await;
            monitor
                .sees(&waiter.activity("wait_event_type, wait_event"), "Lock|transactionid")
                .await;
            assert_eq!(monitor.signal(verb, &waiter).await, "t");
        });
        assert_eq!(outcome, code);
    }
    let (values, ()) = join!(next.ask("UPDATE t SET v = v + 10 RETURNING v"), async {
        monitor.sees_blocked(&next, &holder).await;
        for (others, expected) in [(&holder.pid, "t"), (&monitor.pid, "f")] {
            let call =
                format!("pg_isolation_test_session_is_blocked({}, '{{{others}}}')", next.pid);
            assert_eq!(monitor.ask(&format!("SELECT {call}")).await, expected);
        }
        let terminate = format!("SELECT pg_terminate_backend({}, 60000)", holder.pid);
        assert_eq!(monitor.ask(&terminate).await, "t");
        assert_eq!(monitor.ask(&holder.activity("count(*)")).await, "0");
    });
    assert_eq!(values, "10|10");
}

async fn advisory_locks(server: &Server) {
    let (monitor, holder, waiter) = User::on_each_node(server).await;
    holder.run("SELECT pg_advisory_lock(-2)").await;
    holder.run("SELECT pg_advisory_lock_shared(3, 4)").await;
    let keys = "SELECT classid, objid, objsubid, mode FROM pg_locks
        WHERE locktype = 'advisory' ORDER BY 1";
    monitor.sees(keys, "3|4|2|ShareLock|4294967295|4294967294|1|ExclusiveLock").await;
    join!(waiter.run("SELECT pg_advisory_xact_lock(3, 4)"), async {
        monitor.sees_blocked(&waiter, &holder).await;
        monitor.sees(&waiter.activity("wait_event"), "advisory").await;
        assert_eq!(monitor.signal("terminate", &holder).await, "t");
    });
    monitor.sees(keys, "").await;
}

async fn deadlock_in_copy(server: &Server) {
    let (monitor, older, _) = User::on_each_node(server).await;
    older.run("BEGIN; INSERT INTO t VALUES (3, 0)").await;
    let (mut copier, _) = Raw::session(server.port).await;
    copier.message(b'Q', &cstr(&format!("BEGIN; {UPDATE}; COPY t FROM STDIN"))).await;
    copier.until(b'G').await;
    let copying = "SELECT state, wait_event FROM pg_stat_activity WHERE query LIKE '%STDIN'";
    monitor.sees(copying, "active|ClientRead").await;
    copier.message(b'd', b"3\t0\n").await;
    copier.message(b'c', b"").await;
    older.run(&format!("{UPDATE}; ROLLBACK")).await;
    let (_, error) = copier.until(b'E').await.pop().expect("an error");
    assert_eq!(field(&error, b'C').as_deref(), Some("40P01"));
    assert!(field(&error, b'D').is_some_and(|cycle| cycle.lines().count() == 2));
}

async fn privileges(server: &Server) {
    const HIDDEN: &str = "NULL|NULL|<insufficient privilege>";
    let admin = User::connect(server, 1, "meridian").await;
    admin.run("CREATE ROLE ann LOGIN; CREATE ROLE bob LOGIN; GRANT ann TO bob").await;
    let (ann, bob) = join!(User::connect(server, 2, "ann"), User::connect(server, 3, "bob"));
    let details = |user: &User| user.activity("state, client_addr, query");
    bob.sees(&details(&ann), "idle|127.0.0.1|SELECT pg_backend_pid()").await;
    assert_eq!(bob.signal("cancel", &ann).await, "t");
    let is_refused = async |user: &User, other: &User| {
        user.sees(&details(other), HIDDEN).await;
        assert_eq!(user.signal("cancel", other).await, "42501");
        assert_eq!(user.signal("terminate", other).await, "42501");
    };
    is_refused(&ann, &bob).await;
    is_refused(&ann, &admin).await;
    admin.run("ALTER ROLE ann SUPERUSER").await;
    assert_eq!(bob.signal("terminate", &ann).await, "42501");
    admin.run("DROP ROLE bob; CREATE ROLE bob LOGIN").await;
    is_refused(&User::connect(server, 1, "bob").await, &bob).await;
}
