"""Checks the file transfer in its container."""

import pathlib
import tempfile

import cli
import system
from harness import check, expect


@check("transfer: files outlive the container")
def files() -> None:
    server, content = f"127.0.0.1:{system.port('transfer', 'transfer')}", bytes(range(256)) * 40
    with tempfile.TemporaryDirectory() as folder:
        path = pathlib.Path(folder, "file")
        path.write_bytes(content)
        with system.running("transfer", "transfer"):
            cli.ensemble("transfer", "put", str(path), server)
        path.unlink()
        with system.running("transfer", "transfer"):
            cli.ensemble("transfer", "get", f"{server}/file", "--into", folder)
        expect(path.read_bytes() == content, "the file has changed")
