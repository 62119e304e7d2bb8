"""Runs the steps of a history on Meridian, and records what the client observes."""

import itertools
import time
from collections.abc import Iterable

from .cluster import Cluster
from .connection import Connection, readable
from .model import Event, Failure, History, Step, Transaction, transactions

# After this time a statement is assumed to wait for a lock, and other sessions continue. A wrong
# guess changes the interleaving, but not the verdict, which uses the observed order.
BLOCKED_SECONDS = 0.1
RETRIES = 10


class Scheduler:
    def __init__(self, cluster: Cluster, history: History, events: list[Event]) -> None:
        """Prepares a run that appends to `events`."""
        self._history = history
        self._events = events
        self._sessions = {step.session: cluster.session(step.session) for step in history.steps}
        self._running: dict[Connection, tuple[Step, int]] = {}
        self._ticks = itertools.count()

    def run(self) -> None:
        """Runs the history, and then retries each session's last aborted transaction."""
        self._interleave(self._history.steps)
        for aborted in {t.session: t for t in transactions(self._events) if t.aborted}.values():
            self._retry_alone(aborted)
        for name in {event.step.session for event in self._events if event.result.tag == "SET"}:
            self._sessions[name].run("RESET ROLE; RESET search_path")

    def _interleave(self, steps: Iterable[Step]) -> None:
        """Starts the steps in order, but postpones those of a blocked session."""
        queue = list(steps)
        while queue or self._running:
            step = next((s for s in queue if self._sessions[s.session] not in self._running), None)
            if step is None:
                self._collect(None)
                continue
            queue.remove(step)
            connection = self._sessions[step.session]
            alone = all(c.is_idle for c in self._sessions.values() if c is not connection)
            self._running[connection] = step, next(self._ticks)
            connection.send(step)
            if step.races:
                continue
            # The end of a transaction may unblock other statements.
            awaited = set(self._running) if step.ends else {connection}
            while awaited & self._running.keys():
                if not self._collect(None if alone else BLOCKED_SECONDS):
                    break

    def _collect(self, seconds: float | None) -> bool:
        """Records the statements that have ended. Returns False after a timeout."""
        ready = readable(self._running, seconds)
        for connection in ready:
            if result := connection.receive():
                step, start = self._running.pop(connection)
                self._events.append(Event(step, result, start, next(self._ticks)))
                if result.error.startswith("XX"):
                    raise Failure("internal error", f"{step.session}: {step.text}: {result}")
        return bool(ready)

    def _retry_alone(self, aborted: Transaction) -> None:
        steps = [event.step for event in aborted.events]
        for attempt in range(RETRIES):
            before = len(self._events)
            self._interleave(steps)
            if not transactions(self._events[before:])[0].aborted:
                return
            if attempt < RETRIES - 1:
                del self._events[before:]
                time.sleep(0.005 * 2**attempt)
        script = "; ".join(step.text for step in steps)
        detail = f"{RETRIES} conflicts in a row on an idle cluster: {aborted.session}: {script}"
        raise Failure("no progress", detail)
