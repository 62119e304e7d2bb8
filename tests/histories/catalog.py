"""Reads the system catalogs. The queries have no joins, which are slow to plan."""

import re
from typing import NamedTuple

from .connection import Connection

FIRST_USER_OID = 16384
PG_CLASS_OID = 1259

Catalog = dict[str, list[tuple[str, ...]]]


class Source(NamedTuple):
    """How to read a catalog, and patterns of the statements after which it may differ."""

    columns: str
    condition: str
    # Statements that can add rows.
    added_by: str
    # Further statements that can change or remove rows.
    changed_by: str


# These remove objects, change names in definitions, or give a table a new object id.
RESHAPES = "^ALTER.*(DROP CO|RENAME|SET SCHEMA|PRIMARY|ALTER . TYPE)|^DROP (TABLE|.*CASCADE)"
USER_OID = f">= {FIRST_USER_OID}"

SOURCES = {
    "pg_roles": Source("oid, rolname, rolinherit", "", "CREATE ROLE", "(ALTER|DROP) ROLE"),
    "pg_auth_members": Source("roleid, member", "", "GRANT role", "REVOKE role|DROP ROLE"),
    "pg_namespace": Source(
        "oid, nspname, nspowner, nspacl", "", "CREATE SCHEMA", "(ALTER|DROP|ON) SCHEMA"
    ),
    "pg_type": Source(
        "oid, typname, typnamespace, typtype, typowner",
        f"oid {USER_OID}",
        "CREATE (TYPE|DOMAIN)",
        "(ALTER|DROP) (TYPE|DOMAIN|SCHEMA)",
    ),
    "pg_enum": Source("enumtypid, enumlabel", "", "ENUM|ADD VALUE", "DROP (TYPE|SCHEMA)"),
    "pg_class": Source(
        "oid, relname, relnamespace, relkind, relowner, relacl",
        f"oid {USER_OID}",
        "CREATE TABLE|VIEW|SEQUENCE|serial",
        f"{RESHAPES}|GRANT|REVOKE|OWNER",
    ),
    "pg_attribute": Source(
        "attrelid, attnum, attname, atttypid, attnotnull, attidentity",
        f"attrelid {USER_OID}",
        "CREATE.* (TABLE|VIEW)|ADD COLUMN",
        f"{RESHAPES}|NOT NULL",
    ),
    "pg_attrdef": Source(
        "adrelid, adnum, pg_get_expr(adbin, adrelid)", "", "DEFAULT|GENERATED|serial", RESHAPES
    ),
    "pg_constraint": Source(
        "conrelid, contypid, conname, pg_get_constraintdef(oid)", "", "CONSTRAINT|DOMAIN", RESHAPES
    ),
    "pg_index": Source(
        "indrelid, indisvalid, pg_get_indexdef(indexrelid)",
        f"indrelid {USER_OID}",
        "INDEX|UNIQUE|PRIMARY",
        RESHAPES,
    ),
    "pg_rewrite": Source(
        "ev_class, pg_get_viewdef(ev_class)", f"ev_class {USER_OID}", "VIEW", RESHAPES
    ),
    "pg_sequence": Source("seqrelid, seqstart, seqincrement", "", "SEQUENCE|serial", RESHAPES),
    "pg_depend": Source(
        "objid, refobjid, refobjsubid",
        f"objid {USER_OID} AND classid = {PG_CLASS_OID} AND refobjsubid > 0",
        "OWNED|serial",
        f"{RESHAPES}|DROP SEQUENCE",
    ),
    "pg_proc": Source(
        "proname, pronamespace, proowner, proacl, prosrc",
        # Only PostgreSQL lists the functions of extensions, which are written in C.
        f"oid {USER_OID} AND probin IS NULL",
        "FUNCTION|PROCEDURE",
        "DROP SCHEMA",
    ),
    "pg_description": Source(
        "objoid, objsubid, description", f"objoid {USER_OID}", "COMMENT", RESHAPES
    ),
}


def read_rows(connection: Connection, name: str) -> list[tuple[str, ...]]:
    source = SOURCES[name]
    where = f" WHERE {source.condition}" if source.condition else ""
    result = connection.run(f"SELECT {source.columns} FROM {name}{where}")
    return [tuple(value or "" for value in row) for row in result.rows]


def read_catalog(connection: Connection) -> Catalog:
    return {name: read_rows(connection, name) for name in SOURCES}


def update_catalog(connection: Connection, known: Catalog, statements: list[str]) -> Catalog:
    """Reads what the statements can have changed. Reading all costs more than a history."""
    catalog = {name: known.get(name, []) for name in SOURCES}
    for name, source in SOURCES.items():
        pattern = f"{source.added_by}|{source.changed_by}" if catalog[name] else source.added_by
        is_initial = not known and name in ("pg_roles", "pg_namespace")
        if is_initial or any(re.search(pattern, sql) for sql in statements):
            catalog[name] = read_rows(connection, name)
    return catalog
