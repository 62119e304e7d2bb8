//! PostgreSQL's protocol: mutations of valid conversations. The server answers or closes the
//! connection, never panics, and keeps serving.

use meridian_tests::support::{Raw, cstr, field, frame};
use meridian_truetime::seeds;

use super::{Random, against_a_server};

const CONNECTIONS: usize = 1_000;

/// A message's kind and body.
type Message = (u8, Vec<u8>);

#[test]
#[ignore = "long: .ci/full runs it"]
fn malformed_messages_end_only_their_session() {
    seeds::run("fuzz::clients::malformed_messages_end_only_their_session", 0..1, |seed| {
        against_a_server(async |server| {
            let client = server.connect(1).await;
            let create = "CREATE TABLE t (k int, v text)";
            client.batch_execute(create).await.expect("a table");
            let (mut random, conversations, mut errors) = (Random(seed), conversations(), 0);
            for _ in 0..CONNECTIONS {
                let bytes = mutated(random.pick(&conversations).clone(), &mut random);
                let mut raw = Raw::connect(server.port).await;
                raw.send(&bytes).await;
                raw.finish().await;
                for (_, error) in raw.until(0).await.iter().filter(|(kind, _)| *kind == b'E') {
                    assert_eq!(field(error, b'C').map(|state| state.len()), Some(5), "{bytes:?}");
                    errors += 1;
                }
                assert!(!server.stderr().contains("panicked"), "the server panicked: {bytes:?}");
            }
            client.batch_execute("INSERT INTO t VALUES (0, '')").await.expect("it still writes");
            format!("{errors} errors in {CONNECTIONS} connections")
        })
    });
}

/// The bytes of a session, with a change to its start, its framing, or its messages.
fn mutated(mut messages: Vec<Message>, random: &mut Random) -> Vec<u8> {
    let mut startup = Raw::startup(&[("user", "fuzz"), ("options", "-c statement_timeout=1s")]);
    let (at, other, choice) =
        (random.below(messages.len()), random.below(messages.len()), random.below(12));
    match choice {
        0 => random.mutate(&mut startup),
        1 => messages.swap(at, other),
        2 => drop(messages.remove(at)),
        3 => messages[at].0 = *random.pick(b"BCDEFHPQSXcdfp"),
        4 => {}
        _ => random.mutate(&mut messages[at].1),
    }
    let mut bytes: Vec<u8> = messages.iter().flat_map(|(kind, body)| frame(*kind, body)).collect();
    if choice == 4 {
        random.mutate(&mut bytes);
    }
    [startup, bytes].concat()
}

fn words(numbers: &[i32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn sized(value: &[u8]) -> Vec<u8> {
    [&words(&[i32::try_from(value.len()).expect("short")]), value].concat()
}

/// A statement of the extended protocol with one parameter, in text (0) or binary (1) format.
fn extended(type_name: &str, format: u8, value: &[u8]) -> Vec<Message> {
    let sql = format!("SELECT $1::{type_name}, $1::{type_name}::text FROM generate_series(1, 3)");
    let bind = [&b"p\0s\0\0\x01\0"[..], &[format, 0, 1], &sized(value), &[0, 1, 0, format]];
    vec![
        (b'P', [&b"s\0"[..], &cstr(&sql), &[0, 1, 0, 0, 0, 0]].concat()),
        (b'D', b"Ss\0".to_vec()),
        (b'B', bind.concat()),
        (b'B', [b"q", &bind.concat()[1..]].concat()),
        (b'E', b"p\0\0\0\0\x02".to_vec()),
        (b'E', b"q\0\0\0\0\0".to_vec()),
        (b'C', b"Pp\0".to_vec()),
        (b'S', Vec::new()),
    ]
}

fn copy(options: &str, data: Vec<u8>) -> Vec<Message> {
    vec![(b'Q', cstr(&format!("COPY t FROM STDIN {options}"))), (b'd', data), (b'c', Vec::new())]
}

fn conversations() -> Vec<Vec<Message>> {
    let binary = [&b"PGCOPY\n\xff\r\n\0"[..], &[0; 8], &[0, 2], &words(&[4, 7]), &sized(b"x")];
    vec![
        vec![(b'Q', cstr("BEGIN; INSERT INTO t VALUES (1, 'a')")), (b'Q', cstr("COMMIT"))],
        copy("", b"1\ta\\tb\n2\t\\N\n\\.\n".to_vec()),
        copy("(FORMAT csv, HEADER)", b"k,v\n1,\"a\"\"b\"\r\n2,\n".to_vec()),
        copy("(FORMAT binary)", [binary.concat(), vec![0xff; 2]].concat()),
        extended("int", 1, &words(&[7])),
        extended("float8", 1, &1.5_f64.to_be_bytes()),
        extended("numeric", 1, &[0, 2, 0, 0, 0, 0, 0, 2, 0, 12, 13, 72]),
        extended("date", 1, &words(&[9_000])),
        extended("time", 1, &words(&[1, 0])),
        extended("timestamptz", 1, &words(&[170_000, 0])),
        extended("interval", 1, &words(&[1, 0, 2, 3])),
        extended("uuid", 1, &[7; 16]),
        extended("jsonb", 1, b"\x01{\"a\": [1, 2.5e3, \"\\u00e4\"]}"),
        extended("int[]", 1, &words(&[1, 1, 23, 2, 1, 4, 7, -1])),
        extended("text[]", 0, b"{{a,\"b c\"},{NULL,d}}"),
        extended("numeric", 0, b"-12.5e10"),
        extended("timestamptz", 0, b"2024-02-29 12:00:00.5+01:30"),
        extended("interval", 0, b"1 year 2 days 03:04:05"),
        extended("bytea", 0, b"\\x00ff"),
    ]
}
