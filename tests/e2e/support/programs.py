"""Finds and runs the third-party programs that scripts/tools installs."""

import contextlib
import os
import pathlib
import shutil
import socket
import subprocess
import sys

import pytest

from support.wait import TIMEOUT

# Below the ports of outgoing connections, so that a port is still free when its process restarts.
PORTS = iter(range(21000, 30000))


def find(name: str, remedy: str = "run scripts/tools") -> str:
    """The path of a program, in target/tools or on the PATH. Skips the test if there is none."""
    path = shutil.which(name, path=f"{sys.prefix}/bin:{os.environ['PATH']}")
    if not path:
        pytest.skip(f"{name}: the program is not installed; {remedy}")
    return path


def free_port() -> int:
    """A port on loopback that nothing uses, and that was not returned before."""
    for port in PORTS:
        with socket.socket() as probe, contextlib.suppress(OSError):
            probe.bind(("127.0.0.1", port))
            return port
    raise RuntimeError("there is no free port")


class Process:
    """A program that runs during a `with` block. The report of a failure shows its last lines."""

    def __init__(self, log: pathlib.Path, *command: object, **environment: str):
        self.log = log
        self.command = [str(word) for word in command]
        self.environment = {"PATH": os.environ["PATH"], **environment}

    def start(self) -> None:
        """Starts the program, also after `kill`."""
        with self.log.open("a") as file:
            streams = {"stdin": subprocess.DEVNULL, "stdout": file, "stderr": file}
            options = {"env": self.environment, "cwd": self.log.parent}
            self.process = subprocess.Popen(self.command, **streams, **options)

    def kill(self) -> None:
        """Sends SIGKILL, and waits until the program has ended."""
        self.process.kill()
        self.process.wait(TIMEOUT)

    def terminate(self) -> None:
        """Sends SIGTERM, and waits until the program has ended."""
        self.process.terminate()
        self.process.wait(TIMEOUT)

    def lines(self) -> list[str]:
        """The output so far."""
        return self.log.read_text(errors="replace").splitlines()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.kill()
        print(f"── {self.log.name}", *(line[:400] for line in self.lines()[-10:]), sep="\n  ")
