"""Runs `ensemble test raft --endpoints` against etcd itself."""

import json

from support import cli, programs, topology
from support.programs import Process
from support.wait import wait_until


def test_only_the_known_bug_of_etcd_is_found(tmp_path):
    url, peer_url = (f"http://127.0.0.1:{programs.free_port()}" for _ in range(2))
    etcd = programs.find("etcd")
    urls = [f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    etcdctl = [programs.find("etcdctl"), f"--endpoints={url}"]
    with Process(tmp_path / "etcd.log", etcd, *urls, f"--listen-peer-urls={peer_url}"):
        wait_until("etcd accepts a write", lambda: topology.run(*etcdctl, "put", "mine", "1"))
        test = ["test", "raft", "--endpoints", url, "--for", "3s", "--output", str(tmp_path)]
        output = topology.run(str(cli.build()), *test, check=False)
        assert topology.run(*etcdctl, "get", "", "--prefix").split() == ["mine", "1"]
    results = json.loads((tmp_path / "results.json").read_text())
    assert results["inconclusive_reasons"] == [], output
    violated = [it["id"] for it in results["guarantees"] if it["violation"]]
    # Debian 12 has this version, in which etcd's issue 15220 is not fixed.
    has_bug = "Version: 3.4.23" in topology.run(etcd, "--version")
    assert violated == (["raft/watch-notifications"] if has_bug else []), output
