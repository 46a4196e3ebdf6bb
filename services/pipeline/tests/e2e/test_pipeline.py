"""Tests the pipeline in containers, with legacy clients."""

import json
import socket
import ssl

from support import cli, system, topology
from support.wait import TIMEOUT, wait_until

WORKERS = [f"pipeline-worker-{number}" for number in (1, 2, 3)]
ALL = ["pipeline-registry", "pipeline-source", *WORKERS, "pipeline-master-1", "pipeline-master-2"]


def connect(service: str, index: int = 0) -> socket.socket:
    """A connection to a published port of a service."""
    address = ("127.0.0.1", system.port("pipeline", service, index))
    return socket.create_connection(address, TIMEOUT)


def last_result() -> dict:
    """The last result that a master has reported."""
    return json.loads(cli.ensemble("pipeline", "--json", "results").splitlines()[-1])


def test_legacy_clients_are_served_and_a_killed_master_is_replaced(running):
    with running("pipeline", *ALL):
        with connect("pipeline-source") as source:
            assert 1 <= int(source.recv(1024)) <= 100
        tls_address = ("127.0.0.1", system.port("pipeline", "pipeline-source", 1))
        context = ssl.create_default_context(cadata=ssl.get_server_certificate(tls_address))
        with (
            connect("pipeline-source", 1) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as source,
        ):
            assert 1 <= int(source.recv(1024)) <= 100
        with connect(WORKERS[0]) as worker:
            worker.send(b"5")
            assert worker.recv(1024) == b"25"
        before = wait_until("there are results", last_result)
        topology.kill(topology.pid(f"pipeline-{before['master']}"))
        wait_until("a later epoch has results", lambda: last_result()["epoch"] > before["epoch"])
