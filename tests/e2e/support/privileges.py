"""Checks the rights of a container."""

import pathlib

import topology
from harness import expect


def confined(service: str, mounts: list[tuple[str, str]]) -> None:
    """Fails unless a container runs as user 65532 without capabilities, has a read-only root, only
    these mounts, and no published port beyond loopback."""
    text = pathlib.Path(f"/proc/{topology.pid(service)}/status").read_text()
    status = dict(line.split(":\t", 1) for line in text.splitlines() if ":\t" in line)
    expect(status["Uid"].split() == ["65532"] * 4, f"{service} runs as {status['Uid']}")
    for kind in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"]:
        expect(int(status[kind], 16) == 0, f"{service} has {kind} {status[kind]}")
    expect(status["NoNewPrivs"] == "1", f"{service} can gain privileges")
    found = topology.inspect(service)
    expect(found["HostConfig"]["ReadonlyRootfs"], f"{service} has a writable root")
    seen = [(each["Type"], each["Destination"]) for each in found["Mounts"]]
    expect(seen == mounts, f"{service} has the mounts {seen}")
    for bindings in (found["NetworkSettings"]["Ports"] or {}).values():
        for binding in bindings or []:
            expect(binding["HostIp"] == "127.0.0.1", f"{service} publishes {binding}")
