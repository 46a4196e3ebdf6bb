"""Tests other operating systems from Linux: links for macOS, and runs Windows programs with Wine.
Neither is a real machine. Only `scripts/e2e --platforms` runs these tests."""

import contextlib
import dataclasses
import os
import pathlib
import shutil
import signal
import socket
import subprocess
import tempfile

import pytest

from support import cli, topology
from support.topology import BUILD_TIMEOUT, ROOT, WINDOWS
from support.wait import wait_until

# Both hosts of the overlay are on this machine, with an address each.
HOSTS = {"HOST_1": "127.0.0.2", "HOST_2": "127.0.0.3"}
LEADER = f"{HOSTS['HOST_1']}:50051"
HOST_1_PORTS = [50051, 50052, 50054]
# Debian's Wine lacks bcryptprimitives.dll, and Rust needs this function of it.
PROCESS_PRNG = """
#include <windows.h>
#include <ntsecapi.h>
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T length) {
  return RtlGenRandom(data, (ULONG)length);
}
"""


@dataclasses.dataclass
class Wine:
    """The program that runs Windows programs, and the variables that it needs."""

    program: str
    variables: dict[str, str]


class Host:
    """One of the overlay's hosts: a directory in which `ensemble` runs."""

    def __init__(self, number: int, directory: pathlib.Path, command: list[str], **variables: str):
        self.number, self.directory, self.command = number, directory, command
        # Each host has a cluster of its own, in its directory.
        self.environment = {**os.environ, **variables, **HOSTS, "ENSEMBLE_HOME": "cluster"}
        self.process = None

    def options(self, log) -> dict:
        """The options of a subprocess that writes all of its output to a file."""
        streams = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": subprocess.STDOUT}
        return {"cwd": self.directory, "env": self.environment, **streams}

    def run(self, *arguments: str, code: int = 0) -> str:
        """Runs a command that must have this exit code, and returns its output."""
        # A file, because background processes of Windows keep pipes open.
        with tempfile.TemporaryFile("w+") as log:
            result = subprocess.run([*self.command, *arguments], timeout=300, **self.options(log))
            log.seek(0)
            output = log.read()
        assert result.returncode == code, f"{arguments}: {output[-1500:]}"
        return output

    def start(self) -> None:
        """Starts `ensemble up` for the processes of this host."""
        with (self.directory / "up.log").open("a") as log:
            command = [*self.command, "up", "overlay", "--host", str(self.number)]
            self.process = subprocess.Popen(command, **self.options(log))

    @contextlib.contextmanager
    def running(self, system: str):
        """Runs a system in the background during a `with` block."""
        try:
            self.run("up", system, "--detach")
            yield
        finally:
            self.run("down")

    def stop(self) -> None:
        """Stops `ensemble up` if it runs."""
        if self.process and self.process.poll() is None:
            self.process.terminate()
            self.process.wait(30)


@pytest.fixture(scope="module")
def wine() -> Wine:
    """Prepares Wine. Skips the test if Wine is missing."""
    program = next(filter(None, map(shutil.which, ["wine64", "wine", "/usr/lib/wine/wine64"])), "")
    if not program:
        pytest.skip("wine: the program is not installed; run scripts/tools --platforms")
    prefix = (ROOT / "target/wine").resolve()
    variables = {"WINEPREFIX": str(prefix), "WINEDEBUG": "-all"}
    topology.run(program, "wineboot", "--init", check=False, **variables)
    library = prefix / "drive_c/windows/system32/bcryptprimitives.dll"
    if not library.exists():
        compiler = ["x86_64-w64-mingw32-gcc", "-shared", "-x", "c", "-", "-o", str(library)]
        topology.run(*compiler, "-ladvapi32", stdin=PROCESS_PRNG)
    return Wine(program, variables)


@pytest.fixture(scope="module")
def windows_program(wine) -> pathlib.Path:
    """Builds `ensemble` for Windows."""
    build = ["cargo", "rustc", "--locked", "--package", "ensemble", "--target", WINDOWS]
    # Wine copies the whole program into each new process unless its sections are aligned to pages.
    # That is too slow for the job runner, which starts several processes for each task.
    aligned = ["--bin", "ensemble", "--", "-C", "link-arg=-Wl,--file-alignment=4096"]
    topology.run(*build, *aligned, timeout=BUILD_TIMEOUT)
    return (ROOT / "target" / WINDOWS / "debug/ensemble.exe").resolve()


@pytest.fixture
def windows(wine, windows_program, tmp_path_factory):
    """Host 1, with the program for Windows."""
    command = [wine.program, str(windows_program)]
    host = Host(1, tmp_path_factory.mktemp("host"), command, **wine.variables)
    yield host
    host.stop()


@pytest.fixture
def linux(tmp_path_factory):
    """Host 2, with the program for Linux."""
    host = Host(2, tmp_path_factory.mktemp("host"), [str(cli.build())])
    yield host
    host.stop()


