"""Runs every indented line of some Markdown pages, in a shell or in psql, beside a new demo.

    python3 tests/printed_commands/run.py PAGE...      # in the root of a checkout

With MERIDIAN_BINARY, that binary is used, and the cargo commands are skipped.
"""

import os
import queue
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

ROOT = Path.cwd()
BINARY = os.environ.get("MERIDIAN_BINARY")

# The words by which the text chooses a session, with that session and its port.
SESSIONS = {
    "us-east": ("first", 5433),
    "first session": ("first", 5433),
    "second session": ("second", 5433),
    "eu-west": ("eu-west", 5435),
}
# Seconds between two statements; some examples read the past.
TYPING = 1.0
DONE = "-- done"


class Process:
    """A program whose output is read line by line."""

    def __init__(self, command: list[str], folder: Path) -> None:
        self.child = subprocess.Popen(
            command,
            cwd=folder,
            text=True,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        self.lines: queue.Queue[str | None] = queue.Queue()
        threading.Thread(target=self.collect, daemon=True).start()

    def collect(self) -> None:
        for line in self.child.stdout or ():
            self.lines.put(line)
        self.lines.put(None)

    def read_until(self, marker: str, timeout: float | None) -> str:
        output = ""
        while (line := self.lines.get(timeout=timeout)) is not None:
            if marker in line:
                return output
            output += line
        sys.exit(f"{self.child.args!r} has ended:\n{output}")

    def close(self) -> None:
        self.child.send_signal(signal.SIGTERM)
        self.child.wait()


class Psql(Process):
    is_waiting = False

    def run(self, statement: str, comment: str) -> None:
        """The comment may say `waits`, or start with the expected SQLSTATE."""
        self.finish()
        print(f"{statement}\n\\echo {DONE}", file=self.child.stdin, flush=True)
        self.is_waiting = comment == "waits"
        if not self.is_waiting:
            self.expect(re.findall(r"^[0-9P][0-9A-Z]{4}\b", comment))
        time.sleep(TYPING)
        if self.is_waiting and not self.lines.empty():
            sys.exit("the statement did not wait")

    def finish(self) -> None:
        if self.is_waiting:
            self.is_waiting = False
            self.expect([])

    def expect(self, errors: list[str]) -> None:
        output = self.read_until(DONE, timeout=60)
        print(output, end="")
        if re.findall(r"(?:ERROR|FATAL|error): +(\w+)", output) != errors:
            sys.exit(f"the expected errors are {errors}")


def commands(page: str) -> Iterator[tuple[str, str, tuple[str, int]]]:
    """Each command or statement, with its comment and the session that the text has named last."""
    session, pending = SESSIONS["us-east"], ""
    for line in page.replace("\\\n", "").splitlines():
        if not line.startswith("    "):
            if pending:
                sys.exit(f"neither a command nor a statement: {pending}")
            names = re.findall("|".join(SESSIONS), "us-east" if line.startswith("#") else line)
            session = SESSIONS[names[-1]] if names else session
        elif re.match(r"    [a-z\\]", line) and not pending:
            yield line.strip(), "", session
        else:
            code, _, comment = line.partition("--")
            pending += code.rstrip() + "\n"
            if pending.endswith(";\n") and pending.count("$$") != 1:
                yield pending.strip(), comment.strip(), session
                pending = ""


def run_page(page: str, folder: Path, cleanup: ExitStack) -> None:
    (folder / "examples").symlink_to(ROOT / "examples")
    sessions: dict[tuple[str, int], Psql] = {}
    for text, comment, session in commands(page):
        print(f"$ {text}", flush=True)
        match shlex.split(text, comments=True) if text[0].islower() else []:
            case ["cargo", "run"] as words:
                # The data folder must not be the checkout's own.
                demo = Process(
                    [BINARY] if BINARY else [*words, "--manifest-path", f"{ROOT}/Cargo.toml"],
                    folder,
                )
                cleanup.callback(demo.close)
                demo.read_until("Press Ctrl-C", timeout=None)
            case ["cargo", *_] if BINARY:
                print("skipped")
            case ["cargo", *_] as words:
                environment = os.environ | {"CARGO_INSTALL_ROOT": str(folder)}
                subprocess.run(words, cwd=ROOT, check=True, env=environment)
            case ["meridian", *arguments]:
                subprocess.run(
                    [BINARY or f"{folder}/bin/meridian", *arguments], cwd=folder, check=True
                )
            case ["psql", *_] | [] as words:
                if words or session not in sessions:
                    connect = words or ["psql", "-h", "127.0.0.1", "-p", str(session[1])]
                    sessions[session] = Psql([*connect, "-X", "-v", "VERBOSITY=verbose"], folder)
                    cleanup.callback(sessions[session].close)
                stopped = [5432 + int(node) for node in re.findall(r"stop_node\((\d)\)", text)]
                for ended in [it for it in sessions if it[1] in stopped]:
                    sessions.pop(ended).finish()
                sessions[session].run("" if words else text, comment)
            case _:
                sys.exit("this command is unknown")
    for psql in sessions.values():
        psql.finish()


if __name__ == "__main__":
    for name in sys.argv[1:]:
        with tempfile.TemporaryDirectory() as temporary, ExitStack() as stack:
            run_page(Path(name).read_text(), Path(temporary), stack)
