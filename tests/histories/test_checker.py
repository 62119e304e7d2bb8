"""Tests of the checker on histories that are known to be right or wrong. They need PostgreSQL."""

import unittest
from dataclasses import replace

from .chain import Run
from .checker import Checker
from .invariants import check_conflicts, check_state
from .model import Event, Failure, History, Result, Step, transactions
from .reference import empty_database
from .script import parse, render
from .shrink import minimize
from .state import State, read_state

Line = tuple[str, str, Result]

READ = "SELECT a FROM t1"
WRITE = "UPDATE t1 SET a = 2"
UPDATED = Result("UPDATE 1")


def value(number: int) -> Result:
    return Result("SELECT 1", ((str(number),),))


def command(session: str, sql: str) -> Line:
    return session, sql, Result(sql.split()[0])


def events(*lines: Line) -> list[Event]:
    return [
        Event(Step(session, sql), result, 2 * at, 2 * at + 1)
        for at, (session, sql, result) in enumerate(lines)
    ]


class ConflictTest(unittest.TestCase):
    def test_only_nowait_right_after_a_rollback_may_fail_alone(self) -> None:
        def check(end: str, *lines: Line) -> None:
            holder = command("a1", "BEGIN"), ("a1", WRITE, UPDATED), command("a1", end)
            check_conflicts(transactions(events(*holder, *lines)))

        locked = Result(error="55P03")
        nowait = "b2", f"{READ} FOR UPDATE NOWAIT", locked
        check("ROLLBACK", nowait)
        self.assertRaises(Failure, check, "COMMIT", nowait)
        self.assertRaises(Failure, check, "ROLLBACK", ("b2", WRITE, UPDATED), nowait)
        self.assertRaises(Failure, check, "ROLLBACK", ("b2", WRITE, locked))
        self.assertRaises(Failure, check, "ROLLBACK", (*nowait[:2], Result(error="40001")))


class CheckerTest(unittest.TestCase):
    def setUp(self) -> None:
        self.reference = self.enterContext(empty_database())
        self.reference.run("CREATE TABLE t1 (a int); INSERT INTO t1 VALUES (1)")

    def state_after(self, sql: str) -> State:
        self.reference.run(f"BEGIN; {sql}")
        state = read_state(self.reference)
        self.reference.run("ROLLBACK")
        return state

    def accepts(
        self, effect: str, *lines: Line, real_time: bool = True, reversal: bool = False
    ) -> bool:
        checker = Checker(self.reference, self.state_after(effect), real_time, reversal)
        return checker.check(transactions(events(*lines)))

    def test_serial_order_may_differ_from_commit_order(self) -> None:
        lines = command("a1", "BEGIN"), ("b2", WRITE, UPDATED), ("a1", READ, value(1))
        self.assertTrue(self.accepts(WRITE, *lines, command("a1", "COMMIT")))

    def test_stale_read_needs_another_session_and_no_real_time(self) -> None:
        write = "a1", WRITE, UPDATED
        self.assertFalse(self.accepts(WRITE, write, ("b2", READ, value(1))))
        self.assertFalse(self.accepts(WRITE, write, ("a1", READ, value(1)), real_time=False))
        self.assertTrue(self.accepts(WRITE, write, ("b2", READ, value(1)), real_time=False))

    def test_reversal_does_not_permit_a_stale_read(self) -> None:
        write = "a1", WRITE, UPDATED
        self.assertFalse(self.accepts(WRITE, write, ("b2", READ, value(1)), reversal=True))
        create = "CREATE TABLE t2 AS SELECT 5 AS a"
        lines = (
            command("c3", "BEGIN"),
            ("c3", READ, value(1)),
            write,
            ("b2", create, Result("SELECT 1")),
            ("c3", "TABLE t2", value(5)),
            command("c3", "COMMIT"),
        )
        self.assertFalse(self.accepts(f"{WRITE}; {create}", *lines))
        self.assertTrue(self.accepts(f"{WRITE}; {create}", *lines, reversal=True))

    def test_reads_of_a_subtransaction_count_if_the_transaction_commits(self) -> None:
        lines = (
            command("a1", "BEGIN"),
            ("a1", READ, value(1)),
            ("b2", WRITE, UPDATED),
            command("a1", "SAVEPOINT s"),
            ("a1", READ, value(2)),
            command("a1", "ROLLBACK TO s"),
        )
        self.assertFalse(self.accepts(WRITE, *lines, command("a1", "COMMIT")))
        self.assertTrue(self.accepts(WRITE, *lines, ("a1", "COMMIT", Result(error="40001"))))

    def test_errors_other_than_conflicts_need_an_explanation(self) -> None:
        self.assertFalse(self.accepts("", ("a1", READ, Result(error="42P01"))))
        self.assertTrue(self.accepts("", ("a1", "TABLE t2", Result(error="42P01"))))
        self.assertTrue(self.accepts("", ("a1", WRITE, Result(error="40001"))))

    def test_skip_locked_may_omit_rows_but_not_change_them(self) -> None:
        skipping = f"{READ} FOR UPDATE SKIP LOCKED"
        self.assertTrue(self.accepts("", ("a1", skipping, Result("SELECT 0"))))
        self.assertFalse(self.accepts("", ("a1", skipping, value(2))))
        self.assertFalse(self.accepts("", ("a1", f"{READ} FOR UPDATE", Result("SELECT 0"))))

    def test_final_state_covers_rows_and_catalog(self) -> None:
        for effect in (
            WRITE,
            "GRANT SELECT ON t1 TO PUBLIC",
            "ALTER TABLE t1 ADD CHECK (a <> 3)",
            "ALTER TABLE t1 ALTER a SET DEFAULT 3",
            "CREATE INDEX ON t1 (a)",
            "CREATE FUNCTION f1() RETURNS int LANGUAGE sql AS 'SELECT 1'",
            "CREATE ROLE role_a",
        ):
            with self.subTest(effect):
                self.assertFalse(self.accepts(effect))

    def test_rows_must_satisfy_constraints(self) -> None:
        state = self.state_after("ALTER TABLE t1 ADD PRIMARY KEY (a), ADD CHECK (a <> 3)")
        check_state(state)
        for rows in ((("3",),), ((None,),), (("1",), ("1",))):
            state.rows["public.t1"] = replace(state.rows["public.t1"], rows=rows)
            self.assertRaises(Failure, check_state, state)


class ScriptTest(unittest.TestCase):
    SCRIPT = "a1: BEGIN\nb2& SELECT $1 \\bind 2\na1: SELECT 1\na1: SELECT 2\na1: COMMIT"

    def test_printed_script_can_be_read(self) -> None:
        histories = parse(self.SCRIPT)
        self.assertEqual(parse(render([Run(history) for history in histories])), histories)

    def test_shrinking_keeps_blocks_closed(self) -> None:
        def fails(histories: list[History]) -> bool:
            return any(step.sql == "SELECT 2" for history in histories for step in history.steps)

        expected = parse("a1: BEGIN\na1: SELECT 2\na1: COMMIT")
        self.assertEqual(minimize(parse(self.SCRIPT), fails), expected)
