//! The anomalies that each isolation level prevents or permits, as scripts of two or three sessions on a
//! table of two rows, after Kleppmann's *Hermitage* (<https://github.com/ept/hermitage>).
//!
//! The scripts show each statement's result, and whether it waits. They run on the real binary, each
//! session at a node of its own. Those of the weaker levels also pass on PostgreSQL (`.ci/oracle`).
//! `MERIDIAN_UPDATE=1` records the results; read them before you commit them.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::channel::oneshot;
use meridian_tests::support::{Answer, Raw, Server, field, real_time};
use meridian_truetime::EnvironmentExt;
use tokio_postgres::Client;

/// One of a script's sessions.
struct Session {
    pid: i32,
    /// None while a statement is under way.
    idle: Option<Raw>,
    answer: Option<oneshot::Receiver<(Raw, String)>>,
    /// In a transaction that may hold locks.
    holds: bool,
}

struct Stage<'s> {
    server: &'s Server,
    /// Looks at who waits.
    observer: &'s Client,
    sessions: BTreeMap<String, Session>,
    level: &'s str,
}

/// The columns of a row, as text.
fn columns(mut row: &[u8]) -> Vec<String> {
    let mut take = |count: usize| {
        let (taken, rest) = row.split_at(count);
        row = rest;
        taken.to_vec()
    };
    let number = |bytes: Vec<u8>| bytes.iter().fold(0_i64, |n, byte| n << 8 | i64::from(*byte));
    let count = number(take(2));
    let column = |_| match usize::try_from(number(take(4))) {
        Ok(0xffff_ffff) | Err(_) => "null".to_owned(),
        Ok(length) => String::from_utf8(take(length)).expect("UTF-8"),
    };
    (0..count).map(column).collect()
}

/// What a statement has come to.
fn shown(answers: &[Answer]) -> String {
    let text = |body: &[u8]| String::from_utf8_lossy(body).trim_end_matches('\0').to_owned();
    let (mut rows, mut tag) = (Vec::new(), String::new());
    for (kind, body) in answers {
        match kind {
            b'D' => rows.push(columns(body).join(" ")),
            b'C' => tag = text(body),
            b'E' => {
                let part = |name| field(body, name).expect("part of an error");
                return format!("{} {}", part(b'C'), part(b'M'));
            }
            _ => {}
        }
    }
    if rows.is_empty() { tag } else { format!("{tag}: {}", rows.join(", ")) }
}

impl Stage<'_> {
    /// Begins a statement.
    async fn begin(&mut self, name: &str, sql: &str) {
        if !self.sessions.contains_key(name) {
            let node = u16::try_from(self.sessions.len()).expect("few") + 1;
            let (mut raw, _) = Raw::session(self.server.port_of(node)).await;
            // The node has to know the new table: it would say that the schema has changed.
            raw.message(b'Q', b"SELECT count(*) FROM test\0").await;
            raw.until(b'Z').await;
            let set = format!(
                "SET default_transaction_isolation = '{}'; SELECT pg_backend_pid()\0",
                self.level
            );
            raw.message(b'Q', set.as_bytes()).await;
            let pid = shown(&raw.until(b'Z').await)
                .trim_start_matches("SELECT 1: ")
                .parse()
                .expect("a pid");
            let session = Session { pid, idle: Some(raw), answer: None, holds: false };
            self.sessions.insert(name.to_owned(), session);
        }
        let session = self.sessions.get_mut(name).expect("it was opened");
        let mut raw = session.idle.take().unwrap_or_else(|| panic!("{name} waits: {sql}"));
        session.holds = true;
        let (done, answer) = oneshot::channel();
        session.answer = Some(answer);
        let message = [sql.as_bytes(), b"\0"].concat();
        real_time().spawn(async move {
            raw.message(b'Q', &message).await;
            let answers = raw.until(b'Z').await;
            let _ = done.send((raw, shown(&answers)));
        });
    }

    /// What a session's statement has come to; `None` if it has to wait for a transaction that goes on.
    async fn outcome(&mut self, name: &str) -> Option<String> {
        loop {
            let session = self.sessions.get_mut(name).expect("it is open");
            let answer = session.answer.as_mut().expect("a statement is under way");
            if let Some((raw, shown)) = answer.try_recv().expect("it is answered") {
                session.idle = Some(raw);
                session.answer = None;
                return Some(shown);
            }
            let sql = format!("SELECT pg_blocking_pids({})", session.pid);
            let blockers: Vec<i32> = self.observer.query_one(&sql, &[]).await.expect("pids").get(0);
            // A blocker that waits itself may be part of a deadlock, which is about to end.
            // By default a younger one loses its locks once it has been idle for a while.
            let is_idle = |pid: &i32| {
                self.sessions.iter().any(|(other, it)| {
                    let keeps_locks = self.level != "serializable" || other.as_str() < name;
                    it.pid == *pid && it.holds && it.idle.is_some() && keeps_locks
                })
            };
            if !blockers.is_empty() && blockers.iter().all(is_idle) {
                return None;
            }
            real_time().sleep(Duration::from_millis(5)).await;
        }
    }

    /// Runs a statement; what comes of it and of those who have waited.
    async fn play(&mut self, name: &str, sql: &str) -> String {
        self.begin(name, sql).await;
        let mut output = match self.outcome(name).await {
            Some(shown) => {
                let failed = shown.as_bytes().first().is_some_and(u8::is_ascii_digit);
                let over = failed || ["COMMIT", "ROLLBACK"].contains(&sql);
                self.sessions.get_mut(name).expect("it is open").holds = !over;
                format!("    {shown}\n")
            }
            None => "    waits\n".to_owned(),
        };
        let others = self
            .sessions
            .iter()
            .filter(|(other, session)| *other != name && session.answer.is_some());
        for other in others.map(|(other, _)| other.clone()).collect::<Vec<_>>() {
            if let Some(shown) = self.outcome(&other).await {
                let _ = writeln!(output, "    {other}: {shown}");
            }
        }
        output
    }
}

