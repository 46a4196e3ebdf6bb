"""Runs `ensemble test SYSTEM --kubernetes` against the pods of a real cluster."""

import os
import sys

import pytest

from support import cli, topology

# Seconds. Each replaced pod may wait for a DNS cache.
TEST_TIMEOUT = 600

pytestmark = pytest.mark.kubernetes


# The pods of Raft keep their names when they are replaced, and those of text get new ones.
@pytest.mark.parametrize("system", ["raft", "text"])
def test_fault_test_deletes_pods_only_with_consent_and_passes(namespace, system, tmp_path):
    def run_test(*options: str) -> str:
        command = [str(cli.build()), "test", system, "--kubernetes", "--namespace", namespace.name]
        command += ["--clients=3", "--rate=5", f"--output={tmp_path / 'report'}", *options]
        path = f"{sys.prefix}/bin{os.pathsep}{os.environ['PATH']}"
        return topology.run(*command, timeout=TEST_TIMEOUT, PATH=path)

    def ids(kind: str) -> set[str]:
        return {each["metadata"]["uid"] for each in namespace.get(kind)["items"]}

    with pytest.raises(RuntimeError, match="has no pods"):
        run_test("--yes")
    namespace.apply(system)
    namespace.wait_until_ready()
    pods, volumes = ids("pods"), ids("persistentvolumeclaims")
    with pytest.raises(RuntimeError, match=r"(?s)deletes these pods.*add --yes"):
        run_test()
    assert ids("pods") == pods

    assert f"{system} passed" in run_test("--yes")
    assert ids("pods").isdisjoint(pods)
    assert ids("persistentvolumeclaims") == volumes
