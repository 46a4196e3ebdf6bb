"""Checks the job runner in its containers: a worker has a shell and no rights."""

import http.client
import json
import re
import urllib.error
import urllib.request

import rpc
import system
import topology
from harness import check, expect, until

SERVICES = ["tasks-master", *(f"tasks-worker-{number}" for number in (1, 2, 3))]


def generated_token() -> str:
    """The token, read as the README says."""
    arguments = ("--profile", "tasks", "exec", "-T", "tasks-worker-1", "cat", "/secrets/token")
    return topology.compose(*arguments).strip()


def ask(token: str, path: str, body: dict | None = None) -> bytes:
    """Asks the REST interface."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{system.port('tasks', 'tasks-master', 1)}{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=rpc.TIMEOUT) as answer:
        return answer.read()


def is_rejected(token: str) -> bool:
    """Whether the master rejects this token."""
    try:
        ask(token, "/tasks")
    except urllib.error.HTTPError as error:
        return error.code == http.client.UNAUTHORIZED
    return False


@check("tasks: commands run with the generated token, in a shell without rights")
def runs_commands() -> None:
    with system.running("tasks", *SERVICES):
        token = generated_token()
        expect(re.fullmatch("[0-9a-f]{32}", token), "the token is not a generated one")
        expect(is_rejected("ensemble-tasks"), "the master accepts another token")
        body = {"cmd": "id -u; echo hello > file; cat file"}
        task = json.loads(ask(token, "/tasks", body))["id"]

        def ended() -> dict | None:
            found = json.loads(ask(token, f"/tasks/{task}"))
            return found if found["state"] not in ("queued", "running") else None

        found = until("the task ends", ended)
        expect(found["state"] == "succeeded", f"{found}")
        printed = ask(token, f"/tasks/{task}/output")
        expect(printed == b"65532\nhello\n", f"the task prints {printed}")
