"""Lints the code for Windows. test_platforms.py links and runs it."""

import pathlib

import pytest

from support import programs, topology
from support.topology import WINDOWS


@pytest.mark.timeout(topology.BUILD_TIMEOUT, func_only=True)
def test_clippy_accepts_the_programs_and_the_storage_tests():
    programs.find("x86_64-w64-mingw32-gcc")
    sysroot = pathlib.Path(topology.run("rustc", "--print", "sysroot").strip())
    if not (sysroot / "lib/rustlib" / WINDOWS).exists():
        pytest.skip(f"windows: run `rustup target add {WINDOWS}`")
    command = ["cargo", "clippy", "--locked", "--target", WINDOWS, "-p", "ensemble", "-p", "raft"]
    targets = ["--lib", "--bins", "--test", "integration"]
    topology.run(*command, *targets, "--", "-D", "warnings", timeout=topology.BUILD_TIMEOUT)
