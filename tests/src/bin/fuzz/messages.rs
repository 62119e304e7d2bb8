//! Random sequences of protocol messages, whose replies must be PostgreSQL's.
//!
//! Every sequence ends with Flush or Sync. After Flush the client waits for the replies without
//! sending more, as a pipelining driver does, so a reply that the server holds back is a difference.

use std::time::Duration;

use meridian_tests::support::{Answer, Raw, cstr, field, frame, kinds, real_time};
use meridian_truetime::EnvironmentExt;

use crate::chance::Chance;
use crate::servers::{Servers, ask};

/// How many sequences a seed has.
const SEQUENCES: usize = 20;

/// How long the client waits for a reply that PostgreSQL has sent.
const WAIT: Duration = Duration::from_secs(20);

/// Statements, with the number of their parameters.
const STATEMENTS: &[(&str, usize)] = &[
    ("SELECT k FROM m ORDER BY k", 0),
    ("SELECT $1::int + 1", 1),
    ("INSERT INTO m VALUES ($1)", 1),
    ("INSERT INTO m VALUES ($1) RETURNING published(k)", 1),
    ("DELETE FROM m WHERE k > 2", 0),
    ("SELECT 1 WHERE false", 0),
    ("BEGIN", 0),
    ("COMMIT", 0),
    ("ROLLBACK", 0),
    ("SAVEPOINT s", 0),
    ("ROLLBACK TO s", 0),
    ("SHOW TimeZone", 0),
    ("SET application_name = 'a'", 0),
    ("DEALLOCATE a", 0),
    ("COPY (SELECT 1) TO STDOUT", 0),
    ("", 0),
    ("SELEC 1", 0),
    ("SELECT missing FROM m", 0),
    ("SELECT 1; SELECT 2", 0),
];

/// In PostgreSQL, later statements miss the rows of a write whose portal is suspended, because only a
/// complete Execute advances the command counter. A statement in a volatile function advances it too.
const PUBLISHED: &str = "CREATE OR REPLACE FUNCTION published(k int) RETURNS int LANGUAGE plpgsql \
    AS 'BEGIN PERFORM 1; RETURN k; END'";

const NAMES: &[&str] = &["", "", "a", "b"];

/// A message, and how it is shown.
type Message = (Vec<u8>, String);

/// How the sequences of a seed ended.
pub enum Ending {
    /// All replies to this number of messages were the same.
    Same(usize),
    /// PostgreSQL 15 crashes on a few sequences that execute a portal in a failed transaction.
    PostgresCrashed,
    /// The messages and the replies that differ.
    Different(String),
}

/// What stands for a reply that did not come.
const NOTHING: &str = "nothing";

/// Plays the sequences of a seed.
pub async fn play(servers: &Servers, mut chance: Chance) -> Ending {
    let (mut postgres, _) = Raw::session(servers.postgres).await;
    let (mut meridian, _) = Raw::session(servers.meridian.port).await;
    for session in [&mut postgres, &mut meridian] {
        ask(session, "CREATE TABLE IF NOT EXISTS m (k int PRIMARY KEY)").await;
        ask(session, PUBLISHED).await;
        ask(session, "DELETE FROM m; INSERT INTO m VALUES (1), (2)").await;
    }
    let (mut log, mut count) = (Vec::new(), 0);
    // After an error in the extended protocol, the server skips everything but Sync.
    let mut skipping = false;
    for _ in 0..SEQUENCES {
        let mut sequence = sequence(&mut chance);
        let syncs = !chance.one_in(3);
        sequence.push(if syncs { plain(b'S', "Sync") } else { plain(b'H', "Flush") });
        let bytes: Vec<u8> = sequence.iter().flat_map(|message| message.0.clone()).collect();
        count += sequence.len();
        log.push(sequence.iter().map(|message| &*message.1).collect::<Vec<_>>().join(", "));
        postgres.send(&bytes).await;
        meridian.send(&bytes).await;
        let mut replies = [Vec::new(), Vec::new()];
        for (message, _) in &sequence {
            let mut pending = is_answered(message[0], skipping);
            skipping &= message[0] != b'S';
            while pending {
                let right = reply(&mut postgres).await;
                if right == NOTHING {
                    await_recovery(servers.postgres).await;
                    return Ending::PostgresCrashed;
                }
                pending = !is_last(message[0], &right);
                skipping |= right.starts_with('E') && !b"QS".contains(&message[0]);
                replies[0].push(right);
                replies[1].push(reply(&mut meridian).await);
                if replies[0] != replies[1] {
                    let ([right, found], log) = (replies.map(|r| r.join(" ")), log.join("\n"));
                    let report = format!("{log}\n-- Meridian:   {found}\n-- PostgreSQL: {right}");
                    return Ending::Different(report);
                }
            }
        }
    }
    Ending::Same(count)
}

