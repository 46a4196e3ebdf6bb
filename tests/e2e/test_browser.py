"""Tests the console's page in Chromium."""

import subprocess

import pytest

from support import cli, topology


@pytest.fixture
def compiled() -> None:
    """Compiles the browser tests outside the timeout of the test."""
    cli.build()


# The fixture `docker` keeps the default ports free.
@pytest.mark.browser
def test_console_works_in_chromium(docker, compiled):
    # `--workspace` selects the same features as `cargo test`, so that nothing is compiled again.
    command = ["cargo", "test", "--locked", "--workspace", "--test", "browser"]
    assert subprocess.run(command, cwd=topology.ROOT).returncode == 0
