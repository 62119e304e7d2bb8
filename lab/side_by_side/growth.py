"""Whether Meridian's CPU time grows with the number of deleted rows or of tables."""

import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from statistics import median

import clusters
from clusters import Cluster, run

DELETIONS = (20_000, 200_000)
ROWS_PER_DELETE = 1_000
QUERIES = 5_000
# Lets the replicas finish the deletions, so that their cost is not charged to the queries.
SECONDS_AFTER_DELETIONS = 12

TABLES = (50, 500)
TIMED_TABLES = 20
SECONDS_BEFORE_IDLE = 35
IDLE_SECONDS = 15


def _execute(cluster: Cluster, statements: Iterable[str]) -> None:
    """Runs each statement as its own transaction, all in one session."""
    commands = [f"--command={statement}" for statement in statements]
    run("psql", "-X", "-v", "ON_ERROR_STOP=1", cluster.url, *commands)


def _cpu_ms(cluster: Cluster, work: Callable[..., object], *arguments: object) -> float:
    before = cluster.cpu_seconds()
    work(*arguments)
    return (cluster.cpu_seconds() - before) * 1000


def _queue(cluster: Cluster, rounds: int) -> list[str]:
    rows = max(DELETIONS) + ROWS_PER_DELETE
    create = "CREATE TABLE job (id int PRIMARY KEY, payload text)"
    _execute(cluster, [create, f"INSERT INTO job SELECT n, 'x' FROM generate_series(1, {rows}) n"])
    script = Path(__file__).resolve().with_name("first_job.pgbench")
    pgbench = ("pgbench", "-n", "-f", script, "-t", str(QUERIES), cluster.url)
    cells = []
    for deleted, goal in zip((0, *DELETIONS), DELETIONS, strict=False):
        _execute(
            cluster,
            (
                f"DELETE FROM job WHERE id > {low} AND id <= {low + ROWS_PER_DELETE}"
                for low in range(deleted, goal, ROWS_PER_DELETE)
            ),
        )
        time.sleep(SECONDS_AFTER_DELETIONS)
        cost = median(_cpu_ms(cluster, run, *pgbench) for _ in range(rounds)) / QUERIES
        cells.append(f"{cost:.2f} ms after {goal:,} deletions")
    return cells


def _create_tables(cluster: Cluster, numbers: range) -> None:
    steps = ("CREATE TABLE t{} (id int PRIMARY KEY)", "INSERT INTO t{} VALUES (1)")
    _execute(cluster, (step.format(number) for number in numbers for step in steps))


def _idle(cluster: Cluster, tables: int) -> str:
    time.sleep(SECONDS_BEFORE_IDLE)
    share = _cpu_ms(cluster, time.sleep, IDLE_SECONDS) / (IDLE_SECONDS * 1000)
    return f"{share:.1%} of a core with {tables} tables"


def _tables(cluster: Cluster) -> tuple[list[str], list[str]]:
    """The cost of a new table, and that of the idle cluster before and afterwards."""
    empty, cells, count = _idle(cluster, 0), [], 0
    for existing in TABLES:
        _create_tables(cluster, range(count, existing))
        count = existing + TIMED_TABLES
        cost = _cpu_ms(cluster, _create_tables, cluster, range(existing, count)) / TIMED_TABLES
        cells.append(f"{cost:.0f} ms beside {existing} tables")
    return cells, [empty, _idle(cluster, count)]


def table(system: str, binary: Path, rounds: int) -> str:
    """Measures deletions on one new cluster and tables on another. Returns a Markdown table."""
    with (
        tempfile.TemporaryDirectory() as folder,
        clusters.meridian(Path(folder), binary, system) as cluster,
    ):
        queue = _queue(cluster, rounds)
    with (
        tempfile.TemporaryDirectory() as folder,
        clusters.meridian(Path(folder), binary, system) as cluster,
    ):
        created, idle = _tables(cluster)
    rows = [
        ["`SELECT id FROM job ORDER BY id LIMIT 1`", *queue],
        ["CREATE TABLE and one INSERT", *created],
        ["none", *idle],
    ]
    heading = ["| work | smaller case | larger case |", "|---|---|---|"]
    return "\n".join([*heading, *(f"| {' | '.join(row)} |" for row in rows)])
