"""Checks the rows that a history leaves."""

from ..connection import Connection
from ..invariants import holds, keys
from ..model import Failure, Result
from ..state import State
from .grammar import ROWS

CONSTRAINTS = (
    ("tag", "CREATE UNIQUE INDEX USING btree (u)"),
    ("part", "FOREIGN KEY (r) REFERENCES item(k)"),
    ("note", "FOREIGN KEY (r) REFERENCES tag(u)"),
)
INDEXED_COLUMNS = (("tag", "u"), ("part", "r"), ("note", "r"))


def read_tables(connection: Connection) -> dict[str, Result]:
    return {table: connection.run(f"SELECT * FROM {table}") for table in ROWS}


def check_integrity(connection: Connection, tables: dict[str, Result]) -> None:
    """Checks the constraints and the indexes, which needs no reference."""
    state = State({}, rows={f"public.{name}": rows for name, rows in tables.items()})
    for table, definition in CONSTRAINTS:
        if not holds(state, tables[table], definition):
            raise Failure("violated constraint", f"{table}: {definition}: {tables[table]}")
    for table, column in INDEXED_COLUMNS:
        entries = connection.run(f"SELECT k, {column} FROM {table} WHERE {column} BETWEEN 1 AND 9")
        if list(entries.rows) != keys(tables[table], f"k, {column}"):
            raise Failure("damaged index", f"{table}: {entries}, but {tables[table]}")