/// Runs a script; the same with what has come of it.
async fn run(server: &Server, observer: &Client, script: &str, level: &str) -> String {
    let table = "DROP TABLE IF EXISTS test; CREATE TABLE test (id int PRIMARY KEY, value int);
                 INSERT INTO test VALUES (1, 10), (2, 20)";
    observer.batch_execute(table).await.expect("a table");
    let mut stage = Stage { server, observer, sessions: BTreeMap::new(), level };
    let mut written = String::new();
    for line in script.lines().filter(|line| !line.starts_with(' ')) {
        written += line;
        written.push('\n');
        if let Some((name, sql)) = line.split_once(": ").filter(|_| !line.starts_with('#')) {
            written += &stage.play(name, sql).await;
            if sql == "COMMIT" {
                // Under `calvin` a transaction that begins on a node which lags would read what was before, and end with
                // 40001: as right, but another story than the script's.
                for node in 1..=3 {
                    let reader = server.connect(node).await;
                    reader.batch_execute("SELECT count(*) FROM test").await.expect("a strong read");
                }
            }
        }
    }
    written
}

/// Plays the scripts of a folder.
async fn scripts(server: &Server, folder: &str, level: &str) {
    let update = std::env::var_os("MERIDIAN_UPDATE").is_some();
    play_all(server, &paths(folder), level, update).await;
}

fn paths(folder: &str) -> Vec<PathBuf> {
    let mut scripts: Vec<_> = std::fs::read_dir(Path::new("tests/it/hermitage").join(folder))
        .expect("the folder is there")
        .map(|script| script.expect("can be read").path())
        .collect();
    scripts.sort();
    scripts
}

async fn play_all(server: &Server, scripts: &[PathBuf], level: &str, update: bool) {
    let observer = server.connect(1).await;
    let mut wrong = Vec::new();
    for path in scripts {
        let script = std::fs::read_to_string(path).expect("readable");
        let written = run(server, &observer, &script, level).await;
        if update {
            std::fs::write(path, written).expect("writable");
        } else if written != script {
            wrong.push(format!("--- {}\n{written}", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert!(scripts.len() >= 14, "all of the list");
}

async fn start(protocol: &str) -> Server {
    Server::start(&["--topology", "local", "--epsilon", "0ms", "--protocol", protocol]).await
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn weaker_levels_have_the_anomalies_of_postgresql() {
    let server = Server::local_with(&["--isolation", "postgres"]).await;
    scripts(&server, "read_committed", "read committed").await;
    scripts(&server, "repeatable_read", "repeatable read").await;
}

#[tokio::test]
async fn anomalies_are_prevented_by_locks() {
    scripts(&start("commit_wait").await, "locks", "serializable").await;
}

#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn anomalies_are_prevented_under_wound_wait() {
    scripts(&Server::local_with(&["--lock-policy", "wound_wait"]).await, "locks", "serializable")
        .await;
}

/// Nobody waits there: who comes second in the order has to begin anew.
#[tokio::test]
#[ignore = "long: .ci/full runs it"]
async fn anomalies_are_prevented_by_order() {
    scripts(&start("calvin").await, "order", "serializable").await;
}

#[tokio::test]
#[ignore = "slow; .ci/full presets runs it"]
async fn each_preset_with_locks_has_the_same_anomalies() {
    for protocol in ["parallel_commit", "hlc", "oracle"] {
        play_all(&start(protocol).await, &paths("locks"), "serializable", false).await;
        let server = Server::local_with(&["--protocol", protocol, "--isolation", "postgres"]).await;
        for level in ["read committed", "repeatable read"] {
            play_all(&server, &paths(&level.replace(' ', "_")), level, false).await;
        }
    }
}

/// As under Calvin, no statement waits and the later COMMIT fails. In the listed scripts it succeeds,
/// as at PostgreSQL's REPEATABLE READ.
#[tokio::test]
#[ignore = "slow; .ci/full presets runs it"]
async fn the_optimistic_preset_permits_only_write_skew_and_only_below_serializable() {
    let writes_nothing = ["g_single", "g_single_predicate", "pmp_read"];
    let or_write_skew = [&writes_nothing[..], &["g1c", "g2", "g2_item", "g2_two_edges"]].concat();
    let server = Server::local_with(&["--protocol", "optimistic", "--isolation", "postgres"]).await;
    for (level, listed) in [
        ("serializable", &writes_nothing[..]),
        ("repeatable read", &or_write_skew),
        ("read committed", &or_write_skew),
    ] {
        let is_listed =
            |path: &PathBuf| listed.iter().any(|it| path.ends_with(format!("{it}.txt")));
        let mut scripts = paths("order");
        scripts.retain(|path| !is_listed(path));
        scripts.extend(paths("repeatable_read").into_iter().filter(is_listed));
        play_all(&server, &scripts, level, false).await;
    }
}
