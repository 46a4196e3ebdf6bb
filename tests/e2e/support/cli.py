"""Runs the `ensemble` command against the containers."""

import functools
import pathlib

import topology
from harness import LONGEST_BUILD

# The debug build, because `cargo test` has already built it.
PROGRAM = pathlib.Path("target/debug/ensemble")


@functools.cache
def built() -> pathlib.Path:
    """Builds the program with the same options as `cargo test`, and returns its path."""
    command = ["cargo", "test", "--locked", "--workspace", "--no-run", "--test", "browser"]
    topology.command(*command, seconds=LONGEST_BUILD)
    return PROGRAM.resolve()


def ensemble(*arguments: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    return topology.command(str(built()), *arguments)
