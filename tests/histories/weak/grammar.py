"""The fixed schema of the weaker levels, and its statements, in the notation of `..grammar`.

A statement that locks several rows must lock them in the same order on both servers, so it has an
ORDER BY or scans a range of the primary key.
"""

from ..grammar import LOCK_MODE, kind

SCHEMA = (
    "CREATE TABLE item (k int PRIMARY KEY, a int, b int, g int GENERATED ALWAYS AS (a + b) STORED)",
    "CREATE TABLE tag (k int PRIMARY KEY, a int, b int, u int UNIQUE)",
    "CREATE TABLE part (k int PRIMARY KEY, a int, b int,"
    " r int REFERENCES item ON DELETE CASCADE ON UPDATE CASCADE)",
    "CREATE TABLE note (k int PRIMARY KEY, a int, b int,"
    " r int REFERENCES tag (u) ON DELETE SET NULL)",
    "CREATE INDEX part_r ON part (r, k)",
    "CREATE INDEX note_r ON note (r, k)",
    "CREATE VIEW small AS SELECT k, a, b FROM item WHERE a < 3",
    "CREATE VIEW pair AS SELECT x.k, x.a, y.b FROM part x JOIN item y ON y.k = x.r",
)
# The rows at the start of each history. Referenced tables come first.
ROWS = {
    "item": "(1, 1, 1), (2, 2, 1), (3, 1, 2)",
    "tag": "(1, 1, 1, 1), (2, 2, 1, 2), (3, 1, 2, 3)",
    "part": "(1, 1, 1, 1), (2, 2, 1, 2), (3, 1, 2, 2)",
    "note": "(1, 1, 1, 1), (2, 2, 1, 3)",
}
# A history uses one table with a foreign key, and the table that it refers to.
FAMILIES = (("item", "part"), ("tag", "note"))

VALUES = {
    "n": "[1|2|3]",
    "new": "[4|4|5|<key>]",
    "filter": "[a = 1|a < 3|b = 1|a + b < 4]",
    "one": "k = <key>[|| AND <filter>]",
    "some": "[<one>|<one>|k >= <key>|k > 0 AND <filter>]",
    "set": "[a = a + 1|a = a + 1|b = b + a|a = <n>|b = <n>|a = b, b = a]",
    "returning": "[| RETURNING *]",
    "mode": LOCK_MODE,
    "wait": "[||| NOWAIT| SKIP LOCKED]",
    "lock": "<mode><wait>",
    "table_mode": "[ACCESS SHARE|ROW SHARE|ROW EXCLUSIVE|SHARE UPDATE EXCLUSIVE|SHARE"
    "|SHARE ROW EXCLUSIVE|EXCLUSIVE|ACCESS EXCLUSIVE]",
    "first": "SELECT k FROM <table> WHERE <filter> ORDER BY k LIMIT 1",
}

