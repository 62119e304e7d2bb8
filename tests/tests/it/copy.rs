//! COPY through a driver, which speaks the extended protocol, and through psql, which doesn't.

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use meridian_tests::support::{Server, psql};
use tokio_postgres::Client;

async fn copy_in<P: AsRef<[u8]>>(client: &Client, sql: &str, pieces: &[P]) -> Result<u64, String> {
    let sink = client.copy_in(sql).await.expect("it begins");
    let mut sink = std::pin::pin!(sink);
    for piece in pieces {
        if sink.send(Bytes::copy_from_slice(piece.as_ref())).await.is_err() {
            break;
        }
    }
    sink.finish().await.map_err(|error| {
        let error = error.as_db_error().expect("the server's error");
        let place = error.where_().unwrap_or_default();
        format!("{}: {} ({place})", error.code().code(), error.message())
    })
}

async fn copy_bytes(client: &Client, sql: &str) -> Vec<u8> {
    let stream = client.copy_out(sql).await.expect("it begins");
    let pieces: Vec<Bytes> = stream.try_collect().await.expect("all rows");
    pieces.concat()
}

async fn copy_out(client: &Client, sql: &str) -> String {
    String::from_utf8(copy_bytes(client, sql).await).expect("UTF-8")
}

#[tokio::test(flavor = "multi_thread")]
async fn two_sessions_load_one_table_at_once() {
    let server = Server::local().await;
    let clients = [server.connect(1).await, server.connect(2).await];
    clients[0].batch_execute("CREATE TABLE loaded (k int PRIMARY KEY)").await.expect("it runs");
    // Each has locked a row before the other wants the whole table.
    for (client, key) in clients.iter().zip([-1, -2]) {
        client
            .batch_execute(&format!("BEGIN; INSERT INTO loaded VALUES ({key})"))
            .await
            .expect("it runs");
    }
    let load = async |number: usize| {
        let rows: String = (0..11_500).map(|row| format!("{}\n", row * 2 + number)).collect();
        assert_eq!(copy_in(&clients[number], "COPY loaded FROM STDIN", &[rows]).await, Ok(11_500));
    };
    futures::join!(load(0), load(1));
    for client in &clients {
        client.batch_execute("COMMIT").await.expect("it commits");
    }
    assert_eq!(
        copy_out(&clients[0], "COPY (SELECT count(*) FROM loaded) TO STDOUT").await,
        "23002\n"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_are_copied_in_and_out() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let run = async |sql: &str| client.batch_execute(sql).await.expect("it runs");
    run("DROP TABLE IF EXISTS copied").await;
    run("CREATE TABLE copied (a int PRIMARY KEY, b text, c numeric(8,2) DEFAULT 1)").await;

    // Another node hasn't heard of the table.
    let other = server.connect(3).await;
    assert_eq!(copy_in(&other, "COPY copied FROM STDIN", &["0\t\t0\n"]).await, Ok(1));
    run("TRUNCATE copied").await;

    // More than one group, cut anywhere.
    let rows: String = (0..2_500).map(|n| format!("{n}\trow {n}\t{n}.5\n")).collect();
    let (one, two) = rows.split_at(7_777);
    assert_eq!(copy_in(&client, "COPY copied FROM STDIN", &[one, two]).await, Ok(2_500));
    let csv = "a,b\n-1,\"x, \"\"y\"\"\"\n-2,\n-3,\"\"\n";
    let sql = "COPY copied (a, b) FROM STDIN WITH (FORMAT csv, HEADER)";
    assert_eq!(copy_in(&client, sql, &[csv]).await, Ok(3));
    let sql = "COPY (SELECT * FROM copied WHERE a < 2 ORDER BY a) TO STDOUT";
    let text = "-3\t\t1.00\n-2\t\\N\t1.00\n-1\tx, \"y\"\t1.00\n0\trow 0\t0.50\n1\trow 1\t1.50\n";
    assert_eq!(copy_out(&client, sql).await, text);
    let sql = "COPY (SELECT a, b FROM copied WHERE a < 0 ORDER BY a) TO STDOUT CSV HEADER";
    assert_eq!(copy_out(&client, sql).await, "a,b\n-3,\"\"\n-2,\n-1,\"x, \"\"y\"\"\"\n");
    assert_eq!(copy_out(&client, "COPY (SELECT NULL, 1) TO STDOUT").await, "\\N\t1\n");
    assert_eq!(copy_out(&client, "COPY copied (b) TO STDOUT").await.lines().count(), 2_503);

    // What fails has copied nothing, and the session goes on.
    for (data, message) in [
        (
            "9001\tx\t1\n9002\tx\tnone\n",
            "22P02: invalid input syntax for type numeric: \"none\" \
             (COPY copied, line 2, column c: \"none\")",
        ),
        ("9001\tx\n", "22P04: missing data for column \"c\" (COPY copied, line 1: \"9001\tx\")"),
    ] {
        let failed = copy_in(&client, "COPY copied FROM STDIN", &[data]).await;
        assert_eq!(failed, Err(message.to_owned()));
    }
    let failed = copy_in(&client, "COPY copied FROM STDIN", &["9001\tx\t1\n1\tx\t1\n"]).await;
    assert!(failed.clone().is_err_and(|error| error.starts_with("23505")), "{failed:?}");
    let row = client.query_one("SELECT count(*) FROM copied WHERE a > 9000", &[]).await;
    assert_eq!(row.expect("a row").get::<_, i64>(0), 0);

    // In a transaction, with psql.
    let script = "BEGIN;\nCOPY copied FROM STDIN;\n9001\tx\t1\n\\.\nROLLBACK;\n\
                  COPY copied (a) FROM STDIN;\n9002\n\\.\nCOPY (SELECT a FROM copied WHERE a > 9000) TO STDOUT;\n";
    if let Some(psql) = psql(server.port, script) {
        assert_eq!((psql.code, psql.out.trim()), (Some(0), "9002"), "{psql:?}");
    }
    run("DROP TABLE copied").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_binary_format_goes_both_ways() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let run = async |sql: &str| client.batch_execute(sql).await.expect("it runs");
    run("DROP TABLE IF EXISTS bits").await;
    run("CREATE TABLE bits (a int PRIMARY KEY, b text, c numeric(8,2), d timestamptz, e bytea)")
        .await;
    run("INSERT INTO bits VALUES (1, 'é', 1.5, '2020-02-03 04:05:06Z', '\\x00ff'), (2, NULL, NULL, NULL, NULL)")
        .await;
    let all = copy_bytes(&client, "COPY bits TO STDOUT (FORMAT binary)").await;
    assert!(all.starts_with(b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x05"), "{all:?}");
    assert!(all.ends_with(&[0xff, 0xff]));
    let text = copy_out(&client, "COPY (SELECT * FROM bits ORDER BY a) TO STDOUT").await;
    run("DELETE FROM bits").await;
    let pieces: Vec<&[u8]> = all.chunks(7).collect();
    assert_eq!(copy_in(&client, "COPY bits FROM STDIN BINARY", &pieces).await, Ok(2));
    assert_eq!(copy_out(&client, "COPY (SELECT * FROM bits ORDER BY a) TO STDOUT").await, text);
    let empty = copy_bytes(&client, "COPY (SELECT 1 WHERE false) TO STDOUT (FORMAT binary)").await;
    assert_eq!(empty, b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\xff\xff");
    for (bytes, message) in [
        (b"hello".as_slice(), "22P04: COPY file signature not recognized ()"),
        (
            b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x01",
            "22P04: row field count is 1, expected 5 (COPY bits, line 1)",
        ),
        (
            b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0\0\x05\0\0\0\x04\0\0\0\x01",
            "22P04: unexpected EOF in COPY data (COPY bits, line 1, column b)",
        ),
    ] {
        let failed = copy_in(&client, "COPY bits FROM STDIN (FORMAT binary)", &[bytes]).await;
        assert_eq!(failed, Err(message.to_owned()));
    }
    run("DROP TABLE bits").await;
}

/// The messages are PostgreSQL's.
#[tokio::test(flavor = "multi_thread")]
async fn errors_say_which_line_is_the_first_that_is_wrong() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let run = async |sql: &str| client.batch_execute(sql).await.expect("it runs");
    run("DROP TABLE IF EXISTS wrong").await;
    run("CREATE TABLE wrong (a int PRIMARY KEY, b int NOT NULL CHECK (b > 0))").await;
    run("INSERT INTO wrong VALUES (1, 1)").await;
    let null =
        "23502: null value in column \"b\" of relation \"wrong\" violates not-null constraint";
    let check = "23514: new row for relation \"wrong\" violates check constraint \"wrong_b_check\"";
    let key = "23505: duplicate key value violates unique constraint \"wrong_pkey\"";
    let long = format!("2\t{}", "x".repeat(200));
    for (with, data, message) in [
        ("", "2\t2\n3\t\\N\nx\t1\n", format!("{null} (COPY wrong, line 2: \"3\t\\N\")")),
        ("", "2\t2\n3\t0\n", format!("{check} (COPY wrong, line 2: \"3\t0\")")),
        ("", "2\t2\n3\t3\n1\t1\n", format!("{key} (COPY wrong, line 3)")),
        ("", "2\t2\n2\t3\n", format!("{key} (COPY wrong, line 2)")),
        (
            "",
            "2\t2\nx\t1\n3\n",
            "22P02: invalid input syntax for type integer: \"x\" (COPY wrong, line 2, column a: \"x\")"
                .to_owned(),
        ),
        (
            "",
            long.as_str(),
            format!(
                "22P02: invalid input syntax for type integer: \"{}\" (COPY wrong, line 1, column b: \"{}...\")",
                "x".repeat(200),
                "x".repeat(100)
            ),
        ),
        (
            "",
            "2\t2\t2\n",
            "22P04: extra data after last expected column (COPY wrong, line 1: \"2\t2\t2\")".to_owned(),
        ),
        (
            "CSV",
            "2,\"2",
            "22P04: unterminated CSV quoted field (COPY wrong, line 1: \"2,\"2\")".to_owned(),
        ),
        (
            "(HEADER match)",
            "a\tc\n",
            "22P04: column name mismatch in header line field 2: got \"c\", expected \"b\" \
             (COPY wrong, line 1: \"a\tc\")"
                .to_owned(),
        ),
    ] {
        let sql = format!("COPY wrong FROM STDIN {with}");
        assert_eq!(copy_in(&client, &sql, &[data]).await, Err(message), "{with} {data}");
    }
    let sql = "COPY wrong FROM STDIN WHERE a > 2 AND b IS NOT NULL";
    assert_eq!(copy_in(&client, sql, &["2\t2\n3\t3\n4\t\\N\n5\t5\n"]).await, Ok(2));
    assert_eq!(
        copy_out(&client, "COPY (SELECT a FROM wrong ORDER BY a) TO STDOUT").await,
        "1\n3\n5\n"
    );
    run("DROP TABLE wrong").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_may_commit_as_it_goes() {
    let server = Server::local().await;
    if server.is_postgres() {
        return;
    }
    let client = server.connect(1).await;
    let run = async |sql: &str| client.batch_execute(sql).await.expect("it runs");
    run("DROP TABLE IF EXISTS batches").await;
    run("CREATE TABLE batches (a int PRIMARY KEY, b text)").await;
    let rows: String = (0..250).map(|n| format!("{n}\trow\n")).collect();
    let sql = "COPY batches FROM STDIN WITH (batch_size 100)";
    let failed = copy_in(&client, sql, &[format!("{rows}x\ty\n")]).await;
    assert!(failed.is_err_and(|error| error.ends_with("line 251, column a: \"x\")")));
    assert_eq!(copy_out(&client, "COPY (SELECT count(*) FROM batches) TO STDOUT").await, "200\n");
    run("DELETE FROM batches").await;
    run("SET meridian.max_transaction_size = '20kB'").await;
    let failed = copy_in(&client, "COPY batches FROM STDIN", &[&rows]).await;
    assert_eq!(failed, Ok(250));
    run("DELETE FROM batches").await;
    let long: String = (0..250).map(|n| format!("{n}\t{}\n", "x".repeat(100))).collect();
    let failed = copy_in(&client, "COPY batches FROM STDIN", &[&long]).await;
    assert!(failed.is_err_and(|error| error.starts_with("54000: the transaction writes more")));
    assert_eq!(copy_in(&client, sql.replace("100", "50").as_str(), &[&long]).await, Ok(250));
    run("BEGIN").await;
    let failed = client.batch_execute(sql).await.expect_err("not in a block");
    assert_eq!(failed.code().map(tokio_postgres::error::SqlState::code), Some("25001"));
    run("ROLLBACK").await;
    run("DROP TABLE batches").await;
}

/// Several tablets, many pieces.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn a_large_transaction_is_one_transaction() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let run = async |sql: &str| client.batch_execute(sql).await.expect("it runs");
    run("DROP TABLE IF EXISTS large").await;
    run("CREATE TABLE large (a int PRIMARY KEY, b text)").await;
    let rows: String = (0..20_000).map(|n| format!("{n}\t{n:0100}\n")).collect();
    run("BEGIN; DELETE FROM large").await;
    assert_eq!(copy_in(&client, "COPY large FROM STDIN", &[&rows]).await, Ok(20_000));
    let other = server.connect(2).await;
    let count = "SELECT count(*), sum(a) FROM large";
    assert_eq!(other.query_one(count, &[]).await.expect("a row").get::<_, i64>(0), 0);
    run("COMMIT").await;
    let row = other.query_one(count, &[]).await.expect("a row");
    assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1)), (20_000, 199_990_000));
    run("BEGIN; UPDATE large SET b = b || 'x'; DELETE FROM large WHERE a >= 10000; ROLLBACK").await;
    run("UPDATE large SET b = 'x' || b").await;
    let row = other.query_one("SELECT count(*) FROM large WHERE b LIKE 'x%'", &[]).await;
    assert_eq!(row.expect("a row").get::<_, i64>(0), 20_000);
    run("DROP TABLE large").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_several_groups_fires_triggers_as_one_statement() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let schema = "DROP TABLE IF EXISTS fired, firings; CREATE TABLE fired (a int PRIMARY KEY);
        CREATE TABLE firings (what text, seen bigint);
        CREATE OR REPLACE FUNCTION firing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN
            INSERT INTO firings SELECT TG_NAME, count(*) FROM fired; RETURN NULL; END';
        CREATE TRIGGER a BEFORE INSERT ON fired EXECUTE FUNCTION firing();
        CREATE TRIGGER b BEFORE INSERT ON fired FOR EACH ROW WHEN (NEW.a = 1500) EXECUTE FUNCTION firing();
        CREATE TRIGGER c AFTER INSERT ON fired FOR EACH ROW WHEN (NEW.a = 7) EXECUTE FUNCTION firing();
        CREATE TRIGGER d AFTER INSERT ON fired EXECUTE FUNCTION firing()";
    client.batch_execute(schema).await.expect("it runs");
    let firings = "COPY (SELECT * FROM firings ORDER BY 1) TO STDOUT CSV";

    assert_eq!(copy_in(&client, "COPY fired FROM STDIN", &[""]).await, Ok(0));
    assert_eq!(copy_out(&client, firings).await, "a,0\nd,0\n");
    client.batch_execute("DELETE FROM firings").await.expect("it runs");

    // The last group is empty.
    let rows: String = (0..2_000).map(|n| format!("{n}\n")).collect();
    assert_eq!(copy_in(&client, "COPY fired FROM STDIN", &[rows]).await, Ok(1_999));
    assert_eq!(copy_out(&client, firings).await, "a,0\nb,1500\nc,1999\nd,1999\n");

    // A malformed row does not hide the error of an earlier one.
    let failed = copy_in(&client, "COPY fired FROM STDIN", &["\\N\nx\n"]).await;
    assert!(failed.clone().is_err_and(|error| error.starts_with("23502")), "{failed:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_before_a_malformed_one_take_one_sequence_value_each() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let schema = "DROP TABLE IF EXISTS numbered;
        CREATE TABLE numbered (id int GENERATED ALWAYS AS IDENTITY (MAXVALUE 3), a int)";
    client.batch_execute(schema).await.expect("it runs");
    let failed = copy_in(&client, "COPY numbered (a) FROM STDIN", &["1\n2\nx\n"]).await;
    assert!(failed.clone().is_err_and(|error| error.starts_with("22P02")), "{failed:?}");
    assert_eq!(copy_in(&client, "COPY numbered (a) FROM STDIN", &["3\n"]).await, Ok(1));
    assert_eq!(copy_out(&client, "COPY numbered TO STDOUT CSV").await, "3,3\n");
    client.batch_execute("DROP TABLE numbered").await.expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rows_of_a_large_batch_take_one_sequence_value_each() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let schema = "DROP TABLE IF EXISTS batched; CREATE TABLE batched (id serial, a int)";
    client.batch_execute(schema).await.expect("it runs");
    let with = if server.is_postgres() { "" } else { "(batch_size 10000)" };
    let rows = format!("{}x\n", "1\n".repeat(2499));
    let failed = copy_in(&client, &format!("COPY batched (a) FROM STDIN {with}"), &[rows]).await;
    assert!(failed.clone().is_err_and(|error| error.contains("line 2500")), "{failed:?}");
    let next = copy_out(&client, "COPY (SELECT nextval('batched_id_seq')) TO STDOUT").await;
    assert_eq!(next, "2500\n");
    client.batch_execute("DROP TABLE batched").await.expect("it runs");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_search_for_a_wrong_row_blames_no_valid_row() {
    let server = Server::local().await;
    let client = server.connect(1).await;
    let schema = "DROP TABLE IF EXISTS linked, limited;
        CREATE TABLE linked (a int PRIMARY KEY CHECK (a > 0), b int REFERENCES linked);
        CREATE TABLE limited (id int GENERATED ALWAYS AS IDENTITY (MAXVALUE 3), a int CHECK (a > 0))";
    client.batch_execute(schema).await.expect("it runs");
    // Each valid row refers to the next and the last to the first, so no proper part can be inserted.
    for (wrong, code) in [("x,1", "22P02"), ("3", "22P04"), ("0,1", "23514"), ("1,1", "23505")] {
        for line in 2..=10 {
            let mut rows: Vec<_> = (1..=9).map(|a| format!("{a},{}\n", a % 9 + 1)).collect();
            rows.insert(line - 1, format!("{wrong}\n"));
            let copied = copy_in(&client, "COPY linked FROM STDIN CSV", &[rows.concat()]).await;
            let error = copied.expect_err(wrong);
            let named = error.split_once("line ").map(|(_, rest)| rest.split([':', ',', ')']));
            assert!(error.starts_with(code), "{wrong}: {error}");
            assert_eq!(named.and_then(|mut it| it.next()), Some(&*line.to_string()), "{error}");
        }
    }
    for (rows, code) in [("1\n2\n3\n4\n", "2200H"), ("1\n2\n0\n", "23514")] {
        client.batch_execute("ALTER TABLE limited ALTER id RESTART").await.expect("it runs");
        let error = copy_in(&client, "COPY limited (a) FROM STDIN", &[rows]).await.expect_err(code);
        assert!(error.starts_with(code) && !error.contains("line 1"), "{error}");
    }
    client.batch_execute("DROP TABLE linked, limited").await.expect("it runs");
}
