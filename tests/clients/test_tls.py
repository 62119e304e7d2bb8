"""libpq on a node that requires TLS and passwords."""

import os
import subprocess

import psycopg
import pytest

from conftest import PORT, only_meridian, run


@only_meridian
def test_a_login_is_bound_to_the_nodes_certificate(tmp_path):
    binary, port = os.environ["MERIDIAN_BINARY"], PORT + 20
    environment = {**os.environ, "MERIDIAN_PASSWORD": "secret"}
    run(binary, "init", tmp_path / "cluster", "--nodes", "1", "--port", str(port), env=environment)
    start = [binary, "start", "--config", tmp_path / "cluster/node1.toml"]
    address = f"host=127.0.0.1 port={port} user=admin dbname=meridian sslmode=require"
    with subprocess.Popen(start, stdout=subprocess.PIPE, text=True) as node:
        try:
            assert any("Press Ctrl-C" in line for line in node.stdout)
            for binding in ["require", "disable"]:
                for version in ["TLSv1.2", "TLSv1.3"]:
                    options = {"channel_binding": binding, "ssl_max_protocol_version": version}
                    with psycopg.connect(address, password="secret", **options) as connection:
                        assert connection.execute("SELECT current_user").fetchone() == ("admin",)
                    with pytest.raises(psycopg.OperationalError, match="authentication failed"):
                        psycopg.connect(address, password="wrong", **options)
        finally:
            node.kill()
