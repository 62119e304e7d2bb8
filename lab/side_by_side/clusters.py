"""Three-replica clusters on loopback, and the CPU time and memory of their processes."""

import contextlib
import os
import re
import secrets
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

POSTGRES_BIN = Path("/usr/lib/postgresql/15/bin")
NODES = (1, 2, 3)


class BenchmarkError(Exception):
    """A server or a client failed."""


def run(*command: str | Path, cwd: Path | None = None) -> str:
    """Runs a command, and returns what it printed."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=cwd)
    if done.returncode != 0:
        code, output = done.returncode, done.stdout[-2000:] + done.stderr[-2000:]
        ending = f"was killed by signal {-code}" if code < 0 else f"failed with status {code}"
        raise BenchmarkError(f"{command[0]} {ending}:\n{output}")
    return done.stdout


@dataclass(frozen=True)
class Cluster:
    """A running cluster. Clients connect to its first node, or to etcd's leader."""

    port: int
    pids: list[int]
    user: str = ""
    is_meridian: bool = False

    @property
    def url(self) -> str:
        return f"postgres://{self.user}@127.0.0.1:{self.port}/{self.user}"

    def cpu_seconds(self) -> float:
        """The CPU time of all servers and of their children, including those that have ended."""
        stats = [_stat(pid) for root in self.pids for pid in _family(root)]
        return sum(int(ticks) for stat in stats for ticks in stat[11:15]) / os.sysconf("SC_CLK_TCK")

    def memory_bytes(self) -> int:
        """The memory of the largest node; pages that its processes share count once."""
        return max(sum(_proportional_size(pid) for pid in _family(root)) for root in self.pids)


def _read(pid: int, name: str) -> str:
    try:
        return Path(f"/proc/{pid}/{name}").read_text()
    except OSError:
        return ""


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat from the state on."""
    return _read(pid, "stat").rpartition(") ")[2].split()


def _family(root: int) -> list[int]:
    pids = (int(entry) for entry in os.listdir("/proc") if entry.isdigit())
    return [root, *(pid for pid in pids if _stat(pid)[1:2] == [str(root)])]


def _proportional_size(pid: int) -> int:
    lines = _read(pid, "smaps_rollup").splitlines()
    return sum(int(line.split()[1]) * 1024 for line in lines if line.startswith("Pss:"))


def _wait_until(ready: Callable[[], object], folder: Path) -> None:
    for _ in range(300):
        with contextlib.suppress(BenchmarkError):
            ready()
            return
        time.sleep(0.1)
    logs = "".join(log.read_text()[-2000:] for log in folder.glob("*.log"))
    raise BenchmarkError(f"the cluster did not start:\n{logs}")


@contextlib.contextmanager
def _processes(folder: Path, commands: list[list[str]]) -> Iterator[list[int]]:
    started = []
    try:
        for node, command in zip(NODES, commands, strict=True):
            with (folder / f"{node}.log").open("w") as log:
                started.append(subprocess.Popen(command, stdout=log, stderr=log, cwd=folder))
        yield [process.pid for process in started]
    finally:
        for process in started:
            process.kill()
            process.wait()


@contextlib.contextmanager
def _environment(variables: dict[str, str]) -> Iterator[None]:
    """Sets variables for the clients that are started meanwhile."""
    before = dict(os.environ)
    os.environ.update(variables)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


@contextlib.contextmanager
def meridian(
    folder: Path, binary: Path, system: str, *, port: int = 5451, read_committed: bool = False
) -> Iterator[Cluster]:
    """Three processes with ε = 0 and otherwise default settings."""
    protocol, tls = "calvin" if system == "Calvin" else "commit_wait", system == "Meridian+TLS"
    password = secrets.token_hex()
    with _environment({"MERIDIAN_PASSWORD": password}):
        options = ["--port", str(port), "--regions", "r1,r2,r3", "--protocol", protocol]
        options += ["--isolation", "postgres"] if read_committed else []
        run(binary, "init", folder, *options)
    for n in NODES:
        path = folder / f"node{n}.toml"
        text = re.sub(r"epsilon = .*", 'epsilon = "0ms"', path.read_text())
        path.write_text(text if tls else re.sub(r"\[security\]\n(.+\n)+", "", text))
    login = {"PGPASSWORD": password, "PGSSLROOTCERT": str(folder / "ca.crt")} if tls else {}
    commands = [[str(binary), "start", "--config", f"node{n}.toml"] for n in NODES]
    with _processes(folder, commands) as pids, _environment(login):
        cluster = Cluster(port, pids, "admin" if tls else "meridian", is_meridian=True)
        _wait_until(lambda: run("psql", "-X", cluster.url, "-c", "SELECT 1"), folder)
        yield cluster


@contextlib.contextmanager
def etcd(folder: Path) -> Iterator[Cluster]:
    """Three members with default settings."""
    peers = ",".join(f"e{n}=http://127.0.0.1:756{n}" for n in NODES)
    commands = [
        f"etcd --name e{n} --initial-cluster {peers} --listen-peer-urls http://127.0.0.1:756{n} "
        f"--initial-advertise-peer-urls http://127.0.0.1:756{n} "
        f"--listen-client-urls http://127.0.0.1:556{n} "
        f"--advertise-client-urls http://127.0.0.1:556{n}".split()
        for n in NODES
    ]
    etcdctl = ["etcdctl", "--endpoints", ",".join(f"127.0.0.1:556{n}" for n in NODES), "endpoint"]
    with _processes(folder, commands) as pids:
        _wait_until(lambda: run(*etcdctl, "health"), folder)
        members = [line.split(", ") for line in run(*etcdctl, "status").splitlines()]
        leader = next(member[0] for member in members if member[4] == "true")
        yield Cluster(int(leader.rpartition(":")[2]), pids)


@contextlib.contextmanager
def postgres(folder: Path, *, read_committed: bool = False) -> Iterator[Cluster]:
    """A primary and two standbys, one of which must have each commit on its disk."""
    is_root = os.geteuid() == 0
    if is_root:
        shutil.chown(folder, "postgres")

    def tool(name: str, *arguments: str) -> None:
        user = ["runuser", "-u", "postgres", "--"] if is_root else []
        run(*user, POSTGRES_BIN / name, *arguments, cwd=folder)

    def start(node: int) -> None:
        options = f"-p 550{node} -c cluster_name=s{node}"
        tool("pg_ctl", "-D", str(node), "-l", f"{node}.log", "-o", options, "-w", "start")

    tool("initdb", "-D", "1", "-A", "trust", "-U", "postgres")
    level = "read committed" if read_committed else "serializable"
    with (folder / "1/postgresql.conf").open("a") as settings:
        settings.write(
            "listen_addresses = '127.0.0.1'\nunix_socket_directories = ''\nshared_buffers = 512MB\n"
            "max_wal_size = 4GB\nmax_connections = 250\nmax_pred_locks_per_transaction = 4096\n"
            f"default_transaction_isolation = '{level}'\n"
            "synchronous_standby_names = 'ANY 1 (s2, s3)'\n"
        )
    try:
        start(1)
        for node in NODES[1:]:
            primary = "host=127.0.0.1 port=5501 user=postgres"
            tool("pg_basebackup", "-d", primary, "-D", str(node), "-R", "-c", "fast")
            start(node)
        pids = [int((folder / f"{n}/postmaster.pid").read_text().split()[0]) for n in NODES]
        yield Cluster(5501, pids, "postgres")
    finally:
        for node in NODES:
            with contextlib.suppress(BenchmarkError):
                tool("pg_ctl", "-D", str(node), "-m", "immediate", "stop")
