"""Runs histories on one cluster, each from the verified final state of the previous one."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

from .catalog import Catalog, read_catalog, update_catalog
from .checker import Checker
from .cluster import Cluster, Demo, start
from .connection import Connection
from .dialect import saw_unfinished_index
from .grammar import CREATE_ROLES
from .invariants import check_conflicts, check_indexes, check_state
from .model import Event, Failure, History, Transaction, transactions
from .reference import Reference, empty_database
from .scheduler import Scheduler
from .state import Description, State, read_state

NO_SERIAL_ORDER = "no serial order"
UNDECIDED = "undecided"


@dataclass
class Run:
    """What happened in one history."""

    history: History
    events: list[Event] = field(default_factory=list)
    # The serial order that explains it, or the closest one.
    order: list[Transaction] = field(default_factory=list)


@dataclass
class Chain:
    cluster: Cluster
    reference: Reference
    runs: list[Run] = field(default_factory=list)
    # Set if the last history did not pass. The chain cannot continue then.
    failure: Failure | None = None
    state: State = field(default_factory=lambda: State({}))

    def extend(self, history: History, is_last: bool = False) -> bool:
        """Runs and checks a history, and returns whether it passed."""
        self.runs.append(Run(history))
        try:
            self._execute(self.runs[-1])
            self._observe(self.runs[-1], is_last)
            # These protocols may start a transaction from a snapshot that is already old.
            if self.cluster.demo.protocol not in ("two_phase", "calvin"):
                check_conflicts(transactions(self.runs[-1].events))
        except Failure as failure:
            self.failure = failure
        return self.failure is None

    def _execute(self, run: Run) -> None:
        if any(step.sql == CREATE_ROLES for step in run.history.steps):
            self.cluster.create_user()
        sessions = sorted({step.session for step in run.history.steps})
        self.cluster.barrier(sessions)
        Scheduler(self.cluster, run.history, run.events).run()
        self.cluster.barrier(sessions)

    def _observe(self, run: Run, is_last: bool) -> None:
        """Reads the whole catalog only at the end of the chain, and to confirm a failure."""
        name = f"observer{run.history.observer}"
        observer = self.cluster.session(name)
        self.cluster.barrier([name])
        if is_last:
            self._verify(run, observer, read_catalog(observer), State({}))
            return
        events = (event for t in transactions(run.events) if t.committed for event in t.events)
        statements = [event.step.sql for event in events if not event.result.error]
        updated = update_catalog(observer, self.state.catalog, statements)
        try:
            self._verify(run, observer, updated, self.state)
        except Failure as failure:
            if failure.kind in ("hang", "lost connection"):
                raise
            whole = read_catalog(observer)
            if Description(whole).facts() == Description(updated).facts():
                raise
            self._verify(run, observer, whole, self.state)

    def _verify(self, run: Run, observer: Connection, catalog: Catalog, before: State) -> None:
        state = read_state(observer, catalog)
        check_state(state)
        check_indexes(observer, state, before)
        observed = transactions(run.events)
        demo = self.cluster.demo
        checker = Checker(self.reference, state, demo.respects_real_time, demo.permits_reversal)
        found = checker.check(observed)
        run.order = checker.order
        if not found:
            kind = UNDECIDED if saw_unfinished_index(observed) else NO_SERIAL_ORDER
            order = ", ".join(transaction.session for transaction in run.order)
            raise Failure(kind, f"the closest order ({order}) differs at {checker.difference}")
        self.state = state


@contextmanager
def new_chain(demo: Demo) -> Iterator[Chain]:
    with empty_database() as reference, start(demo) as cluster:
        yield Chain(cluster, reference)


def replay(demo: Demo, histories: list[History]) -> Chain:
    """Runs histories on a new cluster, up to the first that does not pass."""
    with new_chain(demo) as chain:
        all(chain.extend(history, history is histories[-1]) for history in histories)
    return chain
