"""Checks the overlay while its processes and hosts stop, crash, or lose their network."""

import time

import grpc
import overlay
import rpc
import topology
from harness import Background, check, expect, until


def answers_without(lost: str) -> None:
    """Waits for an answer that reports this process as missing. Others may be missing too."""

    def seen() -> bool:
        path = "ensemble.overlay.v1.OverlayService/Forward"
        answer = rpc.call(overlay.types(), topology.port("A"), path, payload=b"hello")
        missing = {each.process_id: each.reason for each in answer.missing}
        took_part = {visit.process_id for visit in answer.visits}
        if lost not in missing or lost in took_part:
            raise RuntimeError(f"A answers {answer.result!r} and misses {missing}")
        return True

    until(f"an answer reports that {lost} is missing", seen)


def recovered() -> str:
    """Waits for a complete answer, and returns how long that took."""
    started = time.monotonic()
    overlay.settled()
    return f"complete after {time.monotonic() - started:.1f} s"


@check("overlay: answers report a disconnected host as missing until it is connected again")
def disconnected() -> str:
    before = topology.inspect("overlay-e")["RestartCount"]
    topology.cut_host("host-2")
    try:
        answers_without("E")
        until(
            "E notices that its address is gone, and restarts",
            lambda: topology.inspect("overlay-e")["RestartCount"] > before,
        )
        answers_without("E")
    finally:
        topology.join_host("host-2")
    return recovered()


@check("overlay: all processes of a host recover when its network namespace is lost")
def namespace_lost() -> str:
    before = topology.pid("host-2")
    topology.kill(before)
    until("Docker restarts the host", lambda: topology.pid("host-2") != before)
    return recovered()


class Load(Background):
    """A client that sends one request after another to A, and keeps the time of each failure."""

    def __init__(self):
        super().__init__(self.run)
        self.answered = 0
        self.failed: list[tuple[float, str]] = []

    def run(self) -> None:
        while not self.done.wait(0.01):
            try:
                overlay.forward()
                self.answered += 1
            except grpc.RpcError as error:
                self.failed.append((time.monotonic(), f"{error.code()}: {error.details()}"))


@check("overlay: a rolling restart under load fails no request, except at the leader")
def rolling_restart() -> str:
    # Also loads the types, which the leader cannot describe while it restarts.
    overlay.settled()
    with Load() as load:
        for process in "FEDCBA":
            service, since, answered = topology.service(process), time.monotonic(), load.answered
            before = topology.pid(service)
            topology.command("docker", "restart", topology.container(service))
            expect(topology.pid(service) != before, f"{service} was not restarted")
            overlay.settled()
            # The client sends without a pause, so one of its requests met the restart.
            until("the client gets answers", lambda before=answered: load.answered > before + 1)
            failed = [why for when, why in load.failed if when > since]
            expect(process == "A" or not failed, f"while {process} restarts: {failed}")
    return f"{load.answered} answers, {len(load.failed)} failures while A itself restarted"
