"""PostgreSQL as the reference, which runs transactions one after another.

A history is one transaction there, and each of its transactions is a subtransaction. The checker
and the generator can therefore backtrack, also over DDL.
"""

import itertools
import os
import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace

from psycopg import pq

from .connection import Connection
from .dialect import agree, skipped_rows
from .model import CONFLICTS, IN_FAILED_TRANSACTION, Result, Transaction

RESET = "RESET ROLE; RESET search_path"
# Does what COMMIT would. Every deferrable constraint of the generator is initially deferred.
CHECK_DEFERRED = "SET CONSTRAINTS ALL IMMEDIATE; SET CONSTRAINTS ALL DEFERRED"
NO_EFFECT = "no effect"
ROLE = re.compile(r"\brole_[a-z]\b")
DATABASE_NUMBERS = itertools.count()


class Reference(Connection):
    """All databases share the roles, so their names get a suffix that callers do not see."""

    def __init__(self, port: int, database: str, suffix: str) -> None:
        super().__init__(port, database)
        self._suffix = suffix
        self._skipped = False
        self._pq.notice_handler = self._on_notice
        # Meridian resolves the names in a function's body only when it is called.
        self.run("SET check_function_bodies = off")

    def ask(self, sql: str) -> Result:
        result = super().ask(ROLE.sub(rf"\g<0>{self._suffix}", sql))
        rows = (tuple(v and v.replace(self._suffix, "") for v in row) for row in result.rows)
        return replace(result, rows=tuple(rows))

    def undo(self, savepoint: str) -> None:
        self.run(f"ROLLBACK TO {savepoint}; RELEASE {savepoint}")

    def attempt(self, sql: str) -> str:
        """Runs a statement in a subtransaction. Returns its SQLSTATE, NO_EFFECT, or ""."""
        self._skipped = False
        result = self.ask(f"SAVEPOINT attempt; {sql}")
        if result.error:
            self.undo("attempt")
            return result.error
        self.run("RELEASE attempt")
        return NO_EFFECT if self._skipped or result.tag.endswith(" 0") else ""

    def _on_notice(self, notice: pq.abc.PGresult) -> None:
        self._skipped |= b"skipping" in notice.error_message

    def probe(self, sql: str) -> Result:
        """Returns the result of a statement, and undoes its effects."""
        result = self.ask(f"SAVEPOINT probe; {sql}")
        self.undo("probe")
        return result

    def replay(self, transaction: Transaction) -> str | None:
        """Runs a transaction. Returns the first difference from its observed results, if any."""
        self.run("; ".join(("SAVEPOINT replay", *transaction.settings)))
        for event in transaction.events:
            step, observed = event.step, event.result
            # If a transaction commits after these errors, ROLLBACK TO has discarded the statement.
            if step.begins or observed.error in (*CONFLICTS, IN_FAILED_TRANSACTION):
                continue
            expected = observed if step.ends else self.ask(step.text)
            is_last = event is transaction.events[-1]
            if is_last and not expected.error and (deferred := self.ask(CHECK_DEFERRED)).error:
                expected = deferred
            if not agree(step, observed, expected) and not skipped_rows(step, observed, expected):
                self.undo("replay")
                return (
                    f"{step.session}: {step.text}\n"
                    f"  Meridian:   {observed}\n  PostgreSQL: {expected}"
                )
        if transaction.committed:
            self.run(f"RELEASE replay; {RESET}")
        else:
            self.undo("replay")
        return None


@contextmanager
def empty_database() -> Iterator[Reference]:
    """Creates a database in the server of `.ci/postgres`."""
    port = int(os.environ["MERIDIAN_TEST_POSTGRES"])
    suffix = f"_of_{os.getpid()}_{next(DATABASE_NUMBERS)}"
    database = f"histories{suffix}"
    with closing(Connection(port)) as admin:
        admin.run(f"CREATE DATABASE {database} TEMPLATE template0")
        try:
            with closing(Reference(port, database, suffix)) as reference:
                yield reference
        finally:
            admin.run(f"DROP DATABASE {database} WITH (FORCE)")
            roles = admin.run(f"SELECT rolname FROM pg_roles WHERE rolname ~ '{suffix}$'")
            for (role,) in roles.rows:
                admin.run(f"DROP ROLE {role}")
