"""Builds and runs the `ensemble` command."""

import contextlib
import functools
import pathlib
import subprocess

from support import topology
from support.wait import TIMEOUT

# The debug build, because `cargo test` has already built it.
PROGRAM = topology.ROOT / "target/debug/ensemble"


@functools.cache
def build() -> pathlib.Path:
    """Builds the program, the roles and the examples, and returns the path of the program. With
    `--workspace` they have the features of `cargo test`, which has compiled nearly all of it."""
    command = ["cargo", "build", "--locked", "--workspace", "--bins", "--examples"]
    topology.run(*command, timeout=topology.BUILD_TIMEOUT)
    return PROGRAM


def ensemble(*arguments: str) -> str:
    """Runs a command that must succeed, and returns its output."""
    return topology.run(str(build()), *arguments)


@contextlib.contextmanager
def up(system: str, directory: pathlib.Path):
    """Runs a system as local processes during a `with` block."""
    options = {"cwd": directory, "check": True, "timeout": TIMEOUT}
    try:
        subprocess.run([build(), "up", system, "--detach"], **options)
        yield
    finally:
        subprocess.run([PROGRAM, "down", "--volumes"], **options)
