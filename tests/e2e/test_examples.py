"""Runs the example program of each typed client, with the commands in its documentation."""

import pathlib
import re
import subprocess

import pytest

from support import cli, topology
from support.wait import TIMEOUT, wait_until

EXAMPLES = sorted(topology.ROOT.glob("services/*/examples/*_client.rs"))


@pytest.fixture(scope="module")
def programs(docker) -> pathlib.Path:
    """The directory of the example programs."""
    return cli.build().parent / "examples"


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda path: path.stem)
def test_example_succeeds_against_its_system(programs, tmp_path, example):
    def run() -> str:
        options = {"stdout": subprocess.PIPE, "text": True, "timeout": TIMEOUT}
        return subprocess.run([programs / example.stem], cwd=tmp_path, check=True, **options).stdout

    system = example.parent.parent.name
    documented = re.findall(r"(?m)^//! ((?:ensemble|cargo) .*)$", example.read_text())
    start = f"ensemble up {system} --detach"
    assert documented == [start, f"cargo run -p {system} --example {example.stem}"]
    with cli.up(system, tmp_path):
        # On a busy machine, healthy nodes may still be connecting to each other.
        print(wait_until("the example prints a result", lambda: run().strip()))
