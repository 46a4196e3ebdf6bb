"""Tests queries in containers, and with a worker that is written in Python."""

import concurrent.futures
import json
import subprocess
import tempfile

import grpc

from support import cli, topology
from support.wait import TIMEOUT, wait_until

ROW = "41.7,-124.2,2020-08-10,PM2.5,17.3"


def test_containers_query_a_read_only_mount(images, request):
    files = "--file", "compose.yaml", "--file", "docker/overlay-data.yaml"
    request.addfinalizer(topology.remove)
    # Not in `tmp_path`, which only this user can enter.
    with tempfile.TemporaryDirectory() as root:
        script = f"""chmod 755 .; mkdir -m 777 C D F; echo {ROW} | tee C/a.csv >F/b.csv
            printf '#!/bin/sh\\necho $1 >new' >write; chmod 755 write"""
        subprocess.run(["sh", "-ec", script], cwd=root, check=True, timeout=TIMEOUT)
        settings = {"OVERLAY_DATA": root, "OVERLAY_OPERATIONS": root}
        workers = map(topology.service_of, "CDF")
        topology.compose(*files, "build", *workers, timeout=topology.BUILD_TIMEOUT, **settings)
        topology.compose(*files, "up", "--detach", "--no-build", "--wait", **settings)
        found = wait_until("all respond", lambda: cli.ensemble("overlay", "query", "search", "PM2"))
        assert sorted(found.split()) == [f"C/a.csv:{ROW}", f"F/b.csv:{ROW}"]
        write = [cli.build(), "overlay", "query", "write", "text"]
        result = subprocess.run(write, capture_output=True, text=True, timeout=TIMEOUT)
        assert (result.returncode, result.stderr.count("Read-only file system")) == (3, 3)


def test_python_worker_takes_part_in_queries(tmp_path, monkeypatch):
    monkeypatch.setenv("OVERLAY_FAILURE_TIMEOUT_MS", "60000")

    def query(request: bytes, context: grpc.ServicerContext):
        # A QueryResponse with only its field `text`.
        yield b"\x1a\x07one\ntwo"
        if b"fail" in request:
            context.abort(grpc.StatusCode.INTERNAL, "my disk is full")

    methods = {"Query": grpc.unary_stream_rpc_method_handler(query)}
    service = grpc.method_handlers_generic_handler("ensemble.overlay.v1.OverlayService", methods)
    server = grpc.server(concurrent.futures.ThreadPoolExecutor(2), [service])
    with cli.up("overlay", tmp_path):
        addresses = json.loads(cli.ensemble("env", "--json"))
        cli.ensemble("stop", "overlay-f")
        server.add_insecure_port(addresses["ENSEMBLE_OVERLAY_F_ADDRESS"])
        server.start()
        try:
            found = wait_until(
                "F responds", lambda: cli.ensemble("overlay", "query", "sample", "x")
            )
            assert found == "one\ntwo\n"
            fail = [cli.build(), "overlay", "query", "sample", "fail"]
            result = subprocess.run(fail, capture_output=True, text=True, timeout=TIMEOUT)
            assert result.returncode == 3
            assert "failed: F after line 2 (my disk is full)" in result.stderr
        finally:
            server.stop(0)


def test_reader_may_pause_for_longer_than_a_ping_may_take(tmp_path, monkeypatch):
    (tmp_path / "count").write_text("#!/bin/sh\nexec seq 1000000\n")
    (tmp_path / "count").chmod(0o755)
    monkeypatch.setenv("OVERLAY_OPERATIONS", str(tmp_path))
    monkeypatch.setenv("OVERLAY_FAILURE_TIMEOUT_MS", "60000")
    with cli.up("overlay", tmp_path):
        wait_until("all respond", lambda: cli.ensemble("overlay", "forward", "hello"))
        line = f"{cli.build()} overlay query count | (sleep 60; wc -l)"
        assert topology.run("bash", "-o", "pipefail", "-c", line) == "3000000\n"
