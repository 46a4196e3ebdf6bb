"""Runs a role with the address of the Kubernetes manifests, in networks with and without IPv6."""

import pytest

from support import cli, programs, topology
from support.wait import wait_until

NO_IPV6 = "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6"
PUBLIC_IPV6 = "ip address add 10.0.0.7/32 dev lo; ip address add 2001:db8::7/128 dev lo"

pytestmark = pytest.mark.smoke


@pytest.mark.parametrize(
    ("setup", "served", "refused"),
    [
        ("true", ["127.0.0.1", "[::1]"], []),
        (NO_IPV6, ["127.0.0.1"], []),
        (PUBLIC_IPV6, ["10.0.0.7"], ["[2001:db8::7]"]),
    ],
    ids=["both", "disabled", "public"],
)
def test_wildcard_serves_every_family_that_it_may(tmp_path, setup, served, refused):
    ensemble = str(cli.build())
    script = f'ip link set lo up; {setup}; exec "$0" role text-server "[::]:5560"'
    command = ["unshare", "--net", "sh", "-ec", script, ensemble]
    with programs.Process(tmp_path / "log", *command) as server:
        wait_until("the server listens", lambda: "serving" in "".join(server.lines()))

        def reverse(host: str) -> str:
            client = [ensemble, "text", "--endpoints", f"{host}:5560", "--timeout=5"]
            return topology.run(
                "nsenter", f"--net=/proc/{server.process.pid}/ns/net", *client, "reverse", "ab"
            )

        for host in served:
            assert reverse(host) == "ba\n"
        for host in refused:
            with pytest.raises(RuntimeError, match="refused"):
                reverse(host)
