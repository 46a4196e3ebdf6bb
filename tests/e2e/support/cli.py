"""Builds and runs the `ensemble` command."""

import functools
import pathlib

from support import topology

# The debug build, because `cargo test` has already built it.
PROGRAM = topology.ROOT / "target/debug/ensemble"


@functools.cache
def build() -> pathlib.Path:
    """Builds the program with the same options as `cargo test`, and returns its path."""
    command = ["cargo", "test", "--locked", "--workspace", "--no-run", "--test", "browser"]
    topology.run(*command, timeout=topology.BUILD_TIMEOUT)
    return PROGRAM


def ensemble(*arguments: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    return topology.run(str(build()), *arguments)
