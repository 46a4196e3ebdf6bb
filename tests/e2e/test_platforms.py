"""Checks other operating systems from Linux: links for macOS, and runs Windows programs with Wine.
Neither is a real machine."""

import contextlib
import functools
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile

import cli
import topology
from harness import LONGEST_BUILD, check, expect, until

WINDOWS = "x86_64-pc-windows-gnu"
# Both hosts of the overlay are on this machine, with an address each.
HOSTS = {"HOST_1": "127.0.0.2", "HOST_2": "127.0.0.3"}
LEADER = f"{HOSTS['HOST_1']}:50051"
# Debian's Wine has no such library, and Rust needs one function of it.
RANDOM = """
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T length) {
  return RtlGenRandom(data, (ULONG)length);
}
"""


def cargo(*arguments: str, **environment: str) -> str:
    """Runs cargo, and returns its output."""
    variables = {**os.environ, **environment}
    result = subprocess.run(
        ["cargo", *arguments], env=variables, capture_output=True, text=True, timeout=3600
    )
    printed = result.stdout + result.stderr
    expect(result.returncode == 0, f"cargo {' '.join(arguments)}: {printed[-3000:]}")
    return printed


@functools.cache
def wine() -> tuple[str, dict[str, str]] | None:
    """The program that runs programs for Windows, and its environment. `None` if it is missing."""
    debian = "/usr/lib/wine/wine64"
    found = shutil.which("wine64") or shutil.which("wine") or shutil.which(debian)
    if not found:
        return None
    prefix = pathlib.Path("target/wine").resolve()
    environment = {**os.environ, "WINEPREFIX": str(prefix), "WINEDEBUG": "-all"}
    subprocess.run([found, "wineboot", "--init"], env=environment, capture_output=True, timeout=300)
    library = prefix / "drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        compiler = ["x86_64-w64-mingw32-gcc", "-shared", "-x", "c", "-", "-o", str(library)]
        subprocess.run([*compiler, "-ladvapi32"], input=RANDOM, text=True, check=True)
    return found, environment


class Host:
    """One of the overlay's hosts: a folder in which `ensemble` runs."""

    def __init__(self, number: int, command: list[str], environment: dict[str, str]):
        self.number, self.command = number, command
        # Their consoles have the same address.
        console = {"CONSOLE_PORT": f"1808{number}", "CONSOLE_TRACES_PORT": f"1431{number}"}
        self.environment = {**environment, **HOSTS, **console}
        self.folder = tempfile.TemporaryDirectory(prefix=f"ensemble-host-{number}-")
        self.process = None

    def run(self, *arguments: str, code: int = 0) -> str:
        """Runs a command that must have this exit code, and returns its output."""
        # In a file, because background processes of Windows keep pipes open.
        with tempfile.TemporaryFile("w+") as screen:
            result = subprocess.run(
                [*self.command, *arguments],
                cwd=self.folder.name,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=screen,
                stderr=subprocess.STDOUT,
                timeout=120,
            )
            screen.seek(0)
            printed = screen.read()
        expect(result.returncode == code, f"{arguments}: {result.returncode}: {printed[-1500:]}")
        return printed

    def start(self) -> None:
        """Runs its processes until it is stopped."""
        with (pathlib.Path(self.folder.name) / "screen").open("a") as screen:
            self.process = subprocess.Popen(
                [*self.command, "up", "overlay", "--host", str(self.number)],
                cwd=self.folder.name,
                env=self.environment,
                stdin=subprocess.DEVNULL,
                stdout=screen,
                stderr=subprocess.STDOUT,
            )

    @contextlib.contextmanager
    def running(self, system: str):
        """Runs a system in the background until the end of the block."""
        try:
            self.run("up", system, "--detach")
            yield
        finally:
            self.run("down")

    def stop(self) -> None:
        """Ends it if it runs."""
        if self.process and self.process.poll() is None:
            self.process.terminate()
            self.process.wait(30)


def windows_host() -> Host:
    """Host 1, with the program for Windows."""
    program, environment = wine()
    cargo("build", "--locked", "--package", "ensemble", "--target", WINDOWS)
    built = pathlib.Path("target", WINDOWS, "debug/ensemble.exe").resolve()
    return Host(1, [program, str(built)], environment)


