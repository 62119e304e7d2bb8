"""A nonblocking connection that returns values as text, and errors as results."""

import select
from collections.abc import Collection

from psycopg import OperationalError, pq

from .model import Failure, Result, Step

USER = "tester"
HANG_SECONDS = 180
INT4_OID = 23

# The values of this column come from a sequence, so they are never compared.
SERIAL_COLUMN = "serial_no"


def decode(result: pq.abc.PGresult) -> Result:
    if result.status == pq.ExecStatus.FATAL_ERROR:
        code = result.error_field(pq.DiagnosticField.SQLSTATE) or b"08006"
        message = result.error_field(pq.DiagnosticField.MESSAGE_PRIMARY) or b""
        return Result(error=code.decode(), message=message.decode())
    names = {at: (result.fname(at) or b"").decode() for at in range(result.nfields)}
    names = {at: name for at, name in names.items() if name != SERIAL_COLUMN}
    rows = (
        tuple(None if (v := result.get_value(row, at)) is None else v.decode() for at in names)
        for row in range(result.ntuples)
    )
    tag = (result.command_status or b"").decode()
    return Result(tag, tuple(sorted(rows, key=str)), tuple(names.values()))


class Connection:
    def __init__(self, port: int, database: str = "meridian") -> None:
        options = f"host=127.0.0.1 port={port} user={USER} dbname={database}"
        options += f" sslmode=disable gssencmode=disable connect_timeout={HANG_SECONDS}"
        self._pq = pq.PGconn.connect(options.encode())
        if self._pq.status != pq.ConnStatus.OK:
            raise ConnectionError(self._pq.get_error_message())
        self._prepared: dict[str, str] = {}
        self._preparing: tuple[Step, str] | None = None
        self._result = Result()
        self.last_sql = ""

    def fileno(self) -> int:
        return self._pq.socket

    def close(self) -> None:
        self._pq.finish()

    def another(self) -> "Connection":
        """Opens another connection to the same database."""
        return Connection(int(self._pq.port), self._pq.db.decode())

    @property
    def pid(self) -> int:
        return self._pq.backend_pid

    @property
    def is_idle(self) -> bool:
        """Whether neither a statement nor a transaction is in progress."""
        return self._pq.transaction_status == pq.TransactionStatus.IDLE

    def send(self, step: Step) -> None:
        """Starts a step. Odd arguments use PREPARE and EXECUTE, even ones the extended protocol."""
        self.last_sql = step.sql
        if step.argument is None:
            self._pq.send_query(step.sql.encode())
        elif name := self._prepared.get(step.sql):
            if step.argument % 2:
                self._pq.send_query(f"EXECUTE {name}({step.argument})".encode())
            else:
                self._pq.send_query_prepared(name.encode(), [b"%d" % step.argument])
        else:
            name = f"statement_{len(self._prepared)}"
            self._preparing = step, name
            if step.argument % 2:
                self._pq.send_query(f"PREPARE {name}(int) AS {step.sql}".encode())
            else:
                self._pq.send_prepare(name.encode(), step.sql.encode(), [INT4_OID])

    def receive(self) -> Result | None:
        """Reads the available input, and returns the step's result if it is complete."""
        try:
            self._pq.consume_input()
        except OperationalError as error:
            raise Failure("lost connection", f"{self.last_sql}: {error}") from error
        while not self._pq.is_busy():
            if (result := self._pq.get_result()) is not None:
                self._result = decode(result)
                continue
            preparing, self._preparing = self._preparing, None
            if preparing is None or self._result.error:
                return self._result
            step, name = preparing
            self._prepared[step.sql] = name
            self.send(step)
        return None

    def ask(self, sql: str) -> Result:
        """Runs a statement that may fail."""
        self.send(Step("", sql))
        while True:
            readable([self], None)
            if result := self.receive():
                return result

    def run(self, sql: str) -> Result:
        """Runs a statement that must succeed."""
        result = self.ask(sql)
        if result.error:
            raise Failure("unexpected error", f"{sql}: {result}")
        return result


def readable(connections: Collection[Connection], seconds: float | None) -> list[Connection]:
    """Waits for input. Without a timeout, input is due, and its absence is a hang."""
    ready, _, _ = select.select(connections, [], [], HANG_SECONDS if seconds is None else seconds)
    if not ready and seconds is None:
        statements = "; ".join(connection.last_sql for connection in connections)
        raise Failure("hang", f"no answer in {HANG_SECONDS} s: {statements}")
    return ready
