"""Tests the broker in containers, with legacy and new clients and workers that use libzmq."""

import contextlib

import pytest
import zmq

from support import system
from support.wait import TIMEOUT, wait_until

# The order of the broker's ports in compose.yaml.
CLIENT_INPUT, CLIENT_OUTPUT, WORKER_INPUT, WORKER_OUTPUT, SERVICE = range(5)


@pytest.fixture
def connect():
    """A function that connects a socket to a port of the broker."""
    context = zmq.Context()

    def open_socket(kind: int, index: int) -> zmq.Socket:
        socket = context.socket(kind)
        # In milliseconds.
        socket.rcvtimeo = 1000 * TIMEOUT
        socket.connect(f"tcp://127.0.0.1:{system.port('broker', 'broker', index)}")
        return socket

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
