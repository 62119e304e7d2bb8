//! The tutorial and the README's example work from top to bottom, in the sessions that they name.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_lab::{Client, ClientError, Reply};
use meridian_server_harness::clients::SessionClient;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, EnvironmentExt, World};
use tokio::sync::oneshot;

const README: &str = include_str!("../../../README.md");
const TUTORIAL: &str = include_str!("../../../docs/tutorial.md");

/// The words that name a session in the text, and that session with its node.
const SESSIONS: [(&str, (&str, u64)); 4] = [
    ("us-east", ("first", 1)),
    ("first session", ("first", 1)),
    ("second session", ("second", 1)),
    ("eu-west", ("eu-west", 3)),
];

/// A statement that has no answer after this time is waiting for a lock.
const PATIENCE: Duration = Duration::from_secs(15);

/// What becomes of a statement, by the comment behind it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Answered,
    Waits,
    Refused(&'static str),
}

impl Fate {
    fn of(comment: &'static str) -> Self {
        let word = comment.split([' ', ';', ':']).next().unwrap_or_default();
        let is_code = word.len() == 5
            && word.contains(|c: char| c.is_ascii_digit())
            && word.chars().all(|c| c.is_ascii_digit() || c.is_ascii_uppercase());
        match comment {
            "waits" => Self::Waits,
            _ if is_code => Self::Refused(word),
            _ => Self::Answered,
        }
    }
}

type Statement = ((&'static str, u64), String, Fate);

/// The statements of a section, each with the session that the text has named last.
fn statements(section: &'static str) -> Vec<Statement> {
    let (mut all, mut sql, mut at) = (Vec::new(), String::new(), SESSIONS[0].1);
    for line in section.lines() {
        let Some(code) = line.strip_prefix("    ") else {
            let named = SESSIONS.iter().filter_map(|(name, at)| Some((line.rfind(name)?, *at)));
            at = named.max().map_or(at, |(_, named)| named);
            continue;
        };
        if code.starts_with("psql") || code.starts_with('\\') {
            continue;
        }
        let (code, comment) = code.split_once("--").unwrap_or((code, ""));
        sql.push_str(code);
        sql.push('\n');
        // The text of a procedure has semicolons, too.
        if sql.trim_end().ends_with(';') && sql.matches("$$").count() != 1 {
            all.push((at, std::mem::take(&mut sql), Fate::of(comment.trim())));
        }
    }
    all
}

#[test]
fn the_tutorial_can_be_typed_from_top_to_bottom() {
    let all: Vec<Statement> = TUTORIAL.split("\n## ").skip(1).flat_map(statements).collect();
    assert!(all.len() > 60, "only {} statements were found", all.len());
    play(all);
}

#[test]
fn the_example_in_the_readme_works() {
    let section = README.split("\n## ").find(|section| section.starts_with("Use it with psql"));
    let all = statements(section.expect("the section"));
    assert!(all.len() > 3, "{all:?}");
    play(all);
}

fn play(all: Vec<Statement>) {
    World::run_virtual(13, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
        // This node is never stopped.
        let env = cluster.env(2).expect("it runs");
        let mut open: BTreeMap<(&str, u64), SessionClient> = BTreeMap::new();
        let mut waiting = BTreeMap::new();
        for (at, sql, fate) in all {
            // People need a moment to type.
            env.sleep(Duration::from_secs(2)).await;
            if let Some(before) = waiting.remove(&at) {
                let before: oneshot::Receiver<(SessionClient, Result<Reply, ClientError>)> = before;
                let before = env.timeout(PATIENCE, before).await.expect("it goes on");
                let (client, reply) = before.expect("an answer");
                reply.expect("it has worked");
                open.insert(at, client);
            }
            let mut client = open.remove(&at).unwrap_or_else(|| session(&cluster, at.1));
            let (done, mut answer) = oneshot::channel();
            let typed = sql.clone();
            env.spawn(async move {
                let reply = client.execute(&typed).await;
                let _ = done.send((client, reply));
            });
            let Ok(answered) = env.timeout(PATIENCE, &mut answer).await else {
                assert_eq!(fate, Fate::Waits, "{at:?}: {sql}");
                waiting.insert(at, answer);
                continue;
            };
            let (client, reply) = answered.expect("an answer");
            let expected = match fate {
                Fate::Refused(code) => Some(code),
                Fate::Answered | Fate::Waits => None,
            };
            let refused = reply.as_ref().err().map(|error| error.sqlstate.as_str());
            assert_eq!(
                (refused, fate == Fate::Waits),
                (expected, false),
                "{at:?}: {sql}: {reply:?}"
            );
            open.insert(at, client);
            // psql connects again.
            open.retain(|(_, node), _| !sql.contains(&format!("stop_node({node})")));
            if sql.contains("transfer_leader") {
                let half = "SELECT leader_region FROM meridian.tablets WHERE range_start = 't (2)'";
                let led = session(&cluster, 2).execute(half).await.expect("the tablets").rows;
                assert_eq!(led, [[Some("us-west".to_owned())]]);
            }
        }
        assert!(waiting.is_empty());
    });
}
