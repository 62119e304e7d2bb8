"""Where Meridian's weaker levels are known to differ from PostgreSQL's."""

import re
from dataclasses import dataclass

from ..model import DEADLOCK, Event, Result, Step

KNOWN = "known difference"

FREES_KEY = re.compile(r"DELETE FROM|SET [ku] =")
TAKES_KEY = re.compile(r"INSERT INTO|SET [ku] =")
CHANGES_KEY = re.compile(r"SET [ku] =")
WRITTEN_TABLE = re.compile(r"(?:INSERT INTO|DELETE FROM|UPDATE) ([a-z]+)")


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

    def known_cause(self, running: list[Step]) -> str | None:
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
        return None


def may_reuse_key(events: list[Event]) -> bool:
    """Whether a table has lost a key and then gained one."""
    freed = set()
    for event in events:
        sql, result = event.step.sql, event.result
        if (match := WRITTEN_TABLE.search(sql)) and re.search(r" [1-9]$", result.tag):
            table = match[1].replace("small", "item")
            if table in freed and TAKES_KEY.search(sql):
                return True
            if FREES_KEY.search(sql):
                freed |= {table, "part"} if table == "item" else {table}
    return False
