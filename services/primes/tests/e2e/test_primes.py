"""Tests the primes server in its container, with a legacy client."""

import contextlib
import socket

from support import system
from support.wait import TIMEOUT


def test_legacy_client_gets_responses_and_the_server_stops_cleanly(running):
    # The connection is still open when the server stops.
    with contextlib.ExitStack() as stack, running("primes", "primes"):
        address = ("127.0.0.1", system.port("primes", "primes"))
        server = stack.enter_context(socket.create_connection(address, TIMEOUT))
        for number, expected in [(15492781, "is prime"), (15492810, "is not prime")]:
            server.send(str(number).encode())
            assert server.recv(1024).decode() == expected, number
