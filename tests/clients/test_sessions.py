"""What sessions on different nodes share, and what they do not."""

import time

import psycopg
import pytest
from psycopg import errors


def value(connection, query):
    return connection.execute(query).fetchone()[0]


def eventually(condition):
    for _ in range(1200):
        if condition():
            return
        time.sleep(0.05)
    pytest.fail("the condition never held")


@pytest.fixture
def pair(database):
    with database.connect() as one, database.on_another_node().connect() as other:
        yield one, other


def test_databases_are_separate(new_database):
    first, second = new_database(), new_database()
    first.psql("CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)")
    second.psql("CREATE TABLE t (k text)")
    assert first.on_another_node().psql("UPDATE t SET k = 2 WHERE k = 1 RETURNING k") == "2\n"
    assert second.on_another_node().rows("SELECT * FROM t") == []


def test_advisory_locks_exclude_other_nodes(pair):
    one, other = pair
    one.execute("SELECT pg_advisory_lock(1), pg_advisory_lock_shared(2)")
    assert not value(other, "SELECT pg_try_advisory_lock(1)")
    assert value(other, "SELECT pg_try_advisory_lock_shared(2)")
    with one.transaction():
        one.execute("SELECT pg_advisory_xact_lock(3)")
        assert not value(other, "SELECT pg_try_advisory_lock(3)")
    assert value(other, "SELECT pg_try_advisory_lock(3)")
    other.execute("SET lock_timeout = 50")
    with pytest.raises(errors.LockNotAvailable):
        other.execute("SELECT pg_advisory_lock(1)")
    other.execute("RESET lock_timeout")
    one.close()
    other.execute("SELECT pg_advisory_lock(1)")


def test_temporary_tables_end_with_their_session(pair):
    one, other = pair
    one.execute("CREATE TEMP TABLE scratch AS SELECT 1 AS k")
    with pytest.raises(errors.UndefinedTable):
        other.execute("SELECT * FROM scratch")
    other.execute("CREATE TEMP TABLE scratch AS SELECT 2 AS k")
    assert [value(own, "SELECT k FROM scratch") for own in pair] == [1, 2]
    one.close()
    eventually(lambda: value(other, "SELECT count(*) FROM pg_class WHERE relname = 'scratch'") == 1)


def test_another_node_follows_changes_of_types_and_functions(pair):
    one, other = pair
    one.execute("CREATE TYPE size AS ENUM ('s', 'l')")
    other.execute("CREATE TABLE shirt (size size)")
    one.execute("CREATE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 1'")
    assert value(other, "SELECT answer()") == 1
    one.execute("ALTER TYPE size ADD VALUE 'm' BEFORE 'l'")
    other.execute("INSERT INTO shirt VALUES ('l'), (%s)", ["m"])
    assert value(one, "SELECT min(size) FROM shirt") == "m"
    one.execute("CREATE OR REPLACE FUNCTION answer() RETURNS int LANGUAGE sql AS 'SELECT 2'")
    assert value(other, "SELECT answer()") == 2


def test_cursors_take_parameters_and_columns_have_an_origin(database):
    with psycopg.connect(database.url) as connection:
        connection.execute("CREATE TABLE t (k int PRIMARY KEY, n int)")
        with connection.pipeline():
            for k in range(5):
                connection.execute("INSERT INTO t VALUES (%s, %s)", [k, k * k])
        with connection.cursor("squares") as cursor:
            cursor.execute("SELECT n FROM t WHERE k > %s ORDER BY k", [2])
            assert cursor.fetchall() == [(9,), (16,)]
        result = connection.execute("SELECT n, n + 1 FROM t").pgresult
        table = value(connection, "SELECT 't'::regclass::oid")
        assert [(result.ftable(i), result.ftablecol(i)) for i in (0, 1)] == [(table, 2), (0, 0)]
