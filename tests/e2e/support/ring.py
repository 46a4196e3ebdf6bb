"""The load of many clients on a hash ring."""

import concurrent.futures
import functools
import itertools
import time

import cli
import grpc
import harness
import rpc
from harness import expect

NODE = "ensemble.chord.v1.NodeService"
# The deadline of a request under load, in seconds. After a crash a request may get no answer.
DEADLINE = 10
# The number of clients that save keys.
WRITERS = 3


def value_of(key: str) -> bytes:
    """The value that is saved under a key."""
    return f"the value of {key}".encode()


def mended(endpoints: list[int] | None = None) -> str:
    """Waits until `ensemble chord check` finds nothing wrong, and returns how long that took."""
    started = time.monotonic()
    where = ["--endpoints", ",".join(f"127.0.0.1:{port}" for port in endpoints or [])]
    within = ["--within", str(harness.PATIENCE)]
    cli.ensemble("chord", "check", "--strict", *within, *(where if endpoints else []))
    return f"{time.monotonic() - started:.1f} s"


class Load(harness.Load):
    """Clients that save new keys, each time at the next node."""

    def __init__(self, at: dict[str, int], known: rpc.Schema):
        # The nodes to use, and their ports. This may change while the load runs.
        self.at, self.known, self.stubs = at, known, {}
        for method in ("Save", "Find"):
            # Now, because the server that describes them may be down later.
            known.method(f"{NODE}/{method}")
        self.saved: list[str] = []
        self.failed: list[str] = []
        super().__init__(*(functools.partial(self.save, number) for number in range(WRITERS)))

    def writes(self) -> int:
        return len(self.saved)

    def failures(self) -> list[str]:
        return self.failed[-5:]

    def ask(self, port: int, method: str, timeout: float, **fields):
        """Calls a method of the node behind a port. All clients share the connection."""
        if (port, method) not in self.stubs:
            self.stubs[port, method] = self.known.stub(rpc.channel(port), f"{NODE}/{method}")
        call, request = self.stubs[port, method]
        return call(request(**fields), timeout=timeout)

    def save(self, number: int) -> None:
        """Saves key after key, each at another node."""
        for count in itertools.count():
            if self.done.wait(0.02):
                return
            nodes = list(self.at.items())
            node, port = nodes[count % len(nodes)]
            key = f"{number}/{count}"
            try:
                self.ask(port, "Save", DEADLINE, key=key.encode(), value=value_of(key))
                self.saved.append(key)
            except grpc.RpcError as error:
                self.failed.append(f"{node}: {error.code().name}: {error.details()}")

    def judge(self) -> str:
        """Finds every saved key at every node, and fails if one is lost or has another value."""

        def lost(port: int) -> list[str]:
            def find(key: str) -> bytes:
                return self.ask(port, "Find", rpc.TIMEOUT, key=key.encode()).value

            return [key for key in self.saved if find(key) != value_of(key)]

        with concurrent.futures.ThreadPoolExecutor() as pool:
            keys = set().union(*pool.map(lost, self.at.values()))
        expect(not keys, f"{len(keys)} lost keys, such as {', '.join(sorted(keys)[:5])}")
        return f"{len(self.saved)} saves acknowledged, {len(self.failed)} failed"
