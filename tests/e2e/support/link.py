"""Connects two network namespaces by a link with limited bandwidth and a long round trip.

The kernel's `tbf` limits the bandwidth. Not every kernel has `netem`, so the delay comes from a
thread that passes the packets between two TUN devices.
"""

import asyncio
import contextlib
import ctypes
import fcntl
import os
import pathlib
import struct
import threading

from support import topology

# From <linux/if_tun.h>.
TUNSETIFF = 0x400454CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000
MTU = 1500


@contextlib.contextmanager
def machine(name: str, address: str, megabits: int):
    """Creates a namespace, and yields the file descriptor of its only network device."""
    with contextlib.ExitStack() as cleanup:
        # An earlier run may have left it.
        topology.run("ip", "netns", "delete", name, check=False)
        topology.run("ip", "netns", "add", name)
        cleanup.callback(topology.run, "ip", "netns", "delete", name)
        device = os.open("/dev/net/tun", os.O_RDWR)
        cleanup.callback(os.close, device)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        topology.run("ip", "link", "set", name, "netns", name)
        topology.run("ip", "-n", name, "address", "add", f"{address}/24", "dev", name)
        topology.run("ip", "-n", name, "link", "set", name, "up", "mtu", str(MTU))
        topology.run("ip", "-n", name, "link", "set", "lo", "up")
        limit = ["tbf", "rate", f"{megabits}mbit", "burst", "32k", "latency", "50ms"]
        topology.run("tc", "-n", name, "qdisc", "add", "dev", name, "root", *limit)
        yield device


@contextlib.contextmanager
def inside(name: str):
    """Moves this thread into a namespace for the duration of a `with` block."""
    setns = ctypes.CDLL(None).setns
    with (
        pathlib.Path("/proc/thread-self/ns/net").open() as own,
        pathlib.Path("/run/netns", name).open() as other,
    ):
        assert setns(other.fileno(), 0) == 0, f"cannot enter {name}"
        try:
            yield
        finally:
            setns(own.fileno(), 0)


@contextlib.contextmanager
def connect(addresses: dict[str, str], *, megabits: int, round_trip: float):
    """Creates two namespaces with these names and addresses for the duration of a `with` block.
    `megabits` is per second and direction, and `round_trip` is in seconds."""
    with contextlib.ExitStack() as cleanup:
        first, second = (
            cleanup.enter_context(machine(name, address, megabits))
            for name, address in addresses.items()
        )
        loop = cleanup.enter_context(contextlib.closing(asyncio.new_event_loop()))

        def carry(source: int, destination: int) -> None:
            loop.call_later(round_trip / 2, os.write, destination, os.read(source, MTU))

        loop.add_reader(first, carry, first, second)
        loop.add_reader(second, carry, second, first)
        relay = threading.Thread(target=loop.run_forever)
        relay.start()
        cleanup.callback(relay.join)
        cleanup.callback(loop.call_soon_threadsafe, loop.stop)
        yield
