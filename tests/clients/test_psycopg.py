"""psycopg 3, as applications use it."""

import datetime as dt
import decimal
import threading
import uuid

import psycopg
import pytest
from psycopg.rows import class_row, dict_row, namedtuple_row
from psycopg.types.json import Jsonb

from conftest import ADDRESS

UTC = dt.UTC
VALUES = {
    "smallint": -5,
    "integer": 2**31 - 1,
    "bigint": -(2**63),
    "numeric(12,4)": decimal.Decimal("-1234.5600"),
    "real": 0.5,
    "double precision": 1e300,
    "text": "naïve 🦀 'quoted' \\ \n",
    "varchar(10)": "abc",
    "boolean": True,
    "bytea": b"\x00\xff'\\",
    "date": dt.date(2024, 2, 29),
    "time": dt.time(12, 34, 56, 789),
    "timestamp": dt.datetime(1969, 7, 20, 20, 17, 40, 1),
    "timestamptz": dt.datetime(2024, 2, 29, 23, 59, 59, 999999, tzinfo=UTC),
    "interval": dt.timedelta(days=-3, seconds=7, microseconds=8),
    "uuid": uuid.UUID(int=7),
    "jsonb": Jsonb({"a": [1, 2.5, None, {"b": "ü"}]}),
}


@pytest.mark.parametrize("binary", [False, True])
@pytest.mark.parametrize("type_name", VALUES)
def test_values_come_back(connection, type_name, binary):
    value = VALUES[type_name]
    expected = value.obj if isinstance(value, Jsonb) else value
    connection.execute(f"CREATE TABLE t (k integer PRIMARY KEY, v {type_name})")
    cursor = connection.cursor(binary=binary)
    place = "%b" if binary else "%s"
    cursor.execute(f"INSERT INTO t VALUES (1, {place}), (2, NULL) RETURNING v", [value])
    assert cursor.fetchall() == [(expected,), (None,)]
    cursor.execute(f"SELECT k FROM t WHERE v = {place}", [value])
    assert cursor.fetchall() == [(1,)]
    cursor.execute("SELECT v FROM t ORDER BY k")
    assert cursor.fetchall() == [(expected,), (None,)]


def test_arrays(connection):
    connection.execute("CREATE TABLE t (k integer PRIMARY KEY, v text)")
    connection.cursor().executemany(
        "INSERT INTO t VALUES (%s, %s)", [(n, str(n)) for n in range(9)]
    )
    found = connection.execute("SELECT k FROM t WHERE k = ANY(%s) ORDER BY k", [[1, 3, 99]])
    assert found.fetchall() == [(1,), (3,)]
    assert connection.execute("SELECT array_agg(k ORDER BY k) FROM t").fetchone() == (
        list(range(9)),
    )


def test_many_rows_at_once(connection):
    connection.execute("CREATE TABLE t (k serial PRIMARY KEY, v integer NOT NULL)")
    cursor = connection.cursor()
    cursor.executemany(
        "INSERT INTO t (v) VALUES (%s) RETURNING k", [(n,) for n in range(50)], returning=True
    )
    keys = [cursor.fetchone()[0]]
    while cursor.nextset():
        keys.append(cursor.fetchone()[0])
    assert len(set(keys)) == 50
    with connection.pipeline():
        connection.execute("UPDATE t SET v = v + 1")
        count = connection.execute("SELECT count(*), sum(v) FROM t")
        removed = connection.execute("DELETE FROM t WHERE v > 40")
    assert count.fetchone() == (50, sum(range(1, 51)))
    assert removed.rowcount == 10
    with cursor.copy("COPY t (k, v) FROM STDIN") as copy:
        for n in range(1000, 1100):
            copy.write_row((n, n))
    with cursor.copy("COPY (SELECT k FROM t WHERE k >= 1000 ORDER BY k) TO STDOUT") as copy:
        assert [int(row[0]) for row in copy.rows()] == list(range(1000, 1100))


def test_rows_as_objects(connection):
    class Point:
        def __init__(self, x, y):
            self.at = (x, y)

    query = "SELECT 1 AS x, 2 AS y"
    assert connection.cursor(row_factory=dict_row).execute(query).fetchone() == {"x": 1, "y": 2}
    assert connection.cursor(row_factory=namedtuple_row).execute(query).fetchone().y == 2
    assert connection.cursor(row_factory=class_row(Point)).execute(query).fetchone().at == (1, 2)


def test_a_statement_that_is_prepared_survives_new_columns(connection):
    connection.execute("CREATE TABLE t (k integer PRIMARY KEY)")
    connection.commit()
    for number in range(12):
        connection.execute("INSERT INTO t (k) VALUES (%s)", [number])
    connection.commit()
    connection.execute("ALTER TABLE t ADD COLUMN v text DEFAULT 'new'")
    connection.execute("INSERT INTO t (k) VALUES (%s)", [99])
    assert connection.execute("SELECT count(*) FROM t WHERE v = 'new'").fetchone() == (13,)


def test_transactions_and_errors(connection):
    connection.execute("CREATE TABLE t (k integer PRIMARY KEY, v text NOT NULL CHECK (v <> ''))")
    connection.commit()
    with pytest.raises(psycopg.errors.UniqueViolation) as error, connection.transaction():
        connection.execute("INSERT INTO t VALUES (1, 'a')")
        connection.execute("INSERT INTO t VALUES (1, 'b')")
    assert error.value.diag.constraint_name == "t_pkey"
    assert error.value.diag.table_name == "t"
    assert error.value.diag.schema_name == "public"
    with connection.transaction():
        connection.execute("INSERT INTO t VALUES (1, 'a')")
        with pytest.raises(psycopg.errors.NotNullViolation) as error, connection.transaction():
            connection.execute("INSERT INTO t VALUES (2, NULL)")
        assert error.value.diag.column_name == "v"
        with pytest.raises(psycopg.errors.CheckViolation) as error, connection.transaction():
            connection.execute("INSERT INTO t VALUES (2, '')")
        assert error.value.diag.constraint_name == "t_v_check"
    assert connection.execute("SELECT * FROM t").fetchall() == [(1, "a")]


def test_who_loses_a_conflict_tries_again(connection):
    connection.execute("CREATE TABLE t (k integer PRIMARY KEY, v integer)")
    connection.execute("INSERT INTO t VALUES (1, 0)")
    connection.commit()

    def add():
        with psycopg.connect(ADDRESS) as mine:
            mine.isolation_level = psycopg.IsolationLevel.SERIALIZABLE
            for _ in range(5):
                while True:
                    try:
                        with mine.transaction():
                            (v,) = mine.execute("SELECT v FROM t WHERE k = 1").fetchone()
                            mine.execute("UPDATE t SET v = %s WHERE k = 1", [v + 1])
                        break
                    except psycopg.errors.SerializationFailure:
                        pass

    threads = [threading.Thread(target=add) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert connection.execute("SELECT v FROM t").fetchone() == (20,)
