"""Clients on a server at $MERIDIAN_PORT, which .ci/clients starts."""

import os
import subprocess
import uuid
from dataclasses import dataclass, replace

import psycopg
import pytest

PORT = int(os.environ["MERIDIAN_PORT"])
POSTGRES = int(os.environ["MERIDIAN_TEST_POSTGRES"])
ADDRESS = f"host=127.0.0.1 port={PORT} user=tester dbname=meridian"

only_meridian = pytest.mark.skipif(PORT == POSTGRES, reason="PostgreSQL has no such feature")


@dataclass
class Database:
    port: int
    name: str

    @property
    def url(self):
        return f"postgresql://tester@127.0.0.1:{self.port}/{self.name}"

    def connect(self):
        return psycopg.connect(self.url, autocommit=True)

    def rows(self, query):
        with self.connect() as connection:
            return connection.execute(query).fetchall()

    def psql(self, script):
        return run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", self.url, input=script)

    def on_another_node(self):
        """The demo's nodes have consecutive ports."""
        return self if self.port == POSTGRES else replace(self, port=self.port + 1)


def run(*command, **options):
    """The output of a program, which must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def new_database():
    """Creates empty databases, and drops them after the test."""
    created = []

    def create(port=PORT):
        created.append(Database(port, f"test_{uuid.uuid4().hex[:12]}"))
        Database(port, "meridian").psql(f"CREATE DATABASE {created[-1].name}")
        return created[-1]

    yield create
    for own in created:
        Database(own.port, "meridian").psql(f"DROP DATABASE {own.name} WITH (FORCE)")


@pytest.fixture
def database(new_database):
    return new_database()


@pytest.fixture
def connection():
    """A session with no tables of an earlier test."""
    with psycopg.connect(ADDRESS) as connection:
        drop_everything(connection)
        yield connection


def drop_everything(connection):
    tables = "SELECT tablename FROM pg_catalog.pg_tables WHERE schemaname = 'public'"
    names = [name for (name,) in connection.execute(tables)]
    if names:
        connection.execute("DROP TABLE " + ", ".join(f'"{name}"' for name in names) + " CASCADE")
    connection.commit()
