"""Runs the histories of one seed at the weaker levels. Each starts from the same rows."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from ..chain import UNDECIDED, Run
from ..cluster import Demo, start
from ..model import Failure, History
from ..script import render
from ..seeds import Options, Report
from ..shrink import minimize
from .differences import KNOWN
from .generator import Generator
from .lockstep import Lockstep
from .server import Server, postgres

Check = Callable[[History], Lockstep]


@contextmanager
def checker(demo: Demo) -> Iterator[Check]:
    with postgres() as reference, start(demo) as cluster:
        tested = Server(cluster.session)
        yield lambda history: Lockstep(tested, reference, history).check()


def replay(demo: Demo, histories: list[History]) -> tuple[list[Run], Failure | None]:
    """Runs histories up to the first that does not pass."""
    runs = []
    with checker(demo) as check:
        for checked in map(check, histories):
            runs.append(checked.run)
            if checked.failure:
                return runs, checked.failure
    return runs, None


def shrink(check: Check, failed: Lockstep, attempts: int) -> Lockstep:
    def fails(histories: list[History]) -> bool:
        nonlocal failed, attempts
        if attempts <= 0 or failed.is_fatal or not histories:
            return False
        attempts -= 1
        smaller = check(histories[0])
        assert failed.failure
        if smaller.is_fatal or (smaller.failure and smaller.failure.kind == failed.failure.kind):
            failed = smaller
        return failed is smaller

    minimize([failed.run.history], fails)
    return failed


def run_seed(options: Options, seed: int, count: int) -> Report:
    report = Report()
    with checker(options.demo) as check:
        for number in range(1, count + 1):
            checked = check(Generator(seed, number, options.features).history())
            report.count(checked.run)
            name = f"seed {seed}, history {number}"
            if not checked.failure:
                report.histories["passed"] += 1
            elif (verdict := checked.failure.kind) in (UNDECIDED, KNOWN):
                report.histories[verdict] += 1
                report.messages.append(f"{verdict.upper()}: {name}\n{checked.failure.detail}\n")
            else:
                checked = shrink(check, checked, options.shrink_attempts)
                assert checked.failure
                report.histories["failed"] += 1
                report.messages.append(
                    f"FAILED: {name}\n{checked.failure.kind}: {checked.failure.detail}\n"
                    f"{render([checked.run])}\nrepeat with: {options.command(seed, number)}\n"
                )
            if checked.is_fatal:
                break
    return report