/// Waits until PostgreSQL has restarted and accepts sessions again.
async fn await_recovery(port: u16) {
    loop {
        real_time().sleep(Duration::from_millis(500)).await;
        let mut probe = Raw::connect(port).await;
        probe.send(&Raw::startup(&[("user", "raw"), ("database", "meridian")])).await;
        if kinds(&probe.until(b'Z').await).ends_with('Z') {
            return;
        }
    }
}

fn is_answered(message: u8, skipping: bool) -> bool {
    message == b'S' || !skipping && !b"Hdc".contains(&message)
}

/// Whether a reply is the last one to a message.
fn is_last(message: u8, reply: &str) -> bool {
    let last = match message {
        b'Q' | b'S' => "Z",
        b'D' => "TnE",
        b'E' => "CIsE",
        _ => "123E",
    };
    reply.starts_with(|kind| last.contains(kind))
}

/// The next reply but for notices, which servers may word and place as they like.
async fn reply(session: &mut Raw) -> String {
    loop {
        match real_time().timeout(WAIT, session.answer()).await {
            Ok(Some((b'N', _))) => {}
            Ok(Some(answer)) => return shown(&answer),
            Ok(None) | Err(_) => return NOTHING.to_owned(),
        }
    }
}

fn shown((kind, body): &Answer) -> String {
    let detail = match kind {
        // A portal that has failed in a failed transaction is refused for either reason.
        b'E' => field(body, b'C').unwrap_or_default().replace("55000", "25P02"),
        // The number of columns, and the format of the last.
        b'T' => format!("{} {}", body[1], body[body.len() - 1]),
        _ => body.escape_ascii().to_string(),
    };
    format!("{}[{detail}]", char::from(*kind))
}

/// Some messages; most often those that run a statement, with others among them.
fn sequence(chance: &mut Chance) -> Vec<Message> {
    let mut messages = Vec::new();
    for _ in 0..=chance.below(3) {
        let (statement, portal) = (*chance.pick(NAMES), *chance.pick(NAMES));
        let (sql, parameters) = *chance.pick(STATEMENTS);
        let target = *chance.pick(&["S", "P"]);
        match chance.below(13) {
            0..5 => {
                messages.push(parse(statement, sql));
                messages.push(bind(chance, portal, statement, parameters));
                messages.push(execute(chance, portal));
            }
            5 => messages.push(parse(statement, sql)),
            6 => messages.push(bind(chance, portal, statement, parameters)),
            7 => messages.push(execute(chance, portal)),
            8 => messages.push(about(b'D', target, portal)),
            9 => messages.push(about(b'C', target, portal)),
            10 => messages.push((frame(b'Q', &cstr(sql)), format!("Query {sql:?}"))),
            // Another statement runs between a portal's Bind and its Execute.
            11 => {
                let (first, first_parameters) = *chance.pick(&STATEMENTS[..5]);
                messages.push(parse("", first));
                messages.push(bind(chance, "early", "", first_parameters));
                messages.push(parse("", sql));
                messages.push(bind(chance, portal, "", parameters));
                messages.push(execute(chance, portal));
                messages.push(execute(chance, "early"));
            }
            _ => {
                let others = [(b'S', "Sync"), (b'H', "Flush"), (b'd', "Data"), (b'c', "Done")];
                let (kind, name) = *chance.pick(&others);
                messages.push(plain(kind, name));
            }
        }
    }
    messages
}

fn plain(kind: u8, name: &str) -> Message {
    (frame(kind, &[]), name.to_owned())
}

/// Describe or Close of a statement (`S`) or a portal (`P`).
fn about(kind: u8, target: &str, name: &str) -> Message {
    let word = if kind == b'D' { "Describe" } else { "Close" };
    (frame(kind, &cstr(&format!("{target}{name}"))), format!("{word} {target} {name:?}"))
}

fn parse(name: &str, sql: &str) -> Message {
    let body = [cstr(name), cstr(sql), vec![0, 0]].concat();
    (frame(b'P', &body), format!("Parse {name:?} {sql:?}"))
}

fn bind(chance: &mut Chance, portal: &str, statement: &str, parameters: usize) -> Message {
    let value = (parameters > 0).then(|| *chance.pick(&["3", "4", "5", "1", "x"]));
    let mut body =
        [cstr(portal), cstr(statement), vec![0, 0, 0, u8::from(value.is_some())]].concat();
    body.extend(value.iter().flat_map(|value| [&[0, 0, 0, 1], value.as_bytes()].concat()));
    let binary = chance.one_in(4);
    body.extend([0, 1, 0, u8::from(binary)]);
    (frame(b'B', &body), format!("Bind {portal:?} {statement:?} {value:?} binary={binary}"))
}

fn execute(chance: &mut Chance, portal: &str) -> Message {
    let limit = *chance.pick(&[0, 0, 1, 2]);
    let body = [cstr(portal), vec![0, 0, 0, limit]].concat();
    (frame(b'E', &body), format!("Execute {portal:?} {limit}"))
}
