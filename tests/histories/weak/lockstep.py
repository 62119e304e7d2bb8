"""Sends each step to both servers, and compares which statements end, and with what results.

The next step starts when every statement has ended or waits for a lock.
"""

import itertools
import time
from collections.abc import Iterator

from ..chain import UNDECIDED, Run
from ..connection import HANG_SECONDS
from ..dialect import agree
from ..model import DEADLOCK, Event, Failure, History, Result, Step
from .differences import KNOWN, Difference, has_waited_for_replaced_row
from .final_state import check_integrity, read_tables
from .server import Server

# Meridian releases locks in the background, so only a wait that it reports this often is final.
CONFIRMATIONS = 100

# The sessions that each blocked session waits for.
Waits = dict[str, set[str]]


def deadlocked(waits: Waits) -> set[str]:
    """The sessions on a cycle."""
    members = set(waits)
    for _ in waits:
        awaited = {other for name in members for other in waits[name]}
        members = {name for name in members & awaited if waits[name] & members}
    return members


def polls(server: Server) -> Iterator[None]:
    """Yields whenever the running statements are silent, until all have ended."""
    deadline = time.monotonic() + HANG_SECONDS
    while server.running:
        if time.monotonic() > deadline:
            raise Failure("hang", f"no answer in {HANG_SECONDS} s: {sorted(server.running)}")
        if not server.collect():
            yield


def settled_waits(server: Server) -> Waits:
    earlier: Waits = {}
    for _ in polls(server):
        waits = {name: server.blockers(name) for name in server.running}
        if all(waits.values()) and waits == earlier:
            return waits
        earlier = waits
    return {}


class Lockstep:
    """One run of a history."""

    def __init__(self, tested: Server, reference: Server, history: History) -> None:
        self.run = Run(history)
        self.failure: Failure | None = None
        self._tested, self._reference = tested, reference
        self._started: dict[str, tuple[Step, int]] = {}
        self._ticks = itertools.count()
        self._autocommit: set[str] = set()
        # Why the servers may differ from here on.
        self._doubt = ""

    @property
    def is_fatal(self) -> bool:
        """Whether the servers cannot run another history."""
        return self.failure is not None and self.failure.kind in ("hang", "lost connection")

    def check(self) -> "Lockstep":
        try:
            self._tested.refill()
            self._reference.refill()
            self._interleave()
        except Failure as failure:
            self.failure = failure
        try:
            if not self.is_fatal:
                self._finish()
        except Failure as failure:
            self.failure = failure
        return self

    def _finish(self) -> None:
        """Checks the final rows. Constraints must hold even if the servers have diverged."""
        while self._reference.running:
            self._reference.cancel(min(self._reference.running))
        self._reference.commit_all()
        self._tested.commit_all()
        observer = f"observer{self.run.history.observer}"
        observed = read_tables(self._tested.session(observer))
        check_integrity(self._tested.session(observer), observed)
        for table, expected in read_tables(self._reference.session(observer)).items():
            if not self.failure and observed[table] != expected:
                detail = f"{table}\n  Meridian:   {observed[table]}\n  PostgreSQL: {expected}"
                raise self._verdict("different rows", detail)

    def _interleave(self) -> None:
        """Starts the steps in order, but postpones those of a blocked session."""
        queue = list(self.run.history.steps)
        waits: Waits = {}
        while step := next((s for s in queue if s.session not in self._started), None):
            queue.remove(step)
            self._started[step.session] = step, next(self._ticks)
            self._autocommit.discard(step.session)
            if self._reference.session(step.session).is_idle:
                self._autocommit.add(step.session)
            self._reference.send(step)
            self._tested.send(step)
            while members := deadlocked(waits := self._settle_reference(waits)):
                self._break_deadlock(members)
            self._settle_tested(waits)
            self._compare()

    def _settle_reference(self, before: Waits) -> Waits:
        waits = settled_waits(self._reference)
        woken = {name for name in before if before[name] != waits.get(name)}
        if woken and len(before) > (2 if deadlocked(before) else 1):
            self._doubt = "several statements waited, and may have continued in any order"
        return waits

    def _settle_tested(self, expected: Waits) -> None:
        confirmations = 0
        for _ in polls(self._tested):
            waits = {name: self._tested.blockers(name) for name in self._tested.running}
            confirmations += all(waits.values())
            is_expected = all(waits[name] & expected.get(name, set()) for name in waits)
            if is_expected or confirmations == CONFIRMATIONS:
                return

    def _break_deadlock(self, members: set[str]) -> None:
        """Cancels on the reference the statement that Meridian chooses as the victim."""
        if members & self._autocommit:
            raise Failure(UNDECIDED, "the server may retry the victim of a deadlock")
        results = self._tested.results

        def victim() -> str | None:
            return next((n for n in members & results.keys() if results[n].error == DEADLOCK), None)

        for _ in polls(self._tested):
            if members & results.keys():
                break
        if not victim():
            self._settle_tested({})
        if not (name := victim()):
            self._compare()
            raise self._verdict("missing deadlock", f"PostgreSQL has one of {sorted(members)}")
        self._reference.cancel(name)
        self._reference.results[name] = Result(error=DEADLOCK)

    def _differences(self) -> Iterator[Difference]:
        """Records the statements that have ended on either server."""
        for name, (step, start) in list(self._started.items()):
            observed = self._tested.results.pop(name, None)
            expected = self._reference.results.pop(name, None)
            if not observed and not expected:
                continue
            del self._started[name]
            shown = observed or Result("waits")
            self.run.events.append(Event(step, shown, start, next(self._ticks)))
            if shown.error.startswith("XX"):
                raise Failure("internal error", f"{name}: {step.text}: {observed}")
            if not (observed and expected and agree(step, observed, expected)):
                yield Difference(step, observed, expected)

    def _compare(self) -> None:
        running = [step for step, _ in self._started.values()]
        differences = list(self._differences())
        for difference in differences:
            if cause := difference.known_cause(running, self.run.events):
                raise Failure(KNOWN, f"{cause}; {difference}")
        if differences:
            raise self._verdict(differences[-1].kind, str(differences[-1]))

    def _verdict(self, kind: str, detail: str) -> Failure:
        if self._doubt:
            return Failure(UNDECIDED, f"{self._doubt}; {detail}")
        if has_waited_for_replaced_row(self.run.events):
            return Failure(KNOWN, f"to a waiter, a replaced row looks updated; {detail}")
        return Failure(kind, detail)
