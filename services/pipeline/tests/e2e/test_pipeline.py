"""Checks the pipeline in containers, with the programs of the tutorial."""

import json
import socket
import ssl

import cli
import system
import topology
from harness import PATIENCE, check, expect, until

WORKERS = [f"pipeline-worker-{number}" for number in (1, 2, 3)]
ALL = ["pipeline-registry", "pipeline-source", *WORKERS, "pipeline-master-1", "pipeline-master-2"]


def connect(service: str, index: int = 0) -> socket.socket:
    """A connection to a published port of a service."""
    address = ("127.0.0.1", system.port("pipeline", service, index))
    return socket.create_connection(address, PATIENCE)


def last() -> dict:
    """The last result."""
    return json.loads(cli.ensemble("pipeline", "--json", "results").splitlines()[-1])


@check("pipeline: the tutorial's programs work, and a killed master is replaced")
def tutorial() -> str:
    with system.running("pipeline", *ALL):
        with connect("pipeline-source") as sender:
            expect(1 <= int(sender.recv(1024)) <= 100, "the source sends another number")
        secure = ("127.0.0.1", system.port("pipeline", "pipeline-source", 1))
        context = ssl.create_default_context(cadata=ssl.get_server_certificate(secure))
        with (
            connect("pipeline-source", 1) as plain,
            context.wrap_socket(plain, server_hostname="localhost") as sender,
        ):
            expect(1 <= int(sender.recv(1024)) <= 100, "the source sends another number by TLS")
        with connect(WORKERS[0]) as slave:
            slave.send(b"5")
            expect(slave.recv(1024) == b"25", "a worker answers another square")
        before = until("there are results", last)
        topology.kill(topology.pid(f"pipeline-{before['master']}"))
        until("another epoch has results", lambda: last()["epoch"] > before["epoch"])
        after = last()
    return f"{after['master']} after {before['master']}, in epoch {after['epoch']}"
