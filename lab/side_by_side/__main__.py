"""Runs the same workloads on Meridian, PostgreSQL 15 and etcd, with three replicas each.

Needs Linux, a release build (cargo build --release, or another binary in $MERIDIAN), and Debian's
packages postgresql-15, sysbench, etcd-server, etcd-client and wrk.
"""

import argparse
import os
import resource
import shutil
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager
from pathlib import Path

import clusters
import growth
from clusters import BenchmarkError, Cluster
from report import BASELINES, Sample, old_against_young, series, table
from workloads import Driver, Options, Row, Workloads

SYSTEMS = ("PostgreSQL", "etcd", "Meridian", "Meridian+TLS", "Calvin")
# Meridian's balancer starts 10 s after the nodes, and acts every 2 s.
BALANCED_AFTER_SECONDS = 14
WARMED_BYTES = 3 << 30


def positive(text: str) -> int:
    if int(text) < 1:
        raise ValueError(text)
    return int(text)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="lab/side-by-side", description=__doc__)
    parser.add_argument("seconds", nargs="?", type=positive, default=8, help="of each run (8)")
    parser.add_argument("clients", nargs="?", type=positive, default=8, help="of most rows (8)")
    parser.add_argument("warehouses", nargs="?", type=positive, default=2, help="of TPC-C (2)")
    parser.add_argument("--scale", type=positive, default=10, help="of pgbench (10)")
    parser.add_argument("--rounds", type=positive, default=3, help="runs of each row (3)")
    parser.add_argument("--only", nargs="+", metavar="TEXT", help="rows whose names contain these")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    mode = parser.add_mutually_exclusive_group()
    mode.add_argument(
        "--growth",
        action="store_true",
        help="instead of the rows, measure Meridian with many deleted rows and many tables",
    )
    mode.add_argument(
        "--sustained",
        type=positive,
        metavar="RUNS",
        help="run each row so many times on one cluster, and list every run",
    )
    return parser.parse_args()


def client_cpu_seconds() -> float:
    """The time of the child processes that have ended, which excludes the running servers."""
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def measure(cluster: Cluster, drive: Driver) -> Sample:
    """Runs a driver, and samples the servers' memory once a second meanwhile."""
    sizes: list[int] = []
    finished = threading.Event()

    def watch() -> None:
        while not finished.wait(1):
            sizes.append(cluster.memory_bytes())

    before, client_before = cluster.cpu_seconds(), client_cpu_seconds()
    threading.Thread(target=watch, daemon=True).start()
    try:
        done = drive(cluster)
    finally:
        finished.set()
    scale = 1000 / max(done.transactions, 1)
    cpu_ms = (cluster.cpu_seconds() - before) * scale
    client_cpu_ms = (client_cpu_seconds() - client_before) * scale
    peak = max([cluster.memory_bytes(), *sizes])
    return Sample(done.per_second, done.p99_ms, cpu_ms, peak, client_cpu_ms)


