"""Tests the file transfer in its container."""

from support import cli, console, system
from support.wait import wait_until


def test_file_outlives_the_container_and_the_console_lists_it(running, tmp_path):
    server = f"127.0.0.1:{system.port('transfer', 'transfer')}"
    path, content = tmp_path / "file", bytes(range(256)) * 40
    path.write_bytes(content)
    with running("transfer", "transfer"):
        cli.ensemble("transfer", "put", str(path), server)
    path.unlink()
    with running("transfer", "transfer", console.SERVICE):
        cli.ensemble("transfer", "get", f"{server}/file", "--into", str(tmp_path))
        # The console's container is read-only, and has no /tmp.
        session = console.log_in()
        wait_until("the console sends data", lambda: session.run("transfer generate --size 100k"))
        entries, _ = session.run("transfer list")
    sizes = {entry["name"]: entry["size"] for entry in entries}
    assert sizes == {"ensemble-generated.bin": 100_000, "file": len(content)}
    assert path.read_bytes() == content
