"""The rows of the benchmark: how each loads its data and drives a cluster."""

import json
import re
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from clusters import BenchmarkError, Cluster, run

KEYS = 100_000
# Meridian's balancer moves a leader after it has seen 5 s of requests, and acts every 2 s.
TPCC_WARM_UP_SECONDS = 10


@dataclass(frozen=True)
class Options:
    binary: Path
    seconds: int
    clients: int
    warehouses: int
    scale: int


@dataclass(frozen=True)
class Throughput:
    """What a client reports. `transactions` includes those of any warm-up."""

    per_second: float
    transactions: float
    p99_ms: float | None


Driver = Callable[[Cluster], Throughput]


@dataclass(frozen=True)
class Row:
    name: str
    drive: Driver
    # Rows with the same loader share their data.
    load: Callable[[Cluster], object]
    # If there is one, the row is compared with etcd instead of PostgreSQL.
    drive_etcd: Driver | None = None
    # Whether it measures the loading itself.
    is_load: bool = False
    # Whether every system runs it at READ COMMITTED instead of SERIALIZABLE.
    is_read_committed: bool = False


def _number(pattern: str, text: str) -> float:
    found = re.search(pattern, text)
    if found is None:
        raise BenchmarkError(f"unexpected output:\n{text}")
    return float(found[1])


class Workloads:
    def __init__(self, options: Options) -> None:
        self.options = options

    def rows(self) -> list[Row]:
        clients = self.options.clients

        def builtin(script: str, count: int, protocol: str = "prepared") -> Row:
            name = f"pgbench {script}, {count} client{'s' * (count != 1)}"
            name += "" if protocol == "prepared" else f", {protocol} protocol"
            return Row(name, self.pgbench(count, "-b", script, "-M", protocol), self.load_pgbench)

        def one_key(count: int) -> Row:
            name = f"update of one key, {count} clients"
            return Row(name, self.update_key(count), self.load_keys, self.put_key(count))

        tpcb = builtin("tpcb-like", clients)
        return [
            Row(
                f"pgbench -i -s {self.options.scale}",
                self.timed_load,
                self.load_pgbench,
                is_load=True,
            ),
            Row("GROUP BY over all accounts", self.group_accounts, self.load_pgbench),
            builtin("select-only", clients),
            builtin("simple-update", clients),
            builtin("tpcb-like", 1),
            tpcb,
            builtin("tpcb-like", clients, "simple"),
            builtin("simple-update", 200),
            replace(tpcb, name=f"{tpcb.name}, READ COMMITTED", is_read_committed=True),
            Row("TPC-C, statements", self.tpcc(), self.load_tpcc),
            Row("TPC-C, procedures", self.tpcc("--procedures"), self.load_tpcc),
            Row(f"sysbench oltp_read_write, {clients} threads", self.sysbench, self.load_sysbench),
            one_key(clients),
            one_key(64),
        ]

    def load_pgbench(self, cluster: Cluster) -> None:
        run("pgbench", "-i", "-q", "-s", str(self.options.scale), cluster.url)

    def timed_load(self, cluster: Cluster) -> Throughput:
        """Counts each account as a transaction."""
        began, accounts = time.monotonic(), self.options.scale * 100_000
        self.load_pgbench(cluster)
        return Throughput(accounts / (time.monotonic() - began), accounts, None)

    def group_accounts(self, cluster: Cluster) -> Throughput:
        script = str(Path(__file__).resolve().with_name("group_accounts.pgbench"))
        return self.pgbench(1, "-f", script)(cluster)

    def pgbench(self, clients: int, *script: str) -> Driver:
        def drive(cluster: Cluster) -> Throughput:
            with tempfile.TemporaryDirectory() as folder:
                options = f"-n -l -c {clients} -T {self.options.seconds} --max-tries 100".split()
                report = run("pgbench", *options, *script, cluster.url, cwd=Path(folder))
                lines = (line for log in Path(folder).iterdir() for line in log.open())
                times = (line.split()[2] for line in lines)
                micros = sorted(int(took) for took in times if took.isdigit())
            p99 = micros[len(micros) * 99 // 100] / 1000 if micros else None
            return Throughput(_number(r"tps = ([\d.]+)", report), len(micros), p99)

        return drive

    def load_tpcc(self, cluster: Cluster) -> None:
        size = f"--warehouses={self.options.warehouses}"
        run(self.options.binary, "workload", "tpcc", "init", "--url", cluster.url, size)
        run("psql", "-X", cluster.url, "-c", "ANALYZE")
        if cluster.is_meridian:
            # The loader pins the warehouses to the regions in turn, for terminals in each region.
            # Here all terminals connect to one node, so the balancer chooses the leaders.
            unpin = "SELECT meridian.place('warehouse', leader_region => NULL)"
            run("psql", "-X", cluster.url, "-c", unpin)
        warm_up = Workloads(replace(self.options, seconds=TPCC_WARM_UP_SECONDS))
        warm_up.tpcc()(cluster)

    def tpcc(self, *extra: str) -> Driver:
        def drive(cluster: Cluster) -> Throughput:
            seconds, ramp = self.options.seconds, 1
            options = (
                f"--json --ramp {ramp}s --duration {seconds}s --no-wait {self.options.clients}"
            )
            command = ["workload", "tpcc", "run", "--url", cluster.url, *options.split(), *extra]
            report = json.loads(run(self.options.binary, *command))
            rate = report["per_second"]
            return Throughput(rate, rate * (seconds + ramp), report["p99_ms"])

        return drive

    def _sysbench(self, cluster: Cluster, *command: str) -> str:
        options = (
            f"--db-driver=pgsql --pgsql-host=127.0.0.1 --pgsql-port={cluster.port} "
            f"--pgsql-user={cluster.user} --pgsql-db={cluster.user} --table-size={KEYS} "
            "--rand-type=uniform --percentile=99"
        )
        return run("sysbench", "oltp_read_write", *options.split(), *command)

    def load_sysbench(self, cluster: Cluster) -> None:
        self._sysbench(cluster, "prepare")

    def sysbench(self, cluster: Cluster) -> Throughput:
        load = (f"--threads={self.options.clients}", f"--time={self.options.seconds}")
        report = self._sysbench(cluster, *load, "run")
        return Throughput(
            _number(r"transactions: +\d+ +\(([\d.]+)", report),
            _number(r"transactions: +(\d+)", report),
            _number(r"99th percentile: +([\d.]+)", report),
        )

    def load_keys(self, cluster: Cluster) -> None:
        create = "CREATE TABLE kv (k int PRIMARY KEY, v text)"
        fill = f"INSERT INTO kv SELECT k, '' FROM generate_series(1, {KEYS}) AS keys (k)"
        run("psql", "-X", "-v", "ON_ERROR_STOP=1", cluster.url, "-c", create, "-c", fill)

    def update_key(self, clients: int) -> Driver:
        script = str(Path(__file__).resolve().with_name("update_key.pgbench"))
        return self.pgbench(clients, "-f", script, "-D", f"keys={KEYS}", "-M", "prepared")

    def put_key(self, clients: int) -> Driver:
        def drive(cluster: Cluster) -> Throughput:
            options = f"-t 1 -c {clients} -d {self.options.seconds}s".split()
            script, url = (
                Path(__file__).with_name("put_key.lua"),
                f"http://127.0.0.1:{cluster.port}",
            )
            report = run("wrk", *options, "-s", script, url, "--", str(KEYS))
            done = _number(r"succeeded (\d+)", report)
            return Throughput(
                done / self.options.seconds, done, _number(r"p99 (\d+)", report) / 1000
            )

        return drive
