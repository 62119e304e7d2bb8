"""Tests of the step-by-step comparison, with a second PostgreSQL database in Meridian's place."""

import unittest
from dataclasses import replace
from unittest.mock import patch

from ..model import Step
from ..script import parse
from .lockstep import Lockstep, deadlocked
from .server import Server, postgres

SCRIPT = """
    a1: BEGIN
    a1: UPDATE item SET a = 5 WHERE k = 1
    b2: BEGIN ISOLATION LEVEL READ COMMITTED
    b2: SELECT k FROM item WHERE k = 1 FOR KEY SHARE
    b2: SELECT a FROM item WHERE k = 1 FOR SHARE
    b2: UPDATE item SET b = 7 WHERE k = 2
    b2: COMMIT
    a1: COMMIT
"""


class LockstepTest(unittest.TestCase):
    def setUp(self) -> None:
        self.tested, self.reference = self.enterContext(postgres()), self.enterContext(postgres())

    def verdict(self, right: str, wrong: str) -> str:
        def send(step: Step) -> None:
            Server.send(self.tested, replace(step, sql=step.sql.replace(right, wrong)))

        with patch.object(self.tested, "send", send):
            failure = Lockstep(self.tested, self.reference, parse(SCRIPT)[0]).check().failure
        return failure.kind if failure else "passed"

    def test_each_kind_of_difference_is_found(self) -> None:
        self.assertEqual(self.verdict("FOR SHARE", ""), "missing wait")
        self.assertEqual(self.verdict("KEY SHARE", "SHARE"), "needless wait")
        self.assertEqual(self.verdict("READ COMMITTED", "REPEATABLE READ"), "different result")
        self.assertEqual(self.verdict("b = 7", "b = 8"), "different rows")
        self.assertEqual(self.verdict("", ""), "passed")


class DeadlockTest(unittest.TestCase):
    def test_only_the_members_of_a_cycle_are_deadlocked(self) -> None:
        self.assertEqual(deadlocked({"a": {"b"}, "b": {"c"}}), set())
        self.assertEqual(deadlocked({"a": {"b"}, "b": {"a"}, "c": {"a"}}), {"a", "b"})
