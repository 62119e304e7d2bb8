"""Generates the histories of a seed.

A seed uses a random subset of the statement kinds (swarm testing), and a history prefers one name
of each pool. Candidate statements are tried on the reference, and most that fail are discarded, so
the generator needs no model of the schema.
"""

import re
from dataclasses import replace
from random import Random

from .grammar import CREATE_ROLES, FEATURES, KINDS, NAMES, SCHEMA_MEMBERS, VALUES, Kind
from .model import SESSIONS, History, Step
from .reference import RESET, Reference

PLACEHOLDER = re.compile(r"<(?:(other|new) )?(\w+)>")
CHOICE = re.compile(r"\[([^][]*)]")
# PostgreSQL refuses DDL on a table with pending deferred checks, and Meridian does not.
OBJECT_IN_USE = "55006"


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
            and (kind.effect == "create" or kind.name in ("select", "insert") or self._chance(0.75))
        ]
        self._weights = {kind: random.choice((1, 1, 4)) for kind in self._kinds}
        # Reading the state refreshes a node's catalog, so the other nodes are left alone.
        self._observer = random.randint(1, 3)
        self._ddl_rate = random.choice((0.1, 0.4, 0.5, 0.6))
        self._block_rate = random.choice((0.3, 0.6, 0.8))
        self._savepoint_rate = random.choice((0, 0, 0.2, 0.6))
        self._race_rate = random.choice((0, 0, 0, 0.5))
        self._number = 0
        self._primary_keys = ["pk1"]
        self._favorites: dict[str, str] = {}

    def setup(self, reference: Reference) -> History:
        """Returns a serial history that populates an empty database."""
        self._random, self._favorites = Random(f"{self._seed} setup"), {}
        statements = [CREATE_ROLES] if "privileges" in self.features else []
        for number in (1, 2):
            key = (
                f"[ CONSTRAINT pk{number} PRIMARY KEY|]"
                if number == 2
                else " CONSTRAINT pk1 PRIMARY KEY"
            )
            statements.append(f"CREATE TABLE t{number} (k int{key}, a int, b int)")
            statements.append(f"INSERT INTO t{number} VALUES (1, 1, 2), (2, 2, 3), (3, [1|3], 1)")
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
        self._favorites = {pool: random.choice(names) for pool, names in NAMES.items()}
        sessions = random.sample(SESSIONS, random.choice((2, 2, 3, 3, 4)))
        reference.run("BEGIN")
        scripts = [self._session(reference, session) for session in sessions]
        reference.run("ROLLBACK")
        steps = self._nest(scripts) if self._chance(0.5) else self._shuffle(scripts)
        racing = (replace(step, races=self._chance(self._race_rate)) for step in steps)
        return History(tuple(racing), self._observer)

    def _shuffle(self, scripts: list[list[Step]]) -> list[Step]:
        """Switches sessions at any step."""
        turns = [script for script in scripts for _ in script]
        self._random.shuffle(turns)
        return [script.pop(0) for script in turns]

    def _nest(self, scripts: list[list[Step]]) -> list[Step]:
        """Runs each session between two steps of the longer ones."""
        steps: list[Step] = []
        for script in sorted(scripts, key=len, reverse=True):
            gaps = [at for at in range(1, len(steps)) if not steps[at - 1].begins]
            at = self._random.choice(gaps or [len(steps)])
            steps[at:at] = script
        return steps

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _session(self, reference: Reference, session: str) -> list[Step]:
        reference.run(f"{RESET}; SAVEPOINT generated")
        steps, kinds = self._settings(reference, session, "SET", self._kinds)
        for _ in range(self._random.choice((1, 1, 2))):
            if self._chance(self._block_rate):
                steps += self._block(reference, session, kinds)
            else:
                steps.append(self._statement(reference, session, kinds, 0.2)[0])
        # The next session either builds on this one's changes, or competes with them.
        if self._chance(0.65):
            reference.undo("generated")
        return steps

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
        read_only = self._chance(0.12)
        if read_only:
            kinds = [kind for kind in kinds if kind.effect == "read"]
        steps.insert(0, Step(session, "BEGIN READ ONLY" if read_only else "BEGIN"))
        for _ in range(self._random.choice((1, 2, 2, 3))):
            if self._chance(self._savepoint_rate):
                steps += self._subtransaction(reference, session, kinds, 1)
            else:
                steps.append(self._statement(reference, session, kinds, 0.03)[0])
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
        return steps

    def _statement(
        self, reference: Reference, session: str, kinds: list[Kind], error_rate: float
    ) -> tuple[Step, bool]:
        """Returns a statement, and whether it failed on the reference."""
        ddl, may_fail = self._chance(self._ddl_rate), self._chance(error_rate)
        kinds = [kind for kind in kinds if (kind.effect in ("create", "change")) == ddl] or kinds
        weights = [self._weights[kind] for kind in kinds]
        for kind in self._random.choices(kinds, weights, k=5):
            for _ in range(3):
                sql = self._expand(self._random.choice(kind.forms))
                argument = int(self._expand("<key>")) if "$1" in sql else None
                step = Step(session, sql, kind.name, argument)
                result = reference.ask(f"SAVEPOINT attempt; {step.text}; RELEASE attempt")
                if not result.error:
                    return step, False
                reference.undo("attempt")
                if result.error == "42601" and "syntax" in result.message:
                    raise ValueError(f"{sql}: {result}")
                if may_fail and result.error != OBJECT_IN_USE:
                    return step, True
        return Step(session, "SELECT 1", "constant"), False

    def _expand(self, form: str) -> str:
        while PLACEHOLDER.search(form):
            form = PLACEHOLDER.sub(lambda match: self._fill(match[1], match[2]), form)
        while CHOICE.search(form):
            form = CHOICE.sub(lambda match: self._random.choice(match[1].split("|")), form)
        return form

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
