"""Checks random histories of several connections against PostgreSQL."""

import argparse
import os
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from pathlib import Path

from .chain import replay
from .cluster import PROTOCOLS, Demo
from .grammar import FEATURES, KINDS
from .script import parse, render
from .seeds import HISTORIES_PER_SEED, Options, Report, run_seed
from .weak import grammar as weak_grammar
from .weak import seeds as weak_seeds


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog=".ci/histories", description=__doc__)
    add = parser.add_argument
    add("--seed", type=int, default=0, help="the first seed")
    add("--count", type=positive, default=100, help=f"histories, {HISTORIES_PER_SEED} per seed")
    add("--protocol", choices=PROTOCOLS, default="commit_wait")
    add("--isolation", choices=("serializable", "postgres"), default="serializable")
    add("--lock-policy", choices=("wait", "wound_wait"), default="wait")
    add("--jobs", type=positive, default=1, help="seeds that run at the same time")
    add("--topology", default="local", help="the demo's topology")
    add("--epsilon", default="0ms", help="the demo's clock uncertainty")
    add("--skew", help="how far node 1's clock is ahead and node 3's behind, such as 18ms")
    features = sorted({*FEATURES, *weak_grammar.FEATURES})
    add("--features", nargs="+", choices=features, help="use these instead of a random subset")
    add("--serial", action="store_true", help="look for dialect differences on one node")
    add("--shrink", type=int, default=60, help="attempts to shrink each failure")
    add("--replay", type=Path, metavar="FILE", help="run a script that a failure printed")
    given = parser.parse_args()
    is_weak = given.isolation == "postgres"
    if is_weak and (given.serial or given.protocol != "commit_wait" or given.lock_policy != "wait"):
        parser.error("--isolation postgres excludes --serial, and other protocols and policies")
    known = weak_grammar.FEATURES if is_weak else FEATURES
    if not set(given.features or ()) <= set(known):
        parser.error(f"the features of --isolation {given.isolation} are {', '.join(known)}")
    return given


def run_script(demo: Demo, path: Path) -> bool:
    histories = parse(path.read_text())
    if demo.isolation == "postgres":
        runs, failure = weak_seeds.replay(demo, histories)
    else:
        chain = replay(demo, histories)
        runs, failure = chain.runs, chain.failure
    print(render(runs))
    if failure:
        print(f"{failure.kind}: {failure.detail}")
    failed = int(failure is not None)
    print(f"{len(runs) - failed} passed, {failed} failed")
    return not failed


def print_counts(title: str, counts: Counter[str]) -> None:
    print(f"{title}: " + ", ".join(f"{name} {count}" for name, count in sorted(counts.items())))


def run_seeds(options: Options, first: int, count: int, jobs: int) -> bool:
    counts = [min(left, HISTORIES_PER_SEED) for left in range(count, 0, -HISTORIES_PER_SEED)]
    seeds = range(first, first + len(counts))
    is_weak = options.demo.isolation == "postgres"
    kinds, runner = (weak_grammar.KINDS, weak_seeds.run_seed) if is_weak else (KINDS, run_seed)
    total = Report(statements=Counter({kind.name: 0 for kind in kinds}))
    with ProcessPoolExecutor(jobs) as pool:
        for report in pool.map(partial(runner, options), seeds, counts):
            total.histories.update(report.histories)
            total.transactions.update(report.transactions)
            total.statements.update(report.statements)
            for message in report.messages:
                print(message, flush=True)
    print_counts("successful statements in committed transactions", total.statements)
    print_counts("transactions", total.transactions)
    print_counts("histories", total.histories)
    times, run = os.times(), total.histories.total()
    seconds = (times.children_user + times.children_system) / run
    print(f"CPU time per history, without PostgreSQL: {seconds:.3f} s")
    passed, failed = total.histories["passed"], total.histories["failed"]
    percent = 10 if is_weak else 5
    inconclusive = run - passed - failed > max(2, run * percent // 100)
    if inconclusive:
        print(f"more than {percent}% of the histories have no verdict")
    print(f"{passed} passed, {failed} failed")
    return not failed and not inconclusive


def main() -> bool:
    given = parse_arguments()
    demo = Demo(
        os.environ["MERIDIAN_BINARY"],
        given.protocol,
        given.topology,
        given.epsilon,
        given.isolation,
        given.lock_policy,
        given.skew,
    )
    if given.replay:
        return run_script(demo, given.replay)
    options = Options(demo, given.features, given.serial, given.shrink)
    return run_seeds(options, given.seed, given.count, given.jobs)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
