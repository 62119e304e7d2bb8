"""Searches for a serial order that explains a history's results and its final state."""

from .model import Transaction
from .reference import Reference
from .state import State, read_state


class Checker:
    """A depth-first search that tries the order of the commits first.

    If it succeeds, `order` is the order found, and the reference keeps its effects. Otherwise
    `order` is the one that agreed longest, and `difference` says where that one failed.

    With `reversal`, real time orders two transactions only if none ran at some moment between them.
    A causal reversal needs concurrent transactions to observe it, and a stale read does not.
    """

    def __init__(
        self, reference: Reference, final: State, real_time: bool, reversal: bool = False
    ) -> None:
        self._reference = reference
        self._final = final
        self._real_time = real_time
        self._reversal = reversal
        # The times across which the order must respect real time.
        self._cuts: list[int] = []
        self._best = (-1, 0)
        self._dead_ends: set[tuple[frozenset[Transaction], frozenset[str]]] = set()
        self.order: list[Transaction] = []
        self.difference = ""

    def check(self, transactions: list[Transaction]) -> bool:
        checked = [t for t in transactions if t.is_checked]
        self._cuts = [t.end for t in checked if self._real_time]
        if self._reversal:
            self._cuts = [at for at in self._cuts if not any(t.start < at < t.end for t in checked)]
        self._reference.run("BEGIN")
        found = self._extend([], checked)
        self._reference.run("COMMIT" if found else "ROLLBACK")
        return found

    def _precedes(self, first: Transaction, second: Transaction) -> bool:
        if first.session == second.session:
            return first.end < second.start
        return any(first.end <= at < second.start for at in self._cuts)

    def _extend(self, done: list[Transaction], left: list[Transaction]) -> bool:
        if not left:
            return self._has_final_state(done)
        if self.difference and len(left) > 2 and self._was_visited(left):
            return False
        savepoint = f"depth_{len(done)}"
        for candidate in left:
            if any(self._precedes(other, candidate) for other in left):
                continue
            rest = [other for other in left if other is not candidate]
            self._reference.run(f"SAVEPOINT {savepoint}")
            if difference := self._reference.replay(candidate):
                self._note((len(done), 0), [*done, candidate, *rest], difference)
            elif self._extend([*done, candidate], rest):
                return True
            self._reference.undo(savepoint)
        return False

    def _was_visited(self, left: list[Transaction]) -> bool:
        """Prunes orders that differ only in transactions that commute."""
        key = frozenset(left), read_state(self._reference).facts
        visited = key in self._dead_ends
        self._dead_ends.add(key)
        return visited

    def _has_final_state(self, order: list[Transaction]) -> bool:
        observed, expected = self._final.facts, read_state(self._reference).facts
        if observed == expected:
            self.order = order
            return True
        lines = [f"  only in Meridian:   {fact}" for fact in sorted(observed - expected)]
        lines += [f"  only in PostgreSQL: {fact}" for fact in sorted(expected - observed)]
        self._note((len(order), -len(lines)), order, "\n".join(["the final state", *lines]))
        return False

    def _note(self, score: tuple[int, int], order: list[Transaction], difference: str) -> None:
        if score > self._best:
            self._best, self.order, self.difference = score, order, difference