def warm_memory() -> None:
    """Writes to free memory and releases it, so that the next program finds it mapped.

    A virtual machine may return free pages to its host, which makes their next use slow. A load
    needs about a gigabyte of new pages, and took up to twice as long after such a return.
    """
    free = os.sysconf("SC_AVPHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    _ = b"x" * min(WARMED_BYTES, free // 2)


def start(
    system: str, binary: Path, folder: Path, *, read_committed: bool
) -> AbstractContextManager[Cluster]:
    if system == "etcd":
        return clusters.etcd(folder)
    if system == "PostgreSQL":
        return clusters.postgres(folder, read_committed=read_committed)
    return clusters.meridian(folder, binary, system, read_committed=read_committed)


def run_system(
    name: str, binary: Path, rows: list[Row], finish: Callable[[Cluster], None] = lambda _: None
) -> list[tuple[str, Sample]]:
    """Runs each group of rows that share their data and isolation level on a new cluster."""
    groups: dict[tuple[object, bool], list[Row]] = {}
    for row in rows:
        groups.setdefault((row.load, row.is_read_committed), []).append(row)
    samples = []
    for (_, read_committed), group in groups.items():
        with (
            tempfile.TemporaryDirectory() as folder,
            start(name, binary, Path(folder), read_committed=read_committed) as cluster,
        ):
            balanced_at = time.monotonic() + BALANCED_AFTER_SECONDS
            if name != "etcd" and not group[0].is_load:
                group[0].load(cluster)
            for row in group:
                if name.startswith("Meridian"):
                    time.sleep(max(balanced_at - time.monotonic(), 0))
                if row.is_load:
                    warm_memory()
                    # Its tables get as much time as those of an untimed load.
                    balanced_at = time.monotonic() + BALANCED_AFTER_SECONDS
                drive = row.drive_etcd if name == "etcd" and row.drive_etcd else row.drive
                sample = measure(cluster, drive)
                samples.append((row.name, sample))
                print(f"{name}, {row.name}: {sample}", file=sys.stderr)
            finish(cluster)
    return samples


def sustain(system: str, binary: Path, row: Row, runs: int) -> str:
    """Repeats a row on one cluster.

    A machine's speed can drift by more than a cluster slows down. The last run of Meridian is
    therefore followed by two at the same time as the first two runs of another cluster. The first
    of them is not reported, because that cluster has been idle and starts with empty memtables.
    """
    if system not in ("Meridian", "Calvin"):
        return series([sample for _, sample in run_system(system, binary, [row] * runs)])
    together: list[Sample] = []
    with (
        tempfile.TemporaryDirectory() as folder,
        clusters.meridian(
            Path(folder), binary, system, port=5461, read_committed=row.is_read_committed
        ) as young,
        ThreadPoolExecutor() as pool,
    ):
        row.load(young)

        def run_both(old: Cluster) -> None:
            for _ in range(2):
                together[:] = pool.map(measure, (old, young), (row.drive, row.drive))

        samples = run_system(system, binary, [row] * runs, run_both)
    return f"{series([sample for _, sample in samples])}\n\n{old_against_young(*together)}"


def rows_of(system: str, rows: list[Row]) -> list[Row]:
    if system in ("PostgreSQL", "etcd"):
        return [row for row in rows if (row.drive_etcd is not None) == (system == "etcd")]
    # Calvin has no weaker isolation levels.
    return [row for row in rows if not (system == "Calvin" and row.is_read_committed)]


def check_tools(binary: Path, systems: list[str], rows: list[Row]) -> None:
    tools = [str(binary), "psql", "pgbench"]
    tools += ["sysbench"] if any("sysbench" in row.name for row in rows) else []
    tools += [str(clusters.POSTGRES_BIN / "initdb")] if "PostgreSQL" in systems else []
    tools += ["etcd", "etcdctl", "wrk"] if "etcd" in systems else []
    if missing := [tool for tool in tools if shutil.which(tool) is None]:
        raise BenchmarkError(f"not found: {', '.join(missing)}\n\n{__doc__}")


def print_growth(binary: Path, systems: list[str], rounds: int) -> None:
    systems = [system for system in systems if system not in BASELINES]
    if not systems:
        raise BenchmarkError("--growth measures only Meridian, which --systems does not name")
    check_tools(binary, systems, [])
    for system in systems:
        print(f"{system}\n\n{growth.table(system, binary, rounds)}\n", flush=True)


def main() -> None:
    given = arguments()
    binary = Path(os.environ.get("MERIDIAN", "target/release/meridian")).resolve()
    if given.growth:
        print_growth(binary, given.systems, given.rounds)
        return
    options = Options(binary, given.seconds, given.clients, given.warehouses, given.scale)
    rows = Workloads(options).rows()
    rows = [row for row in rows if any(text in row.name for text in given.only or [""])]
    if not rows:
        raise BenchmarkError("--only matches no row")
    systems = [system for system in given.systems if rows_of(system, rows)]
    check_tools(binary, systems, rows)
    if given.sustained:
        for system in systems:
            for own in rows_of(system, rows):
                print(f"{system}, {own.name}\n\n{sustain(system, binary, own, given.sustained)}\n")
        return
    results: dict[str, dict[str, list[Sample]]] = {row.name: {} for row in rows}
    for _ in range(given.rounds):
        for system in systems:
            for row, sample in run_system(system, binary, rows_of(system, rows)):
                results[row].setdefault(system, []).append(sample)
    print(f"{given.rounds} rounds of {given.seconds} s, {os.cpu_count()} cores\n\n{table(results)}")


try:
    main()
except BenchmarkError as error:
    sys.exit(f"error: {error}")
