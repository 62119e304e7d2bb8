"""asyncpg, node-postgres, JDBC and PgBouncer."""

import asyncio
import os
import subprocess
import uuid
from dataclasses import replace
from decimal import Decimal
from pathlib import Path

import asyncpg
import psycopg

from conftest import POSTGRES, run
from test_dump import SHOP
from test_sessions import eventually

HERE = Path(__file__).parent


def test_asyncpg(database):
    database.psql(SHOP)

    async def use():
        async with asyncpg.create_pool(database.url, min_size=1, max_size=1) as pool:
            row = await pool.fetchrow("SELECT state, price FROM purchase WHERE state = $1", "open")
            assert tuple(row) == ("open", Decimal("9.50"))
            ids = [uuid.uuid4()]
            assert await pool.fetchval("SELECT $1::uuid[]", ids) == ids
            assert await pool.fetchval("SELECT $1::jsonb", '{"a":1}') == '{"a": 1}'
            async with pool.acquire() as connection, connection.transaction():
                rows = [(None, str(n), 0.5) for n in range(3)]
                await connection.copy_records_to_table("note", schema_name="audit", records=rows)
                lines = connection.cursor("SELECT line FROM audit.note WHERE ratio = $1", 0.5)
                assert sorted([row["line"] async for row in lines]) == ["0", "1", "2"]

    asyncio.run(use())


def test_node_postgres(database):
    database.psql(SHOP)
    script = """
        const client = new (require("pg").Client)(process.argv[1]);
        client.connect().then(async () => {
          const text = "SELECT id, tags, profile, since FROM customer WHERE id = ANY($1)";
          const { rows } = await client.query({ name: "one", text, values: [[1]] });
          const twice = 'INSERT INTO customer (id, "E-mail") VALUES ($1, $2)';
          const error = await client.query(twice, [1, "x"]).catch((error) => error);
          console.log(JSON.stringify(Object.values(rows[0])), error.code, error.constraint);
          await client.end();
        });
    """
    assert run("node", "-e", script, database.url) == (
        '[1,["a","b c"],{"x":[1]},"2024-01-02T03:04:05.600Z"] 23505 customer_key\n'
    )


def test_jdbc_lists_what_postgresql_does(new_database):
    def listing(database):
        database.psql(SHOP)
        url = f"jdbc:postgresql://127.0.0.1:{database.port}/{database.name}?user=tester"
        return run("java", "-cp", "/usr/share/java/postgresql.jar", HERE / "Metadata.java", url)

    expected = listing(new_database(POSTGRES))
    assert "purchase_customer_fkey" in expected
    assert listing(new_database()) == expected


def test_pgbouncer_resets_a_session(database, tmp_path):
    port, settings = 25439, tmp_path / "pgbouncer.ini"
    settings.write_text(
        f"[databases]\n* = host=127.0.0.1 port={database.port} user=tester\n"
        f"[pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n"
        "auth_type = any\ndefault_pool_size = 1\n"
    )
    as_user = ["-u", "nobody"] if os.getuid() == 0 else []
    pooled = replace(database, port=port)

    def is_up():
        try:
            return pooled.rows("SELECT 1")
        except psycopg.OperationalError:
            return False

    with subprocess.Popen(["/usr/sbin/pgbouncer", "-q", *as_user, settings]) as pool:
        try:
            eventually(is_up)
            dirty = "CREATE TEMP TABLE t (k int); PREPARE p AS SELECT 1; SET search_path = x;"
            session = pooled.psql(dirty + "SELECT pg_backend_pid(), pg_try_advisory_lock(5)")
            assert pooled.psql(dirty + "SELECT pg_backend_pid(), true") == session
            assert database.rows("SELECT pg_try_advisory_lock(5)") == [(True,)]
        finally:
            pool.kill()
