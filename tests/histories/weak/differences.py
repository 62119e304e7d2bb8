"""Where Meridian's weaker levels are known to differ from PostgreSQL's."""

import re
from dataclasses import dataclass
from itertools import combinations

from ..model import DEADLOCK, Event, Result, Step

KNOWN = "known difference"

FREES_KEY = re.compile(r"DELETE FROM|SET [ku] =")
TAKES_KEY = re.compile(r"INSERT INTO|SET [ku] =")
CHANGES_KEY = re.compile(r"SET [ku] =")
REMOVES_UNIQUE_VALUE = re.compile(r"DELETE FROM|SET u =")
WRITTEN_TABLE = re.compile(r"(?:INSERT INTO|DELETE FROM|UPDATE) ([a-z]+)")
NAMED_KEY = re.compile(r"WHERE (?:x\.)?k = (\d)")
NEW_KEY = re.compile(r"(?:VALUES \(|\) SELECT |SET k = )(\d)")


def written_table(step: Step) -> str:
    match = WRITTEN_TABLE.search(step.sql)
    return match[1].replace("small", "item") if match else ""


def has_written(event: Event) -> bool:
    return bool(re.search(r" [1-9]$", event.result.tag))


def frees_key(event: Event, table: str) -> bool:
    """Whether a statement may have freed a key of a table, directly or by a cascade."""
    sources = ("part", "item") if table == "part" else (table,)
    is_removal = bool(FREES_KEY.search(event.step.sql)) and has_written(event)
    return is_removal and written_table(event.step) in sources


@dataclass(frozen=True)
class Difference:
    """A step's results on both servers. None means that it waits."""

    step: Step
    observed: Result | None
    expected: Result | None

    @property
    def kind(self) -> str:
        if not self.observed:
            return "needless wait"
        return "different result" if self.expected else "missing wait"

    def __str__(self) -> str:
        return (
            f"{self.step.session}: {self.step.text}\n"
            f"  Meridian:   {self.observed or 'waits'}\n  PostgreSQL: {self.expected or 'waits'}"
        )

    def known_cause(self, running: list[Step], events: list[Event]) -> str | None:
        """`running` lists the statements that were in progress, in the order of their starts."""
        sql = self.step.sql
        observed, expected = (r and (r.error or r.tag) for r in (self.observed, self.expected))
        is_kept_out = observed in (None, DEADLOCK, "55P03") or "SKIP LOCKED" in sql
        if "DO NOTHING" in sql and observed == "INSERT 0 0" and expected in (None, "40001"):
            return "DO NOTHING does not wait for a row of its snapshot"
        if is_kept_out and expected == "23505":
            return "a duplicate key waits for a row lock"
        if is_kept_out and any(CHANGES_KEY.search(other.sql) for other in running[:-1]):
            return "a key change holds FOR NO KEY UPDATE while it waits"
        if (observed, expected) == ("LOCK TABLE", "55P03") and len(running) > 1:
            return "NOWAIT passes a request that waits for its transaction"
        if expected == DEADLOCK and any(event.result.error == DEADLOCK for event in events):
            return "a deadlock of table locks fails the youngest transaction, not the requester"
        table = written_table(self.step)
        others = [event for event in events if event.step.session != self.step.session]
        writes = [e.step.sql for e in others if written_table(e.step) == table and has_written(e)]
        keeps_values = writes and not any(map(REMOVES_UNIQUE_VALUE.search, writes))
        if not expected and "tag_u_key" in str(self.observed) and keeps_values:
            return "a duplicate in a unique index does not wait for an update of other columns"
        takes_indexed_key = TAKES_KEY.search(sql) and table != "item"
        if observed == "40001" and takes_indexed_key and any(frees_key(e, table) for e in others):
            return "REPEATABLE READ cannot take a key that was freed since its snapshot"
        if has_two_rows_with_one_key(self.step, events):
            return "a transaction's own row hides the row of its snapshot that has the same key"
        return None


def replaces_row(earlier: Event, later: Event) -> bool:
    """Whether the later statement has taken a primary key that the earlier one may have freed."""
    freed, taken = NAMED_KEY.search(earlier.step.sql), NEW_KEY.search(later.step.sql)
    if not (taken and has_written(later)):
        return False
    table = written_table(later.step)
    is_other_key = freed and freed[1] != taken[1] and written_table(earlier.step) == table
    return frees_key(earlier, table) and not is_other_key


def has_two_rows_with_one_key(step: Step, events: list[Event]) -> bool:
    """Whether a step at REPEATABLE READ uses a table in which it took a key that another freed."""
    own = [event for event in events if event.step.session == step.session]
    names = step.sql.replace("small", "item").replace("pair", "item part")
    writes = [e for e in own if e.step is not step and written_table(e.step) in names]
    return "REPEATABLE READ" in own[0].step.sql and any(
        replaces_row(other, write) for write in writes for other in events if other not in own
    )


def has_waited_for_replaced_row(events: list[Event]) -> bool:
    """Whether a statement has waited for the COMMIT of a transaction that replaced a row."""
    for commit in (event for event in events if event.result.tag == "COMMIT"):
        own = [event for event in events if event.step.session == commit.step.session]
        has_waiter = any(event.start < commit.start < event.end for event in events)
        if has_waiter and any(replaces_row(*pair) for pair in combinations(own, 2)):
            return True
    return False
