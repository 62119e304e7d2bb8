"""The sessions of Meridian or of PostgreSQL, and which of them wait for which."""

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from functools import cache

from ..connection import Connection, readable
from ..model import Result, Step
from ..reference import empty_database
from .grammar import ROWS, SCHEMA

POLL_SECONDS = 0.01
# PostgreSQL scans in the order of the keys, as Meridian does, and leaves deadlocks to the checker.
SETTINGS = "SET enable_seqscan = off; SET enable_bitmapscan = off; SET deadlock_timeout = '1h'"


class Server:
    def __init__(self, session: Callable[[str], Connection]) -> None:
        self.session = session
        self.running: set[str] = set()
        # The results that were not compared yet.
        self.results: dict[str, Result] = {}
        self._names: dict[int, str] = {}
        self._admin = session("observer1")
        for sql in SCHEMA:
            self._admin.run(sql)

    def refill(self) -> None:
        deletes = [f"DELETE FROM {table}" for table in reversed(ROWS)]
        inserts = [f"INSERT INTO {table} VALUES {rows}" for table, rows in ROWS.items()]
        self._admin.run("; ".join(deletes + inserts))

    def send(self, step: Step) -> None:
        connection = self.session(step.session)
        self._names[connection.pid] = step.session
        self.running.add(step.session)
        connection.send(step)

    def collect(self, seconds: float | None = POLL_SECONDS) -> bool:
        """Records the statements that have ended. Returns False after a timeout."""
        names = {self.session(name): name for name in self.running}
        ready = readable(names, seconds)
        for connection in ready:
            if result := connection.receive():
                self.running.remove(names[connection])
                self.results[names[connection]] = result
        return bool(ready)

    def blockers(self, name: str) -> set[str]:
        ((pids,),) = self._admin.run(f"SELECT pg_blocking_pids({self.session(name).pid})").rows
        return {self._names.get(int(pid), pid) for pid in re.findall(r"\d+", pids or "")}

    def cancel(self, name: str) -> None:
        self._admin.run(f"SELECT pg_cancel_backend({self.session(name).pid})")
        while name in self.running:
            self.collect(None)

    def commit_all(self) -> None:
        """Commits each open transaction, as soon as its statement has ended."""
        while busy := {name for name in self._names.values() if not self.session(name).is_idle}:
            for name in busy - self.running:
                self.send(Step(name, "COMMIT"))
            self.collect(None)
        self.results.clear()


@contextmanager
def postgres() -> Iterator[Server]:
    with empty_database() as reference, ExitStack() as connections:

        @cache
        def session(_name: str) -> Connection:
            connection = connections.enter_context(closing(reference.another()))
            connection.run(SETTINGS)
            return connection

        yield Server(session)
