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
def tun_device(name: str):
    """Creates a TUN device in this thread's namespace, and yields its file descriptor."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    try:
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI))
        yield device
    finally:
        os.close(device)


@contextlib.contextmanager
def relay(routes: dict[int, int], delay: float):
    """Passes each device's packets on to another one after `delay` seconds. Yields a function
    that changes the delay."""
    loop = asyncio.new_event_loop()

    def set_delay(seconds: float) -> None:
        nonlocal delay
        delay = seconds

    def carry(source: int, destination: int) -> None:
        loop.call_later(delay, os.write, destination, os.read(source, MTU))

    for source, destination in routes.items():
        loop.add_reader(source, carry, source, destination)
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield set_delay
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


@contextlib.contextmanager
def machine(name: str, address: str, megabits: int):
    """Creates a namespace, and yields the file descriptor of its only network device."""
    with contextlib.ExitStack() as cleanup:
        # An earlier run may have left it.
        topology.run("ip", "netns", "delete", name, check=False)
        topology.run("ip", "netns", "add", name)
        cleanup.callback(topology.run, "ip", "netns", "delete", name)
        device = cleanup.enter_context(tun_device(name))
        topology.run("ip", "link", "set", name, "netns", name)
        topology.run("ip", "-n", name, "address", "add", f"{address}/24", "dev", name)
        topology.run("ip", "-n", name, "link", "set", name, "up", "mtu", str(MTU))
        topology.run("ip", "-n", name, "link", "set", "lo", "up")
        limit = ["tbf", "rate", f"{megabits}mbit", "burst", "32k", "latency", "50ms"]
        topology.run("tc", "-n", name, "qdisc", "add", "dev", name, "root", *limit)
        yield device


@contextlib.contextmanager
def inside(name: str):
    """Moves this thread into the namespace with this name or path during a `with` block."""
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
        with relay({first: second, second: first}, round_trip / 2) as set_delay:
            yield set_delay


@contextlib.contextmanager
def delayed(pid: int, address: str, delay: float):
    """Delays the packets that a container sends from its address. They take a detour through a TUN
    device, and are then forwarded as if they had come from another machine."""
    with contextlib.ExitStack() as cleanup:
        with inside(f"/proc/{pid}/ns/net"):
            device = cleanup.enter_context(tun_device("delay"))
            for setting in ["forwarding=1", "accept_local=1", "rp_filter=0"]:
                names = [f"net.ipv4.conf.{name}.{setting}" for name in ["all", "delay"]]
                topology.run("sysctl", "-w", *names)
            topology.run("ip", "link", "set", "delay", "up", "mtu", str(MTU))
            topology.run(
                "ip", "route", "add", "default", "dev", "delay", "src", address, "table", "9"
            )
            topology.run("ip", "rule", "add", "iif", "lo", "table", "9")
        with relay({device: device}, delay):
            yield
