"""Generates the histories of a seed.

A seed uses a random subset of the statement kinds (swarm testing), and a history prefers one name
of each pool. Candidate statements are tried on the reference, and most that fail or do nothing are
discarded, so the generator needs no model of the schema.

Random statements rarely conflict. A history is therefore built around one random statement, the
*pivot*, and its *rivals*: statements whose results on the reference depend on whether it has run.
"""

import re
from dataclasses import replace
from itertools import chain, repeat
from random import Random

from .forms import expand
from .grammar import (
    CREATE_CELLS,
    CREATE_ROLES,
    FEATURES,
    KINDS,
    NAMES,
    SCHEMA_MEMBERS,
    VALUES,
    Kind,
)
from .interleave import nest, shuffle
from .model import SESSIONS, History, Step
from .reference import NO_EFFECT, RESET, Reference

# PostgreSQL refuses DDL on a table with pending deferred checks, and Meridian does not.
OBJECT_IN_USE = "55006"
RIVAL_CANDIDATES = 16
PIVOT_CANDIDATES = 3
WEIGHTS = {"insert": 2, "read_cell": 4, "filter_cell": 4, "write_cell": 4}


class Generator:
    def __init__(self, seed: int, features: list[str] | None) -> None:
        self._seed = seed
        self._random = random = Random(seed)
        drawn = random.sample(FEATURES, random.choice((1, 2, 3, 3, 4, 4, 6)))
        self.features = frozenset(features or drawn)
        self._kinds = [
            kind
            for kind in KINDS
            if kind.features <= self.features
            and (kind.effect == "create" or kind.name in ("select", "insert") or self._chance(0.85))
        ]
        self._weights = {
            kind: random.choice((1, 1, 4)) * WEIGHTS.get(kind.name, 1) for kind in self._kinds
        }
        # Reading the state refreshes a node's catalog, so the other nodes are left alone.
        self._observer = random.randint(1, 3)
        self._ddl_rate = random.choice((0.1, 0.4, 0.5, 0.6))
        self._block_rate = random.choice((0.3, 0.6, 0.7))
        self._savepoint_rate = random.choice((0, 0, 0.2, 0.6))
        self._race_rate = random.choice((0, 0, 0, 0.5))
        self._number = 0
        self._planned: Step | None = None
        self._primary_keys = ["pk1"]
        self._favorites: dict[str, str] = {}

    def setup(self, reference: Reference) -> History:
        """Returns a serial history that populates an empty database."""
        self._random, self._favorites = Random(f"{self._seed} setup"), {}
        statements = [CREATE_ROLES] if "privileges" in self.features else []
        for number, key in ((1, " CONSTRAINT pk1 PRIMARY KEY"), (2, "")):
            statements.append(f"CREATE TABLE t{number} (k int{key}, a int, b int)")
            statements.append(f"INSERT INTO t{number} VALUES <rows>")
        if "cells" in self.features:
            statements += CREATE_CELLS
        session = self._random.choice(SESSIONS)
        steps = [Step(session, self._expand(sql), "setup") for sql in statements]
        reference.run("; ".join(["BEGIN", *(step.sql for step in steps)]))
        for kind in self._kinds:
            if kind.features and kind.name.startswith(("create", "grant")):
                steps.append(self._statement(reference, session, [kind], 0)[0])
        reference.run("ROLLBACK")
        return History(tuple(steps), self._observer)

    def history(self, reference: Reference, number: int) -> History:
        """Returns a history that starts from the reference's state, and leaves that unchanged."""
        self._random = random = Random(f"{self._seed} {number}")
        self._number = number
        keys = reference.run("SELECT conname FROM pg_constraint WHERE conname LIKE 'pk%'").rows
        self._primary_keys = [name for (name,) in keys if name] or ["pk1"]
        sessions = random.sample(SESSIONS, random.choice((2, 2, 2, 3, 3, 4)))
        reference.run("BEGIN")
        steps = self._refill(reference, sessions[-1])
        reference.run("SAVEPOINT start")
        planned = self._find_conflict(reference)
        scripts = []
        for session, step in zip(sessions, chain(planned, repeat(None)), strict=False):
            self._planned = step
            scripts.append(self._session(reference, session))
            # The next session either competes with this one's changes, or builds on them.
            if self._chance(0.8):
                reference.run("ROLLBACK TO start")
        self._planned = None
        reference.run("ROLLBACK")
        steps += shuffle(random, scripts) if self._chance(0.25) else nest(random, scripts)
        # Afterward, sessions that took no part must know of the changes too.
        for step in planned[1:3]:
            idle = [name for name in SESSIONS if name[1] != sessions[0][1] and name not in sessions]
            if idle:
                steps.append(replace(step, session=random.choice(idle)))
        racing = (replace(step, races=self._chance(self._race_rate)) for step in steps)
        return History(tuple(racing), self._observer)

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _session(self, reference: Reference, session: str) -> list[Step]:
        steps, kinds = self._settings(reference, session, "SET", self._kinds)
        for _ in range(self._random.choice((1, 1, 1, 2))):
            if self._chance(self._block_rate):
                steps += self._block(reference, session, kinds)
            else:
                steps.append(self._statement(reference, session, kinds, 0.1)[0])
        reference.run(RESET)
        return steps

    def _refill(self, reference: Reference, session: str) -> list[Step]:
        """Usually returns an INSERT for each empty table."""
        steps = []
        for table in NAMES["table"]:
            if self._chance(0.7) and reference.probe(f"TABLE {table}").tag == "SELECT 0":
                sql = self._expand(f"INSERT INTO {table} VALUES <rows>")
                if not reference.attempt(sql):
                    steps.append(Step(session, sql, "insert"))
        return steps

    def _find_conflict(self, reference: Reference) -> list[Step]:
        """Chooses the favorite names, and returns a pivot followed by its rivals."""
        ddl = [k for k in self._kinds if k.features and k.effect in ("create", "change")]
        writes = [kind for kind in self._kinds if kind.effect == "write"]
        kinds = ddl if ddl and self._chance(0.3 + self._ddl_rate) else writes
        for _ in range(PIVOT_CANDIDATES):
            pivot = self._find_pivot(reference, kinds)
            for pool, names in NAMES.items():
                if used := [word for word in re.findall(r"\w+", pivot.sql) if word in names]:
                    self._favorites[pool] = self._random.choice(used)
            rivals = self._find_rivals(reference)
            # Two statements of one kind tend to take the same lock.
            rivals.sort(key=lambda rival: rival.kind == pivot.kind)
            if rivals and (rivals[0].kind != pivot.kind or self._chance(0.3)):
                return [rivals[0], pivot, *rivals[1:]] if self._chance(0.4) else [pivot, *rivals]
            if self._chance(0.15):
                break
        return [pivot]

    def _find_pivot(self, reference: Reference, kinds: list[Kind]) -> Step:
        """Runs a statement that has an effect, if one can be found."""
        for kind in self._random.choices(kinds, k=4):
            for _ in range(6):
                self._favorites = {pool: self._random.choice(n) for pool, n in NAMES.items()}
                step = self._draw(kind)
                if not reference.attempt(step.text):
                    return step
        return step

    def _find_rivals(self, reference: Reference) -> list[Step]:
        """Undoes the pivot. The rivals that it makes fail come first."""
        weights = [3 if kind.features or kind.name == "insert" else 1 for kind in self._kinds]
        kinds = self._random.choices(self._kinds, weights, k=RIVAL_CANDIDATES)
        after = {step: reference.probe(step.text) for step in dict.fromkeys(map(self._draw, kinds))}
        reference.run("ROLLBACK TO start")
        failing, differing = [], []
        for step, later in after.items():
            earlier = reference.probe(step.text)
            if later.error and not earlier.error:
                failing.append(step)
            elif not later.error and earlier != later:
                differing.append(step)
        return failing + differing

    def _settings(
        self, reference: Reference, session: str, command: str, kinds: list[Kind]
    ) -> tuple[list[Step], list[Kind]]:
        """Returns SET commands, and the kinds of statement that may follow them."""
        steps = []
        rate = 0.3 if command == "SET" else 0.1
        if "schemas" in self.features and self._chance(rate):
            steps.append(Step(session, self._expand(f"{command} <path>"), "search_path"))
        if "privileges" in self.features and self._chance(rate):
            steps.append(Step(session, self._expand(f"{command} ROLE <user>"), "set_role"))
            allowed = ("truncate", "drop_table", "default", "comment")
            kinds = [k for k in kinds if k.effect in ("read", "write") or k.name in allowed]
        for step in steps:
            reference.run(step.sql)
        return steps, kinds

    def _block(self, reference: Reference, session: str, kinds: list[Kind]) -> list[Step]:
        steps, kinds = self._settings(reference, session, "SET LOCAL", kinds)
        read_only = self._chance(0.08)
        if read_only:
            kinds = [kind for kind in kinds if kind.effect == "read"]
        steps.insert(0, Step(session, "BEGIN READ ONLY" if read_only else "BEGIN"))
        for _ in range(self._random.choice((1, 2, 2, 3))):
            if self._chance(self._savepoint_rate):
                steps += self._subtransaction(reference, session, kinds, 1)
            else:
                steps.append(self._statement(reference, session, kinds, 0.01)[0])
        return [*steps, Step(session, "ROLLBACK" if self._chance(0.08) else "COMMIT")]

    def _subtransaction(
        self, reference: Reference, session: str, kinds: list[Kind], depth: int
    ) -> list[Step]:
        begin = Step(session, f"SAVEPOINT sp{depth}", "savepoint")
        reference.run(begin.sql)
        step, failed = self._statement(reference, session, kinds, 0.3)
        steps = [begin, step]
        if not failed and self._chance(0.15):
            steps += self._subtransaction(reference, session, kinds, depth + 1)
        if failed or self._chance(0.7):
            steps.append(Step(session, f"ROLLBACK TO sp{depth}", "rollback_to"))
        else:
            steps.append(Step(session, f"RELEASE sp{depth}", "release"))
        reference.run(steps[-1].sql)
        if not failed and steps[-1].kind == "rollback_to" and self._chance(0.6):
            self._planned = step
        return steps

    def _statement(
        self, reference: Reference, session: str, kinds: list[Kind], error_rate: float
    ) -> tuple[Step, bool]:
        """Returns a statement, and whether it failed on the reference."""
        planned = self._planned
        if planned and any(kind.name == planned.kind for kind in kinds) and self._chance(0.9):
            self._planned = None
            if (error := reference.attempt(planned.text)) != OBJECT_IN_USE:
                return replace(planned, session=session), error not in ("", NO_EFFECT)
        ddl, may_fail = self._chance(self._ddl_rate), self._chance(error_rate)
        kinds = [kind for kind in kinds if (kind.effect in ("create", "change")) == ddl] or kinds
        for kind in self._random.choices(kinds, [self._weights[kind] for kind in kinds], k=5):
            for _ in range(3):
                step = self._draw(kind)
                error = reference.attempt(step.text)
                if error == NO_EFFECT:
                    if self._chance(0.08):
                        return replace(step, session=session), False
                elif not error or (may_fail and error != OBJECT_IN_USE):
                    return replace(step, session=session), bool(error)
        return Step(session, "SELECT 1", "constant"), False

    def _draw(self, kind: Kind) -> Step:
        sql = self._expand(self._random.choice(kind.forms))
        return Step("", sql, kind.name, int(self._expand("<key>")) if "$1" in sql else None)

    def _expand(self, form: str) -> str:
        return expand(self._random, form, self._fill)

    def _fill(self, modifier: str | None, pool: str) -> str:
        # The reference cannot use an enum label in the history that adds it.
        if pool == "label":
            return str(100 + self._number)
        if pool == "old_label":
            return str(100 + self._number - self._random.randint(1, 2))
        # Meridian lets the primary keys of two tables have one name.
        if pool == "unique":
            return str(self._random.randrange(10, 1_000_000))
        if pool == "pk":
            return self._random.choice(self._primary_keys)
        if pool in VALUES:
            return VALUES[pool]
        name = self._random.choice(NAMES[pool])
        if not modifier and self._chance(0.85):
            name = self._favorites.get(pool, name)
        qualifies = "schemas" in self.features and pool in SCHEMA_MEMBERS and modifier != "new"
        return f"<schema>.{name}" if qualifies and self._chance(0.3) else name
