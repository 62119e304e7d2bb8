"""The statements that the generator can write, one at a time.

In a form, `[x|y]` is one of its alternatives, and `<name>` is drawn from NAMES or VALUES.
`<other name>` ignores the history's favorite names, and `<new name>` also never has a schema.
"""

from dataclasses import dataclass

NAMES = {
    "table": ("t1", "t2", "t3"),
    "column": ("a", "a", "b", "b", "c"),
    "view": ("v1", "v2"),
    "index": ("i1", "i2"),
    "constraint": ("c1", "c2", "c3"),
    "schema": ("s1", "s1", "s2"),
    "sequence": ("q1", "q2"),
    "enum": ("e1", "e2"),
    "domain": ("d1", "d2"),
    "function": ("f1", "f2"),
    "procedure": ("p1", "p2"),
    "trigger": ("g1", "g2"),
    # Sessions act as a user. role_g is created and dropped; role_o owns objects.
    "user": ("role_a", "role_b"),
    "grantee": ("role_a", "role_a", "role_b", "role_g", "PUBLIC"),
    "key": tuple("123456"),
    "value": tuple("123456789"),
}
SCHEMA_MEMBERS = ("table", "view", "sequence", "enum", "index")
CREATE_ROLES = "CREATE ROLE role_a; CREATE ROLE role_b; CREATE ROLE role_o"
# No other statement changes this table's definition.
CREATE_CELLS = (
    "CREATE TABLE t4 (k int CONSTRAINT pk4 PRIMARY KEY, a int, b int, c int DEFAULT 0,"
    " g int GENERATED ALWAYS AS (a * 2) STORED)",
    "INSERT INTO t4 (k, a, b) VALUES <rows>",
)
LOCK_MODE = "FOR [UPDATE|NO KEY UPDATE|SHARE|KEY SHARE]"

# Sequences start at a multiple of a million, and only that multiple is compared.
VALUES = {
    "n": "[1|2|3|4|5|6]",
    "primary": "CONSTRAINT pk<unique> PRIMARY KEY",
    "table_start": "<other table> (k int[ <primary>| <primary>|], a int",
    "alter": "ALTER TABLE [|||IF EXISTS ]<table>",
    "if_exists": "[||IF EXISTS ]",
    "if_not_exists": "[|||||IF NOT EXISTS ]",
    "cascade": "[|| CASCADE]",
    "nextval": "nextval('<sequence>')",
    "row": "(<other key>, <value>, [<n>|<n>|<value>|NULL])",
    "rows": "(1, 1, 2), (2, 2, 3), (3, 3, 1)",
    "references": "REFERENCES <table> (k)[|| ON DELETE CASCADE| ON DELETE SET NULL"
    "| ON UPDATE CASCADE]",
    "mode": LOCK_MODE,
    "lock": "<mode>[|| NOWAIT]",
    "cell": "[a|b|c|g]",
    "cell_rows": "[k = 1|k = 2|k = [1|2] AND <cell> < 5|<cell> > 3]",
    "privilege": "[SELECT|SELECT|ALL|ALL|INSERT|UPDATE|DELETE, TRUNCATE]",
    "owner": "OWNER TO [role_o|role_o|tester]",
    "path": "search_path = [<schema>, public|<schema>, public|public, <schema>]",
}


@dataclass(frozen=True)
class Kind:
    """A kind of statement, which a seed can choose if it has all of its features."""

    name: str
    features: frozenset[str]
    # "read", "write", "create" or "change". A seed has every "create" kind of its features.
    effect: str
    forms: tuple[str, ...]


def kind(name: str, features: str, effect: str, *forms: str) -> Kind:
    return Kind(name, frozenset(features.split()), effect, forms)


