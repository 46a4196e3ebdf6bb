"""Tests the broker with legacy and new clients and workers that use libzmq."""

import contextlib
import re
import select
import socket
import sys

import pytest
import zmq

from support import cli, programs, system, topology
from support.wait import TIMEOUT, wait_until

# The order of the broker's ports in its compose.yaml.
CLIENT_INPUT, CLIENT_OUTPUT, WORKER_INPUT, WORKER_OUTPUT, SERVICE = range(5)


@pytest.fixture
def connect():
    """A function that connects a socket to a port of the broker."""
    context = zmq.Context()

    def open_socket(kind: int, index: int) -> zmq.Socket:
        opened = context.socket(kind)
        # In milliseconds.
        opened.rcvtimeo = 1000 * TIMEOUT
        opened.connect(f"tcp://127.0.0.1:{system.port('broker', 'broker', index)}")
        return opened

    yield open_socket
    context.destroy(linger=0)


def test_legacy_client_gets_the_response_of_a_legacy_worker(running, connect):
    # Without our workers, which would respond as well.
    with running("broker", "broker"):
        inputs, outputs = connect(zmq.SUB, WORKER_INPUT), connect(zmq.PUB, WORKER_OUTPUT)
        inputs.subscribe("gcd")
        client, responses = connect(zmq.REQ, CLIENT_INPUT), connect(zmq.SUB, CLIENT_OUTPUT)
        responses.subscribe("")
        responses.rcvtimeo = 100

        def response_arrives() -> bool:
            client.send_string("gcd 12 18")
            client.recv_string()
            if inputs.poll(100):
                _, first, second = inputs.recv_string().split()
                outputs.send_string(f"gcd for {first} {second} is 6")
            received = []
            with contextlib.suppress(zmq.Again):
                while True:
                    received.append(responses.recv_string())
            assert "gcd 12 18" not in received, "the request is echoed"
            return "gcd for 12 18 is 6" in received

        # Subscriptions take effect after a delay.
        wait_until("the response of the legacy worker arrives", response_arrives)


def test_client_on_the_service_port_gets_responses_of_any_worker(running, connect):
    with running("broker", "broker"), running("broker", "broker-prime", "broker-gcd"):
        worker, client = connect(zmq.REP, SERVICE), connect(zmq.REQ, SERVICE)
        # With an empty message the broker asks which requests the worker handles.
        assert worker.recv_string() == ""
        worker.send_string("reverse")
        client.send_string("reverse hello")
        worker.send_string(worker.recv_string().removeprefix("reverse ")[::-1])
        assert client.recv_string() == "olleh"
        client.send_string("isprime 7")
        assert client.recv_string() == "7 is prime"


def test_our_client_and_worker_use_a_legacy_server(tmp_path):
    """The server does only what Lab 3 describes: it forwards each message unchanged."""
    with contextlib.ExitStack() as stack:
        context = zmq.Context()
        stack.callback(context.destroy, linger=0)
        sockets = [context.socket(kind) for kind in (zmq.REP, zmq.PUB, zmq.XPUB, zmq.SUB)]
        ports = [bound.bind_to_random_port("tcp://127.0.0.1") for bound in sockets]
        client_inputs, client_outputs, worker_inputs, worker_outputs = sockets
        worker_outputs.subscribe("")
        side = {"BROKER_SIDE_PORT": str(programs.free_port())}
        worker = [cli.build(), "role", "broker-gcd", *ports[WORKER_INPUT:]]
        stack.enter_context(programs.Process(tmp_path / "worker.log", *worker, **side))
        # XPUB is a PUB socket that reports subscriptions.
        assert worker_inputs.poll(1000 * TIMEOUT)
        endpoints = ",".join(f"127.0.0.1:{port}" for port in ports[:WORKER_INPUT])
        command = [cli.build(), "broker", "--timeout", TIMEOUT, "--endpoints", endpoints]
        client = programs.Process(tmp_path / "client.log", *command, "gcd", 12, 18)
        stack.enter_context(client)
        assert client_inputs.poll(1000 * TIMEOUT)
        assert client_inputs.recv_multipart() == [b"gcd 12 18"]
        client_inputs.send(b"")

        def client_prints_the_reply() -> bool:
            # Messages are lost until each subscription has taken effect.
            worker_inputs.send(b"gcd 12 18")
            if worker_outputs.poll(100):
                client_outputs.send_multipart(worker_outputs.recv_multipart())
            return client.lines() == ["gcd for 12 18 is 6"]

        wait_until("the client prints the reply", client_prints_the_reply)


def forward_until_reply(worker: socket.socket, port: int) -> str:
    """Sends a request to the broker, and forwards a worker's connection until the reply arrives."""
    address = ("127.0.0.1", port)
    with (
        wait_until("the broker listens", lambda: socket.create_connection(address)) as broker,
        zmq.Context() as context,
        context.socket(zmq.REQ) as client,
    ):
        client.linger = 0
        client.connect(f"tcp://127.0.0.1:{port}")
        client.send_string("reverse hello")

        def reply_has_arrived() -> bool:
            for source in select.select([worker, broker], [], [], 0)[0]:
                (broker if source is worker else worker).sendall(source.recv(4096))
            return bool(client.poll(0))

        wait_until("the worker replies", reply_has_arrived, interval=0.01)
        return client.recv_string()


def test_worker_of_the_readme_reconnects_when_its_connection_goes_silent(tmp_path):
    """When the broker's machine loses power, nothing closes the worker's connection. A relay
    imitates that: it keeps the first connection open, but stops forwarding it."""
    names = ["CLIENT_INPUTS", "CLIENT_OUTPUTS", "WORKER_INPUTS", "WORKER_OUTPUTS", "SIDE_PORT"]
    ports = {f"BROKER_{name}": str(programs.free_port()) for name in names}
    port = programs.free_port()
    ports["BROKER_SERVICE_PORT"] = str(port)
    readme = (topology.ROOT / "services/broker/README.md").read_text()
    [code] = re.findall(r"^```python\n(.*?)^```$", readme, re.MULTILINE | re.DOTALL)
    with contextlib.ExitStack() as stack:
        relay = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        relay.settimeout(TIMEOUT)
        code = code.replace(":5559", f":{relay.getsockname()[1]}")
        broker = programs.Process(tmp_path / "broker.log", cli.build(), "role", "broker", **ports)
        stack.enter_context(broker)
        stack.enter_context(programs.Process(tmp_path / "worker.log", sys.executable, "-c", code))
        for _ in range(2):
            connection = stack.enter_context(relay.accept()[0])
            assert forward_until_reply(connection, port) == "olleh"