def open_ports() -> list[int]:
    """The ports of host 1 that accept connections."""
    ports = []
    for port in HOST_1_PORTS:
        with contextlib.suppress(OSError):
            socket.create_connection((HOSTS["HOST_1"], port), 1).close()
            ports.append(port)
    return ports


def processes_with(argument: str) -> set[str]:
    """The ids of the processes that have this argument."""
    pids = set()
    for path in pathlib.Path("/proc").glob("*/cmdline"):
        with contextlib.suppress(OSError):
            if argument.encode() in path.read_bytes().split(b"\0"):
                pids.add(path.parent.name)
    return pids


@pytest.mark.timeout(BUILD_TIMEOUT, func_only=True)
@pytest.mark.parametrize("platform", ["macos-arm64", "macos-x86_64"])
def test_release_links_for_macos(platform):
    topology.run("scripts/release", platform, timeout=BUILD_TIMEOUT)


@pytest.mark.timeout(BUILD_TIMEOUT, func_only=True)
def test_raft_storage_tests_pass_on_windows(wine):
    command = ["cargo", "test", "--locked", "--package", "raft", "--target", WINDOWS]
    tests = ["--test", "integration"]
    runner = {"CARGO_TARGET_X86_64_PC_WINDOWS_GNU_RUNNER": wine.program}
    topology.run(*command, *tests, timeout=BUILD_TIMEOUT, **wine.variables, **runner)


def test_overlay_works_with_one_host_on_windows_and_one_on_linux(windows, linux):
    def wait_until_complete(when: str) -> None:
        forward = ["overlay", "forward", "--at", LEADER, "hello"]
        wait_until(f"the response is complete {when}", lambda: linux.run(*forward))

    windows.start()
    linux.start()
    wait_until_complete("after the start")
    windows.run("kill", "overlay-b")
    wait_until_complete("after a crash")
    windows.run("stop", "overlay-d")
    windows.run("start", "overlay-d")
    wait_until_complete("after a stop and a start")
    windows.run("down")
    assert windows.process.wait(30) == 0
    assert open_ports() == []
    windows.start()
    wait_until_complete("after a second start")
    # Wine turns this signal into Ctrl-C.
    windows.process.send_signal(signal.SIGINT)
    assert windows.process.wait(30) == 0
    assert open_ports() == []
    windows.start()
    wait_until_complete("after a third start")
    windows.process.kill()
    wait_until("a killed `ensemble up` leaves no process", lambda: not open_ports())


@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_system_starts_and_passes_its_fault_test_on_windows(windows, system):
    with windows.running(system):
        windows.run("health")
    options = {
        # At the default rate, Wine starts processes so slowly that leases expire without a fault.
        "tasks": ["--clients=2", "--rate=2"],
        # Wine 8 may never free the UDP port of a process that is killed while it sends or receives.
        "transfer": ["--without-faults"],
    }
    windows.run("test", system, "--quick", *options.get(system, []))


def test_task_ends_with_all_its_child_processes_on_windows(windows):
    # The count identifies the program, which is a child of the shell.
    count = str(10_000_000 + os.getpid())
    endless = f"ping -n {count} 127.0.0.1"
    # The task of the killed worker may have to wait for the lease to expire.
    windows.environment["TASKS_LEASE_MS"] = "10000"
    with windows.running("tasks"):
        windows.run("tasks", "submit", "--on", "worker=worker-1", "--", endless)
        first = wait_until("the task runs", lambda: processes_with(count))
        windows.run("kill", "tasks-worker-1")
        wait_until("the task runs again", lambda: processes_with(count) - first)
        assert not first & processes_with(count), "the first attempt has outlived its worker"
        windows.run("tasks", "cancel", "1")
        wait_until("the cancelled task ends", lambda: not processes_with(count))
        windows.run("tasks", "run", "--time-limit", "2s", "--", endless, code=137)
        wait_until("the task ends at its time limit", lambda: not processes_with(count))
        output = windows.run("tasks", "run", "--", 'echo "task %TASK_ID%" & exit 7', code=7)
        assert '"task 3"' in output
        windows.run("tasks", "run", "--", "no-such-program", "x", code=127)


def test_lock_ends_the_child_processes_of_its_command_on_windows(windows):
    count = str(20_000_000 + os.getpid())
    lock = ["tokenring", "lock", "--", "cmd", "/C"]
    with windows.running("tokenring"):
        windows.run(*lock, "exit 7", code=7)
        with (windows.directory / "lock.log").open("w") as log:
            command = [*windows.command, *lock, f"ping -n {count} 127.0.0.1"]
            holder = subprocess.Popen(command, **windows.options(log))
        wait_until("the command runs", lambda: processes_with(count))
        windows.run("stop", *(f"tokenring-{id}" for id in range(1, 6)))
        assert holder.wait(60) == 3
        wait_until("the command ends", lambda: not processes_with(count))
