"""Checks of a history and its final state that need no reference."""

import re

from .connection import Connection
from .model import CONFLICTS, Failure, Result, Row, Transaction
from .state import MISSING, State


def keys(table: Result, columns: str) -> list[Row]:
    """The values of a list of columns, from the rows in which none of them is NULL."""
    positions = [table.columns.index(name) for name in columns.split(", ") if name in table.columns]
    values = (tuple(row[at] for at in positions) for row in table.rows)
    return [key for key in values if None not in key]


def holds(state: State, table: Result, definition: str) -> bool:
    """Evaluates a constraint. Other forms are covered by the comparison with PostgreSQL."""
    if match := re.fullmatch(r"NOT NULL \((\w+)\)", definition):
        return len(keys(table, match[1])) == len(table.rows)
    if match := re.fullmatch(r"CREATE UNIQUE .* btree \(([a-z, ]+)\)", definition):
        values = keys(table, match[1])
        return len(values) == len(set(values))
    if match := re.fullmatch(r"CHECK \(+(\w) <> (\d+)\)+", definition):
        return (match[2],) not in keys(table, match[1])
    if match := re.match(r"FOREIGN KEY \((\w)\) REFERENCES ([\w.]+)\((\w)\)", definition):
        parent = state.rows.get(match[2] if "." in match[2] else f"public.{match[2]}", Result())
        return set(keys(table, match[1])) <= set(keys(parent, match[3]))
    return True


def check_state(state: State) -> None:
    """Checks that every referenced object exists, and that the rows satisfy the constraints."""
    if dangling := sorted(fact for fact in state.facts if MISSING in fact):
        raise Failure("broken dependency", "\n".join(dangling))
    for table, definition in state.constraints:
        if not holds(state, state.rows[table], definition):
            raise Failure("violated constraint", f"{table}: {definition}: {state.rows[table]}")


def check_indexes(connection: Connection, state: State, before: State) -> None:
    """Compares changed tables with their secondary indexes. A replica may lag."""
    changes = "\n".join(state.facts ^ before.facts)
    indexed = {table for table, text in state.constraints if re.search(r"INDEX (?!pk)", text)}
    for table in sorted(table for table in indexed if table in changes):
        result = connection.run(f"SELECT * FROM meridian.check('{table}')")
        if {("differs",), ("error",)} & set(keys(result, "status")):
            raise Failure("damaged index", f"{table}: {result}")


def met_rollback(aborted: Transaction, observed: list[Transaction]) -> bool:
    """Whether NOWAIT failed right after a rollback, which releases its locks in the background."""
    earlier = [other for other in observed if other.end < aborted.start]
    failed = next(event for event in aborted.events if event.result.error in CONFLICTS)
    return (
        failed.result.error == "55P03"
        and "NOWAIT" in failed.step.text
        and bool(earlier)
        and not max(earlier, key=lambda other: other.end).committed
    )


def check_conflicts(observed: list[Transaction]) -> None:
    """Checks that every aborted transaction has overlapped with another transaction."""
    for aborted in (transaction for transaction in observed if transaction.aborted):
        if met_rollback(aborted, observed):
            continue
        others = (other for other in observed if other is not aborted)
        if not any(other.start < aborted.end and aborted.start < other.end for other in others):
            script = "; ".join(event.step.text for event in aborted.events)
            raise Failure("needless conflict", f"{aborted.session}: {script}")
