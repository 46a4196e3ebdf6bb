"""Puts load on a hash ring, and checks that the ring loses no key."""

import concurrent.futures
import functools
import itertools
from collections.abc import Iterable

import grpc

from support import cli, rpc
from support.load import Background
from support.wait import TIMEOUT, wait_until

NODE = "ensemble.chord.v1.NodeService"
# The timeout of a write, in seconds. After a crash a request may get no response.
WRITE_TIMEOUT = 10
# The number of clients that save keys.
WRITERS = 3


def value_of(key: str) -> bytes:
    """The value that is saved under a key."""
    return f"the value of {key}".encode()


def wait_until_stable(ports: Iterable[int] = ()) -> None:
    """Waits until `ensemble chord check` passes at these ports, or at the default ones."""
    endpoints = ",".join(f"127.0.0.1:{port}" for port in ports)
    options = ["--endpoints", endpoints] if endpoints else []
    cli.ensemble("chord", "check", "--strict", "--within", str(TIMEOUT), *options)


class Load(Background):
    """Clients that save new keys, each at the next node."""

    def __init__(self, ports: dict[str, int], schema: rpc.Schema):
        # The port of each node to use. A test may replace this while the load runs.
        self.ports = ports
        self.schema, self.stubs = schema, {}
        for method in ("Save", "Find"):
            # Loads the types now, because the server that describes them may be down later.
            schema.method(f"{NODE}/{method}")
        self.saved: list[str] = []
        self.errors: list[str] = []
        super().__init__(*(functools.partial(self.write, number) for number in range(WRITERS)))

    def call(self, port: int, method: str, timeout: float, **fields):
        """Calls a method of the node behind a port. All clients share the connection."""
        if (port, method) not in self.stubs:
            self.stubs[port, method] = self.schema.stub(rpc.channel(port), f"{NODE}/{method}")
        stub, request = self.stubs[port, method]
        return stub(request(**fields), timeout=timeout)

    def write(self, writer: int) -> None:
        """Saves keys until the load stops."""
        for count in itertools.count():
            if self.done.wait(0.02):
                return
            nodes = list(self.ports.items())
            node, port = nodes[count % len(nodes)]
            key = f"{writer}/{count}"
            try:
                self.call(port, "Save", WRITE_TIMEOUT, key=key.encode(), value=value_of(key))
                self.saved.append(key)
            except grpc.RpcError as error:
                self.errors.append(f"{node}: {error.code().name}: {error.details()}")

    def wait_for_writes(self, count: int = 20) -> None:
        """Waits for this many more acknowledged writes."""
        target = len(self.saved) + count

        def reached() -> bool:
            assert len(self.saved) >= target, f"last errors: {self.errors[-5:]}"
            return True

        wait_until("writes continue", reached)

    def lost_keys(self) -> set[str]:
        """The acknowledged keys that some node does not find, or finds with another value."""

        def lost_at(port: int) -> list[str]:
            def find(key: str) -> bytes:
                return self.call(port, "Find", rpc.TIMEOUT, key=key.encode()).value

            return [key for key in self.saved if find(key) != value_of(key)]

        with concurrent.futures.ThreadPoolExecutor() as pool:
            return set().union(*pool.map(lost_at, self.ports.values()))
