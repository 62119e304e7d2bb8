"""Starts a three-node demo in memory, and holds the connections to it."""

import os
import random
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from pathlib import Path

from .connection import HANG_SECONDS, USER, Connection

PROTOCOLS = ("commit_wait", "two_phase", "calvin", "optimistic", "parallel_commit", "hlc", "oracle")
START_ATTEMPTS = 5
# Below the range from which the kernel assigns ports to clients.
PORTS = range(27000, 32000, 3)


@dataclass(frozen=True)
class Demo:
    """The demo's options."""

    binary: str
    protocol: str
    topology: str
    epsilon: str
    isolation: str
    lock_policy: str
    skew: str | None = None

    @property
    def flags(self) -> list[str]:
        flags = ["--protocol", self.protocol, "--topology", self.topology]
        flags += ["--epsilon", self.epsilon, "--isolation", self.isolation]
        return [*flags, "--lock-policy", self.lock_policy]

    @property
    def respects_real_time(self) -> bool:
        return self.protocol != "two_phase"

    @property
    def permits_reversal(self) -> bool:
        return self.protocol == "hlc" and self.skew is not None


class Cluster:
    def __init__(self, demo: Demo, port: int) -> None:
        self.demo = demo
        self._port = port
        self._sessions: dict[str, Connection] = {}
        admin = self.session("observer1")
        if demo.skew:
            admin.run(f"SELECT meridian.set_clock(1, offset => '{demo.skew}')")
            admin.run(f"SELECT meridian.set_clock(3, offset => '-{demo.skew}')")
        if not demo.respects_real_time:
            admin.run("CREATE TABLE barrier (id int PRIMARY KEY, passes int)")
            admin.run("INSERT INTO barrier VALUES (1, 0)")

    def session(self, name: str) -> Connection:
        """Returns the connection of a session, whose name ends with the number of its node."""
        if name not in self._sessions:
            self._sessions[name] = Connection(self._port + int(name[-1]) - 1)
        return self._sessions[name]

    def create_user(self) -> None:
        """Makes the sessions' user a role, so that other roles can use its views.

        Nodes then reload the catalog in the background, which hides stale caches. Chains without
        roles therefore do not call this.
        """
        self.session("observer1").run(f"CREATE ROLE {USER} SUPERUSER LOGIN")
        self.barrier(["observer1"])

    def barrier(self, sessions: Iterable[str]) -> None:
        """Orders each session after those that passed earlier, if real time does not do so."""
        if not self.demo.respects_real_time:
            for name in sessions:
                self.session(name).run("UPDATE barrier SET passes = passes + 1 WHERE id = 1")

    def close(self) -> None:
        for connection in self._sessions.values():
            connection.close()


def is_ready(process: subprocess.Popen[bytes], log: Path) -> bool:
    """Waits until the demo accepts connections or exits."""
    deadline = time.monotonic() + HANG_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        if b"Press Ctrl-C" in log.read_bytes():
            return True
        time.sleep(0.02)
    return False


@contextmanager
def start(demo: Demo) -> Iterator[Cluster]:
    """Runs a new demo. If its ports are in use it exits, and others are tried."""
    command = [demo.binary, "demo", "--ephemeral", "--http", "off", "--nodes", "3", *demo.flags]
    with tempfile.TemporaryDirectory() as folder:
        log = Path(folder, "log")
        for _ in range(START_ATTEMPTS):
            port = random.SystemRandom().choice(PORTS)
            with log.open("w") as output:
                process = subprocess.Popen(
                    [*command, "--port", str(port)],
                    env={**os.environ, "TMPDIR": folder},
                    stdin=subprocess.DEVNULL,
                    stdout=output,
                    stderr=output,
                )
            try:
                if is_ready(process, log):
                    with closing(Cluster(demo, port)) as cluster:
                        yield cluster
                    return
            finally:
                process.kill()
                process.wait()
        raise RuntimeError(f"the demo did not start: {log.read_text()}")
