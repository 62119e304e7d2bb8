"""pg_dump and pg_restore, within Meridian and in both directions with PostgreSQL."""

import threading
from pathlib import Path

import pytest

from conftest import PORT, POSTGRES, only_meridian, run

SHOP = (Path(__file__).parent / "shop.sql").read_text()

DESCRIBE = """
SELECT * FROM customer ORDER BY id;
SELECT * FROM purchase ORDER BY id;
SELECT * FROM audit.note ORDER BY at;
SELECT * FROM unpaid; SELECT * FROM audit.big; SELECT * FROM buyers ORDER BY id;
SELECT conname, contype, condeferrable, condeferred FROM pg_constraint
  WHERE connamespace = 'public'::regnamespace ORDER BY 1;
SELECT indexrelid::regclass::text, indisunique, indkey, indoption, indpred IS NULL FROM pg_index
  WHERE indrelid IN ('customer'::regclass, 'purchase'::regclass) ORDER BY 1;
SELECT attname, format_type(atttypid, atttypmod), attnotnull, attidentity, attgenerated,
  col_description(attrelid, attnum) FROM pg_attribute
  WHERE attrelid = 'purchase'::regclass AND attnum > 0 ORDER BY attnum;
SELECT relacl, pg_get_userbyid(relowner), obj_description(oid)
  FROM pg_class WHERE relname = 'customer';
INSERT INTO customer ("E-mail") VALUES ('cy@example.com') RETURNING id;
INSERT INTO purchase (customer, pieces) VALUES (3, 4) RETURNING *;
CALL pay(100);
SELECT state FROM purchase WHERE id = 100;
SELECT line FROM audit.note WHERE at IS NULL ORDER BY 1;
SELECT tgname, tgenabled, tgtype, tgattr FROM pg_trigger WHERE NOT tgisinternal ORDER BY 1;
"""


@pytest.fixture
def expected(new_database):
    original = new_database(POSTGRES)
    original.psql(SHOP)
    return original.psql(DESCRIBE)


@pytest.mark.parametrize("source, target", [(PORT, PORT), (PORT, POSTGRES), (POSTGRES, PORT)])
def test_a_plain_dump_restores(new_database, expected, source, target):
    original, copy = new_database(source), new_database(target)
    original.psql(SHOP)
    copy.psql(run("pg_dump", original.url))
    assert copy.psql(DESCRIBE) == expected


def test_a_custom_dump_restores_in_one_transaction(new_database, expected, tmp_path):
    original, copy = new_database(), new_database()
    original.psql(SHOP)
    run("pg_dump", "-Fc", "-f", tmp_path / "dump", original.url)
    run("pg_restore", "--single-transaction", "-d", copy.url, tmp_path / "dump")
    run("pg_restore", "--clean", "--exit-on-error", "-d", copy.url, tmp_path / "dump")
    assert copy.psql(DESCRIBE) == expected


def test_schema_data_and_one_table_are_dumped_apart(new_database, expected):
    original, copy, part = new_database(), new_database(), new_database()
    original.psql(SHOP)
    copy.psql(run("pg_dump", "--schema-only", original.url))
    assert copy.rows("SELECT count(*) FROM customer") == [(0,)]
    copy.psql(run("pg_dump", "--data-only", original.url))
    assert copy.psql(DESCRIBE) == expected
    part.psql(run("pg_dump", "-t", "customer", original.url))
    assert part.rows("SELECT count(*), to_regclass('purchase') FROM customer") == [(2, None)]


def test_a_dump_is_one_snapshot(new_database):
    original, copy = new_database(), new_database()
    original.psql("CREATE TABLE a (n int); CREATE TABLE z (n int)")
    started, stop = threading.Event(), threading.Event()

    def write():
        with original.on_another_node().connect() as connection:
            while not stop.is_set():
                connection.execute("INSERT INTO a VALUES (1); INSERT INTO z VALUES (1)")
                started.set()

    writer = threading.Thread(target=write)
    writer.start()
    try:
        assert started.wait(60)
        dump = run("pg_dump", original.url)
    finally:
        stop.set()
        writer.join()
    copy.psql(dump)
    count = "SELECT (SELECT count(*) FROM a), (SELECT count(*) FROM z)"
    [(first, last)] = copy.rows(count)
    assert 0 < first == last < original.rows(count)[0][0]


@only_meridian
def test_interleaving_and_placement_survive(new_database):
    original, copy, postgres = new_database(), new_database(), new_database(POSTGRES)
    original.psql("""
        CREATE TABLE singer (s int PRIMARY KEY) WITH (voters = 1);
        CREATE TABLE record (s int, r int, PRIMARY KEY (s, r))
          INTERLEAVE IN PARENT singer ON DELETE CASCADE;
        CREATE TABLE cut (s int, r int, c int, title text, PRIMARY KEY (s, r, c))
          INTERLEAVE IN PARENT record ON DELETE CASCADE;
        CREATE INDEX by_title ON cut (s, title) WITH (interleave_in_parent = singer);
        INSERT INTO singer VALUES (1), (2);
        INSERT INTO record VALUES (1, 1), (2, 1);
        INSERT INTO cut VALUES (1, 1, 1, 'a'), (2, 1, 1, 'b');
    """)
    copy.psql(run("pg_dump", original.url))
    postgres.psql(run("pg_dump", "--no-security-labels", original.url))
    labels = "SELECT objname, label FROM pg_seclabels ORDER BY 1"
    assert len(original.rows(labels)) == 3
    assert copy.rows(labels) == original.rows(labels)
    for restored in copy, postgres:
        left = "DELETE FROM singer WHERE s = 1; SELECT title FROM cut WHERE s > 0"
        assert restored.psql(left) == "b\n"