KINDS = (
    kind(
        "select",
        "",
        "read",
        "SELECT * FROM <table>[|| WHERE k = <key>| WHERE <column> = <value>]",
        "SELECT [k, <column>|k, <column>|count(*)] FROM <table>",
    ),
    kind(
        "insert",
        "",
        "write",
        "INSERT INTO <table> [(k, a, b) |]VALUES <row>[||| RETURNING *]",
        "INSERT INTO <table> (k, <column>) VALUES (<key>, <value>)",
    ),
    kind(
        "update",
        "",
        "write",
        "UPDATE <table> SET <column> = <n> WHERE k [=|=|>=] <key>[| RETURNING *]",
        "UPDATE <table> SET a = a + 10 WHERE k = <key> RETURNING a",
    ),
    kind(
        "delete",
        "",
        "write",
        "DELETE FROM <table> WHERE [k = <key>|<column> = <value>][| RETURNING *]",
    ),
    kind("update_key", "dml", "write", "UPDATE <table> SET k = <n> WHERE k = <key>"),
    kind(
        "upsert",
        "dml",
        "write",
        "INSERT INTO <table> VALUES <row> ON CONFLICT [DO NOTHING|(k) DO UPDATE SET a = <n>]",
    ),
    kind(
        "insert_select",
        "dml",
        "write",
        "INSERT INTO <table> (k, a) SELECT <key>, count(*) FROM <other table>",
    ),
    kind("lock_rows", "dml", "write", "SELECT * FROM <table> WHERE k = <key> FOR [UPDATE|SHARE]"),
    kind(
        "lock_modes",
        "locks",
        "write",
        "SELECT [*|k|<column>] FROM <table> WHERE [k =|k >=|<column> =] <key> <lock>",
        "SELECT x.a, y.b FROM <table> x JOIN <other table> y ON x.a = y.k <mode>[| OF x| OF y]",
    ),
    kind(
        "lock_subquery",
        "locks",
        "write",
        "SELECT sum(a) FROM (SELECT a FROM <table> WHERE k >= <key> <lock>) s",
        "WITH w AS (SELECT k, a FROM <table> WHERE k = <key> <lock>) SELECT * FROM w",
        "UPDATE <table> SET b = <n> WHERE k = (SELECT k FROM <table> ORDER BY a, k LIMIT 1 <lock>)",
    ),
    kind(
        "skip_locked",
        "locks",
        "write",
        "SELECT * FROM <table> WHERE k [=|>=] <key> <mode> SKIP LOCKED",
    ),
    kind("read_cell", "cells", "read", "SELECT [g|<cell>] FROM t4 WHERE k [=|=|>=] [1|2]"),
    kind(
        "filter_cell",
        "cells",
        "read",
        "SELECT [k|c|count(*)] FROM t4 WHERE [|k = 1 AND ]<cell> > <n>",
        "SELECT k FROM t4 ORDER BY <cell>, k LIMIT 1",
    ),
    kind(
        "write_cell",
        "cells",
        "write",
        "UPDATE t4 SET [a|a|b|c] = (<cell> + <n>) % 7 WHERE <cell_rows>[|| RETURNING *]",
    ),
    kind(
        "copy_cell",
        "cells",
        "write",
        "UPDATE t4 SET [a|b|c] = (SELECT [sum(<cell>) % 7|count(*)] FROM t4 WHERE <cell> > <n>)"
        " WHERE k = [1|2|3]",
        "INSERT INTO t4 (k) VALUES ([1|2]) ON CONFLICT (k) DO UPDATE SET [a|b|c] = <n>",
    ),
    kind(
        "prepared_read",
        "prepared",
        "read",
        "SELECT <column>::text FROM <table> WHERE k = $1",
        "SELECT 1 FROM <table> WHERE a = $1",
    ),
    kind(
        "prepared_write",
        "prepared",
        "write",
        "INSERT INTO <table> (k, a) VALUES ($1, 1)",
        "UPDATE <table> SET b = 2 WHERE k = $1",
        "DELETE FROM <table> WHERE k = $1",
    ),
    kind("prepared_view", "prepared views", "read", "SELECT x::text FROM <view> WHERE k = $1"),
    kind("prepared_function", "prepared functions", "read", "SELECT <function>($1)"),
    kind(
        "read_catalog",
        "catalog",
        "read",
        "SELECT relname FROM pg_class WHERE relname IN ('t1', 't2', 't3', 'v1', 'q1')",
        "SELECT schemaname FROM pg_tables WHERE tablename = '<new table>'",
        "SELECT indexname FROM pg_indexes WHERE tablename = '<new table>'",
        "SELECT obj_description('<table>'::regclass, 'pg_class')",
    ),
    kind("create_table", "", "create", "CREATE TABLE <if_not_exists><table_start>, b int)"),
    kind(
        "create_table_as",
        "tables",
        "change",
        "CREATE TABLE <table> AS SELECT k, a, b FROM <other table>",
        "CREATE TABLE <table> (LIKE <other table>[| INCLUDING DEFAULTS INCLUDING CONSTRAINTS])",
    ),
    kind("drop_table", "tables", "change", "DROP TABLE <if_exists><table><cascade>"),
    kind("rename_table", "tables", "change", "<alter> RENAME TO <new table>"),
    kind("truncate", "truncate", "create", "TRUNCATE <table>[| CASCADE]"),
    kind(
        "add_column",
        "columns",
        "create",
        "<alter> ADD COLUMN <if_not_exists><column> int[|| DEFAULT <n>| NOT NULL DEFAULT <n>]",
    ),
    kind(
        "add_generated",
        "columns",
        "change",
        "<alter> ADD COLUMN g int GENERATED ALWAYS AS (k + <n>) STORED",
        "<alter> DROP COLUMN g",
    ),
    kind("drop_column", "columns", "change", "<alter> DROP COLUMN <if_exists><column><cascade>"),
    kind("rename_column", "columns", "change", "<alter> RENAME COLUMN <column> TO <new column>"),
    kind(
        "default",
        "columns",
        "change",
        "<alter> ALTER <column> [SET DEFAULT <n>|SET DEFAULT <n>|DROP DEFAULT]",
    ),
    kind(
        "column_type",
        "rewrites",
        "create",
        "<alter> ALTER <column> TYPE [int|bigint|smallint][| USING k| USING k + <n>]",
    ),
    kind(
        "primary_key",
        "rewrites",
        "change",
        "<alter> ADD <primary> (k)",
        "<alter> DROP CONSTRAINT <pk><cascade>",
    ),
    kind(
        "add_check",
        "constraints",
        "create",
        "<alter> ADD CONSTRAINT <constraint> CHECK ([k <> <key>|<column> <> <value>])",
    ),
    kind(
        "add_unique",
        "constraints",
        "change",
        "<alter> ADD CONSTRAINT u[1|2] UNIQUE (<column>)",
    ),
    kind("not_null", "constraints", "change", "<alter> ALTER <column> [SET|DROP] NOT NULL"),
    kind(
        "drop_constraint",
        "constraints",
        "change",
        "<alter> DROP CONSTRAINT <if_exists>[<constraint>|u1|u2]<cascade>",
    ),
    kind(
        "rename_constraint",
        "constraints",
        "change",
        "<alter> RENAME CONSTRAINT <constraint> TO <new constraint>",
    ),
    kind(
        "add_foreign_key",
        "foreign_keys",
        "create",
        "ALTER TABLE <other table> ADD CONSTRAINT fk[1|2] FOREIGN KEY (<column>) <references>",
        "CREATE TABLE <table_start>, b int CONSTRAINT fk1 <references>)",
    ),
    kind(
        "deferred_foreign_key",
        "foreign_keys dml",
        "change",
        "ALTER TABLE <other table> ADD CONSTRAINT fk2 FOREIGN KEY (b) <references>"
        " DEFERRABLE INITIALLY DEFERRED",
        "ALTER TABLE <table> ALTER CONSTRAINT fk[1|2]"
        " [NOT DEFERRABLE|DEFERRABLE INITIALLY DEFERRED]",
    ),
    kind("drop_foreign_key", "foreign_keys", "change", "<alter> DROP CONSTRAINT fk[1|2]"),
    kind(
        "create_index",
        "indexes",
        "create",
        "CREATE [|UNIQUE ]INDEX <if_not_exists><new index> ON <table> (<column>[||, k])",
    ),
    kind(
        "partial_index",
        "indexes",
        "change",
        "CREATE UNIQUE INDEX <new index> ON <table> [(<column>) WHERE k > <n>|((a + k))]",
    ),
    kind("drop_index", "indexes", "change", "DROP INDEX <if_exists><index>"),
    kind("rename_index", "indexes", "change", "ALTER INDEX <index> RENAME TO <new index>"),
    kind(
        "create_view",
        "views",
        "create",
        "CREATE [|OR REPLACE ]VIEW <view> AS SELECT k, <column> AS x FROM <table> WHERE k <> <n>",
    ),
    kind(
        "nested_view",
        "views",
        "change",
        "CREATE OR REPLACE VIEW v3 AS SELECT k, x FROM <view> WHERE k <> <n>",
        "DROP VIEW v3",
    ),
    kind(
        "constant_view",
        "views",
        "change",
        "CREATE OR REPLACE VIEW v3 AS SELECT <key> AS k, 1<n> AS x",
    ),
    kind("read_view", "views", "read", "SELECT * FROM [<view>|<view>|v3][| WHERE k = <key>]"),
    kind(
        "write_view",
        "views",
        "write",
        "INSERT INTO <view> VALUES (<key>, <value>)",
        "UPDATE <view> SET x = <n> WHERE k = <key>",
    ),
    kind("drop_view", "views", "change", "DROP VIEW <if_exists><view><cascade>"),
    kind("rename_view", "views", "change", "ALTER VIEW <view> RENAME TO <new view>"),
    kind("create_schema", "schemas", "create", "CREATE SCHEMA <if_not_exists><schema>"),
    kind("drop_schema", "schemas", "change", "DROP SCHEMA <if_exists><schema><cascade>"),
    kind("rename_schema", "schemas", "change", "ALTER SCHEMA <schema> RENAME TO <new schema>"),
    kind(
        "set_schema",
        "schemas",
        "change",
        "ALTER [TABLE <table>|TABLE <table>|VIEW <view>] SET SCHEMA [<schema>|public]",
    ),
    kind(
        "create_sequence",
        "sequences",
        "create",
        "CREATE SEQUENCE <if_not_exists><sequence> START <n>000000",
    ),
    kind("nextval", "sequences", "write", "SELECT <nextval> / 1000000"),
    kind(
        "sequence_default",
        "sequences",
        "change",
        "<alter> [ADD COLUMN serial_no int|ALTER serial_no SET] DEFAULT <nextval>",
        "CREATE TABLE <table_start>, b int, serial_no int DEFAULT <nextval>)",
    ),
    kind(
        "alter_sequence",
        "sequences",
        "change",
        "ALTER SEQUENCE <sequence> [RENAME TO <new sequence>|INCREMENT <n>]",
        "ALTER SEQUENCE <sequence> OWNED BY [NONE|<table>.<column>]",
    ),
    kind(
        "sequence_view",
        "sequences views",
        "change",
        "CREATE OR REPLACE VIEW v4 AS SELECT <nextval> AS x",
    ),
    kind("drop_sequence", "sequences", "change", "DROP SEQUENCE <if_exists><sequence><cascade>"),
    kind(
        "serial",
        "sequences columns",
        "change",
        "<alter> ADD COLUMN serial_no [serial|int GENERATED BY DEFAULT AS IDENTITY]",
        "<alter> DROP COLUMN serial_no",
    ),
    kind(
        "create_type",
        "types",
        "create",
        "CREATE TYPE <enum> AS ENUM ('1', '2', '[3|4|5|6]')",
        "CREATE DOMAIN <domain> AS int CHECK (VALUE <> <value>)",
    ),
    kind(
        "typed_column",
        "types",
        "change",
        "<alter> ADD COLUMN e [<enum>|<domain>]",
        "CREATE TABLE <table_start>, b int, e [<enum>|<domain>])",
        "<alter> DROP COLUMN e",
    ),
    kind(
        "cast",
        "types",
        "read",
        "SELECT ['<value>'::<enum>|'<old_label>'::<enum>|<value>::<domain>]",
    ),
    kind(
        "write_typed",
        "types",
        "write",
        "INSERT INTO <table> (k, e) VALUES (<key>, '[<value>|<old_label>]')",
    ),
    kind(
        "alter_domain",
        "types",
        "change",
        "ALTER DOMAIN <domain> ADD CONSTRAINT <constraint> CHECK (VALUE <> <value>)",
        "ALTER DOMAIN <domain> [DROP CONSTRAINT <constraint>|[SET|DROP] NOT NULL|SET DEFAULT <n>]",
    ),
    kind(
        "extension",
        "types",
        "change",
        "[CREATE EXTENSION <if_not_exists>pgcrypto SCHEMA public|DROP EXTENSION pgcrypto]",
    ),
    kind("call_extension", "types", "read", "SELECT public.digest('<n>', 'md5')"),
    kind("add_value", "types", "change", "ALTER TYPE <enum> ADD VALUE <if_not_exists>'<label>'"),
    kind(
        "rename_type",
        "types",
        "change",
        "ALTER [TYPE <enum> RENAME TO <new enum>|DOMAIN <domain> RENAME TO <new domain>]",
    ),
    kind(
        "drop_type",
        "types",
        "change",
        "DROP [TYPE <if_exists><enum>|DOMAIN <if_exists><domain>]<cascade>",
    ),
    kind(
        "create_function",
        "functions",
        "create",
        "CREATE [|OR REPLACE ]FUNCTION public.<function>(x int) RETURNS bigint LANGUAGE sql "
        "AS 'SELECT [x + <n>::bigint|count(*) + <n> FROM <table>]'",
        "CREATE OR REPLACE FUNCTION public.<function>(x int) RETURNS bigint LANGUAGE plpgsql "
        "AS 'BEGIN RETURN x * <n>; END'",
    ),
    kind(
        "call_function",
        "functions",
        "read",
        "SELECT <function>(<n>)",
        "SELECT <function>(k) FROM <table>",
        "WITH <new table> AS (SELECT k FROM <table>) SELECT <function>(k) FROM <table>",
    ),
    kind(
        "function_view",
        "functions views",
        "change",
        "CREATE OR REPLACE VIEW v3 AS SELECT 0 AS k, <function>(<n>)::int AS x",
    ),
    kind("drop_function", "functions", "change", "DROP FUNCTION <if_exists><function><cascade>"),
    kind(
        "create_procedure",
        "procedures",
        "create",
        "CREATE [|OR REPLACE ]PROCEDURE public.<procedure>(INOUT x int) LANGUAGE plpgsql AS 'BEGIN "
        "[x := x + <n>|UPDATE <table> SET <column> = <n> WHERE k = x|INSERT INTO <table> (k, a) "
        "VALUES (x, <n>)|SELECT count(*) INTO x FROM <table>|UPDATE <table> SET a = a + 1 "
        "WHERE k = 1 RETURNING a INTO x; IF x > <n> THEN RAISE ''over''; END IF]; END'",
    ),
    kind("call", "procedures", "write", "CALL <procedure>(<key>)"),
    kind(
        "block",
        "procedures",
        "write",
        "DO 'BEGIN UPDATE <table> SET b = <n> WHERE k = <key>; INSERT INTO <table> (k, a) "
        "VALUES (<key>, <n>); EXCEPTION WHEN [unique_violation|OTHERS] THEN "
        "[NULL|DELETE FROM <other table> WHERE k = <key>]; END'",
        "DO 'DECLARE r record; BEGIN FOR r IN EXECUTE ''SELECT k FROM <table> ORDER BY k'' LOOP "
        "UPDATE <other table> SET a = r.k WHERE k = <key>; END LOOP; END'",
        "DO 'BEGIN ALTER TABLE <table> [ADD c int|DROP c]; [NULL|RAISE ''undo'']; "
        "EXCEPTION WHEN OTHERS THEN UPDATE <table> SET a = <n> WHERE k = <key>; END'",
    ),
    # No trigger's effect depends on the order of the rows.
    kind(
        "create_trigger_function",
        "triggers",
        "create",
        "CREATE OR REPLACE FUNCTION public.<trigger>() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN "
        "[NEW.a := NEW.a + <n>|IF NEW.k = <key> THEN RETURN NULL; END IF|IF OLD.k = <key> THEN "
        "RAISE ''kept''; END IF|PERFORM count(*) FROM <table>|IF TG_WHEN = ''AFTER'' THEN UPDATE "
        "<table> SET b = b + 1 WHERE k = <key>; END IF]; RETURN coalesce(NEW, OLD); END'",
    ),
    kind(
        "create_trigger",
        "triggers",
        "create",
        "CREATE [|OR REPLACE ]TRIGGER <trigger> [BEFORE|AFTER] [INSERT|UPDATE|UPDATE OF a|DELETE|"
        "INSERT OR UPDATE OR DELETE] ON <table> FOR EACH [ROW|ROW|STATEMENT] "
        "WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION public.<trigger>()",
    ),
    kind(
        "change_trigger",
        "triggers",
        "change",
        "DROP TRIGGER <if_exists><trigger> ON <table>",
        "<alter> [ENABLE|DISABLE] TRIGGER [USER|<trigger>]",
        "DROP FUNCTION <if_exists>public.<trigger><cascade>",
    ),
    kind("drop_procedure", "procedures", "change", "DROP PROCEDURE <if_exists><procedure>"),
    kind(
        "comment",
        "catalog",
        "create",
        "COMMENT ON [TABLE <table>|COLUMN <table>.<column>|VIEW <view>] IS ['<n>'|'<n>'|NULL]",
    ),
    kind("analyze", "catalog", "change", "ANALYZE <table>"),
    kind(
        "grant",
        "privileges",
        "create",
        "GRANT <privilege> ON [<table>|<table>|<view>|ALL TABLES IN SCHEMA public] TO <grantee>",
    ),
    kind(
        "revoke",
        "privileges",
        "change",
        "REVOKE <privilege> ON [<table>|<table>|<view>] FROM <grantee>",
    ),
    kind(
        "has_privilege",
        "privileges catalog",
        "read",
        "SELECT has_table_privilege('<user>', '<table>', '[SELECT|INSERT]')",
    ),
    kind(
        "schema_privilege",
        "privileges schemas",
        "change",
        "[GRANT USAGE ON SCHEMA <schema> TO|REVOKE ALL ON SCHEMA <schema> FROM] <grantee>",
    ),
    kind(
        "sequence_privilege",
        "privileges sequences",
        "change",
        "[GRANT USAGE ON SEQUENCE <sequence> TO|REVOKE ALL ON SEQUENCE <sequence> FROM] <grantee>",
    ),
    kind(
        "routine_privilege",
        "privileges",
        "change",
        "GRANT EXECUTE ON [FUNCTION <function>|PROCEDURE <procedure>] TO <grantee>",
        "REVOKE EXECUTE ON [FUNCTION <function>|PROCEDURE <procedure>] FROM [PUBLIC|<grantee>]",
    ),
    kind(
        "role",
        "privileges",
        "change",
        "[CREATE ROLE |DROP ROLE <if_exists>]role_g",
        "ALTER ROLE <user> [INHERIT|NOINHERIT]",
    ),
    kind(
        "membership",
        "privileges",
        "change",
        "GRANT [role_g|role_o|<other user>] TO <user>",
        "REVOKE [role_g|role_o|<other user>] FROM <user>",
    ),
    kind(
        "owner",
        "privileges",
        "change",
        "<alter> <owner>",
        "ALTER [SCHEMA <schema>|TYPE <enum>|FUNCTION <function>|PROCEDURE <procedure>] <owner>",
    ),
)

FEATURES = sorted({feature for each in KINDS for feature in each.features})