KINDS = (
    kind("select", "", "read", "SELECT [*|*|sum(a)] FROM <table>[| WHERE <some>]"),
    kind("update", "", "write", "UPDATE <table> SET <set> WHERE <some><returning>"),
    kind("increment", "", "write", "UPDATE <table> SET a = a + 1 WHERE k = <key> RETURNING *"),
    kind("insert", "dml", "write", "INSERT INTO <target> (k, a, b) VALUES (<new>, <n>, <n>)"),
    kind("delete", "dml", "write", "DELETE FROM <table> WHERE <some><returning>"),
    kind(
        "insert_select",
        "dml",
        "write",
        "INSERT INTO <target> (k, a, b) SELECT <new>, sum(a), count(*) FROM <table>",
    ),
    kind(
        "prepared",
        "prepared",
        "write",
        "UPDATE <table> SET a = a + 1 WHERE k = $1 AND a < 3 RETURNING a",
        "SELECT a, b FROM <table> WHERE k = $1[| <mode>]",
    ),
    kind("lock_row", "locks", "write", "SELECT [*|a] FROM <table> WHERE <one> <lock>"),
    kind(
        "lock_rows",
        "locks",
        "write",
        "SELECT * FROM <table> WHERE <some> ORDER BY [k|k DESC|a, k]"
        "[| LIMIT 1| LIMIT 2| LIMIT 1 OFFSET 1] <lock>",
    ),
    kind(
        "lock_subquery",
        "subqueries",
        "write",
        "SELECT sum(a) FROM (SELECT a FROM <table> WHERE <some> ORDER BY k <lock>) s",
        "SELECT * FROM (SELECT k, a FROM <table> WHERE <one>) s <lock>",
        "UPDATE <table> SET <set> WHERE k = (<first> <lock>) RETURNING *",
    ),
    kind(
        "with",
        "subqueries",
        "write",
        "WITH w AS (<first> <lock>) SELECT * FROM w",
        "WITH w AS (<first> <lock>) DELETE FROM <table> x USING w WHERE x.k = w.k RETURNING x.*",
        "WITH w AS (UPDATE <table> SET <set> WHERE <some> RETURNING a) SELECT sum(a) FROM w",
    ),
    kind(
        "update_subquery",
        "subqueries",
        "write",
        "UPDATE <table> SET a = a + (SELECT max(a) FROM <table>) WHERE <one> RETURNING *",
        "UPDATE <table> SET <set> WHERE k = <key> AND a = (SELECT min(a) FROM <table>)",
    ),
    kind(
        "lock_join",
        "joins",
        "write",
        "SELECT * FROM <child> x JOIN <parent> y ON y.k = x.[r|a] WHERE x.k = <key>"
        " <mode>[| OF x| OF y]<wait>",
        "SELECT * FROM <table> x LEFT JOIN <parent> y ON y.k = x.a WHERE x.k = <key> <mode> OF x",
    ),
    kind(
        "write_join",
        "joins",
        "write",
        "UPDATE <table> x SET b = x.b + y.a FROM <parent> y WHERE x.k = <key> AND y.k = x.[k|a]"
        " RETURNING x.*, y.a",
        "DELETE FROM <table> x USING <child> y WHERE x.k = <key> AND y.k = x.a RETURNING x.*",
    ),
    kind("lock_view", "views", "write", "SELECT * FROM [small|pair] WHERE <one>[| <lock>| <lock>]"),
    kind(
        "write_view",
        "views",
        "write",
        "[UPDATE small SET <set>|DELETE FROM small] WHERE <some><returning>",
    ),
    kind("generated", "cells", "write", "UPDATE item SET <set> WHERE k = <key> AND g < 4"),
    kind(
        "write_child",
        "foreign_keys",
        "write",
        "INSERT INTO <child> VALUES ([4|5|6], 1, 1, [<key>|<key>|4])",
        "UPDATE <child> SET r = [<key>|<n>|4|NULL] WHERE k = <n>",
        "DELETE FROM <child> WHERE k = <key>",
    ),
    kind(
        "write_parent",
        "foreign_keys",
        "write",
        "DELETE FROM <parent> WHERE k = <key>",
        "UPDATE <parent> SET <referenced> = 4 WHERE k = <key>",
    ),
    kind(
        "unique",
        "indexes",
        "write",
        "INSERT INTO tag VALUES ([4|5|6], 1, 1, <new>)",
        "UPDATE tag SET u = [<new>|NULL] WHERE k = <key>",
    ),
    kind(
        "by_index",
        "indexes",
        "write",
        "UPDATE tag SET <set> WHERE u = <key> RETURNING *",
        "SELECT * FROM tag WHERE u = [<key>|4][| <lock>]",
    ),
    kind(
        "upsert",
        "upserts",
        "write",
        "INSERT INTO <target> AS x (k, a, b) VALUES ([4|<key>], <n>, 1) ON CONFLICT (k) DO"
        " [NOTHING|UPDATE SET a = x.a + excluded.a[| WHERE x.a < 2]] RETURNING *",
    ),
    kind(
        "upsert_unique",
        "upserts indexes",
        "write",
        "INSERT INTO tag VALUES ([6|7|8], 1, 1, [4|<key>]) ON CONFLICT (u) DO"
        " [NOTHING|UPDATE SET a = tag.a + 1] RETURNING *",
    ),
    kind("update_key", "keys", "write", "UPDATE <table> SET k = <new> WHERE <one><returning>"),
    kind(
        "lock_table",
        "table_locks",
        "write",
        "LOCK TABLE [<table>|<table>|<parent>, <child>] IN <table_mode> MODE[||| NOWAIT]",
    ),
    kind("truncate", "table_locks dml", "write", "TRUNCATE [<child>|<parent> CASCADE]"),
)

FEATURES = sorted({feature for each in KINDS for feature in each.features})
