"""Checks the primes server in its container, with the client of the original lab."""

import contextlib
import socket

import system
from harness import PATIENCE, check, expect


@check("primes: a client of the lab gets its answers, and the server stops cleanly")
def answers() -> None:
    # The connection is still open when the server stops.
    with contextlib.ExitStack() as stack, system.running("primes", "primes"):
        address = ("127.0.0.1", system.port("primes", "primes"))
        server = stack.enter_context(socket.create_connection(address, PATIENCE))
        for number, expected in [(15492781, "is prime"), (15492810, "is not prime")]:
            server.send(str(number).encode())
            answer = server.recv(1024).decode()
            expect(answer == expected, f"{number} {answer}")
