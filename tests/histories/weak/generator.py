"""Generates short transactions that prefer one row, so that they often meet."""

import re
from random import Random

from ..forms import expand
from ..interleave import shuffle
from ..model import SESSIONS, History, Step
from .grammar import FAMILIES, FEATURES, KINDS, VALUES

LEVELS = ("READ COMMITTED", "READ COMMITTED", "REPEATABLE READ")
CHILD_WRITE = re.compile(r"(UPDATE|INSERT INTO) (part|note)")
CHILD_UPDATE = re.compile(r"UPDATE (part|note)|INSERT INTO (part|note).*DO UPDATE")


def without_second_updates(steps: list[Step]) -> list[Step]:
    """PostgreSQL locks the referenced row if a transaction updates a row that it has written."""
    first = next((at for at, step in enumerate(steps) if CHILD_WRITE.search(step.sql)), len(steps))
    return [s for at, s in enumerate(steps) if at <= first or not CHILD_UPDATE.search(s.sql)]


class Generator:
    """The generator of one history."""

    def __init__(self, seed: int, number: int, features: list[str] | None) -> None:
        self._random = random = Random(f"{seed} {number}")
        self.features = frozenset(features or random.sample(FEATURES, random.choice((1, 2, 3, 5))))
        self._kinds = [kind for kind in KINDS if kind.features <= self.features]
        # Only in PostgreSQL does TRUNCATE hide the rows from an earlier snapshot.
        truncates = any(kind.name == "truncate" for kind in self._kinds)
        self._levels = ("READ COMMITTED",) if truncates else LEVELS
        self._savepoint_rate = random.choice((0, 0, 0.4))
        parent, child = random.choice(FAMILIES)
        key = random.randint(1, 3)
        self._values = VALUES | {
            "parent": parent,
            "child": child,
            "referenced": "k" if parent == "item" else "u",
            "table": random.choice((parent, parent, child, f"[{parent}|{child}]")),
            # PostgreSQL locks the referenced table even if the new row's foreign key is null.
            "target": parent if "table_locks" in self.features else "<table>",
            "key": f"[{key}|{key}|<n>]",
        }

    def history(self) -> History:
        sessions = self._random.sample(SESSIONS, self._random.choice((2, 2, 3)))
        steps = shuffle(self._random, [self._session(name) for name in sessions])
        return History(tuple(steps), self._random.randint(1, 3))

    def _session(self, name: str) -> list[Step]:
        random = self._random
        if random.random() < 0.2:
            return self._statements(name, 2)
        steps = [Step(name, f"BEGIN ISOLATION LEVEL {random.choice(self._levels)}")]
        for _ in range(random.randint(2, 4)):
            if random.random() < self._savepoint_rate:
                steps.append(Step(name, "SAVEPOINT s", "savepoint"))
                steps += self._statements(name, random.randint(1, 2))
                steps.append(Step(name, self._expand("[ROLLBACK TO|ROLLBACK TO|RELEASE] s")))
            else:
                steps += self._statements(name, 1)
        steps = without_second_updates(steps)
        return [*steps, Step(name, "ROLLBACK" if random.random() < 0.15 else "COMMIT")]

    def _statements(self, session: str, count: int) -> list[Step]:
        steps = []
        weights = [2 if kind.features else 1 for kind in self._kinds]
        for kind in self._random.choices(self._kinds, weights, k=count):
            sql = self._expand(self._random.choice(kind.forms))
            argument = int(self._expand("<key>")) if "$1" in sql else None
            steps.append(Step(session, sql, kind.name, argument))
        return steps

    def _expand(self, form: str) -> str:
        return expand(self._random, form, lambda _, name: self._values[name])
