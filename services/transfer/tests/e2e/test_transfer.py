"""Tests the file transfer in its container."""

from support import cli, system


def test_file_outlives_the_container(running, tmp_path):
    server = f"127.0.0.1:{system.port('transfer', 'transfer')}"
    path, content = tmp_path / "file", bytes(range(256)) * 40
    path.write_bytes(content)
    with running("transfer", "transfer"):
        cli.ensemble("transfer", "put", str(path), server)
    path.unlink()
    with running("transfer", "transfer"):
        cli.ensemble("transfer", "get", f"{server}/file", "--into", str(tmp_path))
    assert path.read_bytes() == content
