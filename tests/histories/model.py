"""Histories as they are generated, and transactions as they are observed."""

from collections.abc import Iterable
from dataclasses import dataclass

Row = tuple[str | None, ...]

DEADLOCK = "40P01"
CONFLICTS = ("40001", DEADLOCK, "55P03")
IN_FAILED_TRANSACTION = "25P02"

# A session's name is a letter and the number of its node.
SESSIONS = ("a1", "b2", "c3", "d1", "e2")


@dataclass(frozen=True)
class Step:
    """A statement of one session."""

    session: str
    sql: str
    kind: str = "control"
    # If set, the session prepares `sql` once and executes it with this value for $1.
    argument: int | None = None
    # Whether the next step starts without waiting for this one.
    races: bool = False

    @property
    def text(self) -> str:
        """The equivalent statement without a parameter."""
        return self.sql if self.argument is None else self.sql.replace("$1", str(self.argument))

    @property
    def begins(self) -> bool:
        return self.sql.startswith("BEGIN")

    @property
    def ends(self) -> bool:
        return self.sql in ("COMMIT", "ROLLBACK")


@dataclass(frozen=True)
class History:
    """Steps in the order in which they start, and the node that reports the final state."""

    steps: tuple[Step, ...]
    observer: int = 1


@dataclass(frozen=True)
class Result:
    """A command tag with sorted rows, or an SQLSTATE with its message."""

    tag: str = ""
    rows: tuple[Row, ...] = ()
    columns: tuple[str, ...] = ()
    error: str = ""
    message: str = ""

    def __str__(self) -> str:
        if self.error:
            return f"ERROR {self.error} {self.message}"
        rows = (", ".join(value or "NULL" for value in row) for row in self.rows)
        return self.tag + "".join(f" ({row})" for row in rows)


@dataclass(frozen=True)
class Event:
    """An executed step. The times are ticks of a counter in the client, not of a clock."""

    step: Step
    result: Result
    start: int
    end: int


@dataclass(frozen=True, eq=False)
class Transaction:
    """A transaction block or an autocommit statement, and its session's earlier SET commands."""

    events: tuple[Event, ...]
    settings: tuple[str, ...]

    @property
    def session(self) -> str:
        return self.events[0].step.session

    @property
    def start(self) -> int:
        return self.events[0].start

    @property
    def end(self) -> int:
        return self.events[-1].end

    @property
    def is_block(self) -> bool:
        return self.events[0].step.begins

    @property
    def committed(self) -> bool:
        last = self.events[-1].result
        return last.tag == "COMMIT" if self.is_block else not last.error

    @property
    def aborted(self) -> bool:
        """Whether it lost a conflict."""
        return not self.committed and any(e.result.error in CONFLICTS for e in self.events)

    @property
    def is_checked(self) -> bool:
        """Whether a serial order must explain its results."""
        return self.committed if self.is_block else not self.aborted


@dataclass
class Failure(Exception):
    """A history that did not pass. Shrinking preserves `kind`."""

    kind: str
    detail: str


def group(steps: Iterable[Step]) -> list[list[int]]:
    """Returns the positions of the steps of each transaction."""
    groups: list[list[int]] = []
    blocks: dict[str, list[int]] = {}
    for position, step in enumerate(steps):
        members = blocks.get(step.session, [])
        if not members:
            groups.append(members)
        members.append(position)
        if step.begins:
            blocks[step.session] = members
        elif step.ends:
            del blocks[step.session]
    return groups


def transactions(events: list[Event]) -> list[Transaction]:
    """Groups events into transactions, in the order in which these ended."""
    found = []
    settings: dict[str, tuple[str, ...]] = {}
    for positions in group(event.step for event in events):
        first = events[positions[0]]
        earlier = settings.get(first.step.session, ())
        found.append(Transaction(tuple(events[at] for at in positions), earlier))
        if first.result.tag == "SET":
            settings[first.step.session] = (*earlier, first.step.sql)
    return sorted(found, key=lambda transaction: transaction.end)
