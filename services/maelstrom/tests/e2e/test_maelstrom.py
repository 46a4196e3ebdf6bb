"""Follows services/maelstrom/README.md: a new node in each language, and then its broadcast."""

import os
import pathlib
import re
import subprocess

import pytest

from support import cli, programs, topology

README = (topology.ROOT / "services/maelstrom/README.md").read_text()
PASSED, FAILED = 0, 3


def run(commands: str, directory: pathlib.Path, expected_code: int = PASSED) -> str:
    """Runs commands with `ensemble` on the PATH and a shorter time limit. Returns their output."""
    commands = commands.replace("--time-limit 10", "--time-limit 2")
    commands = commands.replace("--time-limit 20", "--time-limit 6")
    # These nodes need little processor time, so their verdicts hold on a busy machine too.
    commands = commands.replace("maelstrom test", "maelstrom test --ignore-overload")
    result = subprocess.run(
        ["bash", "-euc", f'maelstrom() {{ ensemble maelstrom "$@"; }}\n{commands}'],
        cwd=directory,
        env={**os.environ, "PATH": f"{cli.build().parent}:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=topology.BUILD_TIMEOUT,
    )
    assert result.returncode == expected_code, f"{commands}\nprinted:\n{result.stdout[-3000:]}"
    return result.stdout


def block(tag: str) -> str:
    """The only block of the README with these words after its fence."""
    [text] = re.findall(rf"(?ms)^```{tag}\n(.*?)^```$", README)
    return text


@pytest.mark.parametrize("language", ["python", "go", "javascript", "rust"])
def test_new_node_passes_echo_with_the_printed_commands(tmp_path, language):
    if toolchain := {"go": "go", "javascript": "node"}.get(language):
        programs.find(toolchain, remedy="run scripts/tools --all")
    printed = run(f"maelstrom new 'my node' --language {language}", tmp_path)
    commands = [line for line in printed.splitlines() if line.startswith("  ")]
    assert "maelstrom test -w echo" in commands[-1]
    # Building Ensemble has downloaded the dependencies of the Rust node.
    run("\n".join(["export CARGO_NET_OFFLINE=true", *commands]), tmp_path)


def test_broadcast_of_the_readme_loses_values_in_a_partition_until_it_retries(tmp_path):
    run(block("bash new"), tmp_path)
    node = tmp_path / "my-node/node.py"

    def add(code: str) -> None:
        node.write_text(node.read_text().replace("\nnode.run()", f"\n{code}\nnode.run()"))

    add(block("python broadcast"))
    run(block("bash broadcast"), node.parent)
    # At this rate, values are sent during every partition.
    partition = f"{block('bash partition').strip()} --rate 100"
    printed = run(f"{partition} --convergence-timeout 1", node.parent, FAILED)
    assert "was dropped by the partition" in printed
    add(block("python retries"))
    run(partition, node.parent)