def with_wine(function):
    """Skips a check where Wine is missing."""

    def run() -> str:
        if not wine():
            return "skipped: Wine is not installed; Debian has it in the package wine64"
        function()
        return "with Wine"

    return run


def ports_are_free(*ports: int) -> bool:
    """Whether these ports of host 1 are free."""
    for port in ports:
        with contextlib.suppress(OSError):
            socket.create_connection((HOSTS["HOST_1"], port), 1).close()
            return False
    return True


@check("macOS: everything links", builds=True)
def links_for_macos() -> None:
    topology.command("scripts/release", "macos-arm64", "macos-x86_64", seconds=LONGEST_BUILD)


@check("Windows: the storage of raft keeps its promises")
@with_wine
def storage_on_windows() -> None:
    program, environment = wine()
    runner = {"CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER": program}
    tests = ["--test", "storage", "--test", "storage_children"]
    cargo(
        "test",
        "--locked",
        "--package",
        "raft",
        *tests,
        "--target",
        WINDOWS,
        **environment,
        **runner,
    )


@check("Windows: host 1 of the overlay works with a host 2 on Linux")
@with_wine
def overlay_on_two_systems() -> None:
    windows = windows_host()
    linux = Host(2, [str(cli.built())], dict(os.environ))

    def complete(what: str) -> None:
        forward = ["overlay", "forward", "--at", LEADER, "hello"]
        until(f"the response is complete {what}", lambda: linux.run(*forward))

    try:
        windows.start()
        linux.start()
        complete("after the start")
        windows.run("kill", "overlay-b")
        complete("after a crash")
        windows.run("stop", "overlay-d")
        windows.run("start", "overlay-d")
        complete("after a stop and a start")
        windows.run("down")
        expect(windows.process.wait(30) == 0, "`ensemble up` ends without an error")
        expect(ports_are_free(50051, 50052, 50054), "`ensemble down` leaves no process")
        windows.start()
        complete("after a second start")
        # Wine turns it into Ctrl-C.
        windows.process.send_signal(signal.SIGINT)
        expect(windows.process.wait(30) == 0, "Ctrl-C ends `ensemble up` without an error")
        expect(ports_are_free(50051, 50052, 50054), "Ctrl-C leaves no process")
        windows.start()
        complete("after a third start")
        windows.process.kill()
        ended = "a killed `ensemble up` leaves no process"
        until(ended, lambda: ports_are_free(50051, 50052, 50054))
    finally:
        windows.stop()
        linux.stop()


@check("Windows: every system starts and keeps its word, all but transfer under faults")
@with_wine
def systems_on_windows() -> None:
    windows = windows_host()
    for system in topology.SYSTEMS:
        with windows.running(system):
            windows.run("health")
        # Wine 8 may never free the UDP port of a process that is killed while it sends or receives.
        faults = ["--without-faults"] if system == "transfer" else []
        windows.run("test", system, "--for", "5s", *faults)


def processes_with(argument: str) -> set[str]:
    """The ids of the processes that have this argument."""
    found = set()
    for path in pathlib.Path("/proc").glob("*/cmdline"):
        with contextlib.suppress(OSError):
            if argument.encode() in path.read_bytes().split(b"\0"):
                found.add(path.parent.name)
    return found


@check("Windows: a task ends with all processes that it has started")
@with_wine
def tasks_on_windows() -> None:
    windows = windows_host()
    # The count identifies the program, which is a child of the shell.
    count = str(10_000_000 + os.getpid())
    endless = f"ping -n {count} 127.0.0.1"
    with windows.running("tasks"):
        windows.run("tasks", "submit", "--on", "worker=worker-1", "--", endless)
        first = until("the task runs", lambda: processes_with(count))
        windows.run("kill", "tasks-worker-1")
        until("the task runs again", lambda: processes_with(count) - first)
        expect(not first & processes_with(count), "the first attempt has outlived its worker")
        windows.run("tasks", "cancel", "1")
        until("the cancelled task ends", lambda: not processes_with(count))
        windows.run("tasks", "run", "--time-limit", "2s", "--", endless, code=137)
        until("the task ends at its time limit", lambda: not processes_with(count))
        printed = windows.run("tasks", "run", "--", 'echo "task %TASK_ID%" & exit 7', code=7)
        expect('"task 3"' in printed, f"the output is {printed!r}")
        windows.run("tasks", "run", "--", "no-such-program", "x", code=127)
