"""Runs our tools against etcd itself, and against its snapshots."""

import json
import shlex

import pytest

from support import cli, programs, topology
from support.programs import Process
from support.wait import TIMEOUT, wait_until


def etcdctl(url: str, line: str) -> str:
    return topology.run(programs.find("etcdctl"), f"--endpoints={url}", *shlex.split(line))


@pytest.fixture
def etcd(tmp_path):
    """The URL of a running etcd that has the key `mine`."""
    url, peer_url = (f"http://127.0.0.1:{programs.free_port()}" for _ in range(2))
    urls = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    command = [programs.find("etcd"), *urls, f"--listen-peer-urls={peer_url}"]
    with Process(tmp_path / "etcd.log", *command):
        wait_until("etcd accepts a write", lambda: etcdctl(url, "put mine 1"))
        yield url


@pytest.mark.smoke
def test_restore_skips_the_history_in_a_snapshot_from_etcd(etcd, tmp_path):
    def keys(url: str) -> list[dict]:
        return json.loads(etcdctl(url, "get '' --prefix --write-out=json"))["kvs"]

    # Long values give the tree a branch.
    for key in "aabcde":
        etcdctl(etcd, f"put {key} {key * 3000}")
    revision = json.loads(etcdctl(etcd, "del e --write-out=json"))["header"]["revision"]
    etcdctl(etcd, f"compact --physical {revision}")
    for line in ["put b 2", "del c", "del d", "put d 2", "put f 1", "del f", "put g 1", "put g 2"]:
        etcdctl(etcd, line)
    snapshot = str(tmp_path / "snapshot")
    etcdctl(etcd, f"snapshot save {snapshot}")
    ours = f"127.0.0.1:{programs.free_port()}"
    settings = {"RAFT_ID": "1", "RAFT_MEMBERS": f"1={ours}"}
    with Process(tmp_path / "raft.log", cli.build(), "role", "raft-node", **settings):
        options = [f"--endpoints={ours}", f"--timeout={TIMEOUT}"]
        assert "keys: 5;" in cli.ensemble("raft", *options, "restore", snapshot)
        assert keys(ours) == keys(etcd)


def test_only_the_known_bug_of_etcd_is_found(etcd, tmp_path):
    test = ["test", "raft", "--endpoints", etcd, "--for", "3s", "--output", str(tmp_path)]
    output = topology.run(str(cli.build()), *test, check=False)
    assert etcdctl(etcd, "get '' --prefix").split() == ["mine", "1"]
    results = json.loads((tmp_path / "results.json").read_text())
    assert results["inconclusive_reasons"] == [], output
    violated = [it["id"] for it in results["guarantees"] if it["violation"]]
    # Debian 12 has this version, in which etcd's issue 15220 is not fixed.
    has_bug = "Version: 3.4.23" in topology.run(programs.find("etcd"), "--version")
    assert violated == (["raft/watch-notifications"] if has_bug else []), output
