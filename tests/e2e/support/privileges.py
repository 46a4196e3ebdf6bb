"""Checks the privileges of a container."""

import pathlib

from support import topology


def assert_unprivileged(service: str, mounts: list[tuple[str, str]]) -> None:
    """Asserts that a container runs as user 65532 without capabilities, has a read-only root and
    only these mounts, and publishes ports only on loopback."""
    text = pathlib.Path(f"/proc/{topology.pid(service)}/status").read_text()
    status = dict(line.split(":\t", 1) for line in text.splitlines() if ":\t" in line)
    assert status["Uid"].split() == ["65532"] * 4
    for kind in ["CapInh", "CapPrm", "CapEff", "CapBnd", "CapAmb"]:
        assert int(status[kind], 16) == 0, kind
    assert status["NoNewPrivs"] == "1"
    container = topology.inspect(service)
    assert container["HostConfig"]["ReadonlyRootfs"]
    assert [(each["Type"], each["Destination"]) for each in container["Mounts"]] == mounts
    for bindings in (container["NetworkSettings"]["Ports"] or {}).values():
        for binding in bindings or []:
            assert binding["HostIp"] == "127.0.0.1"
