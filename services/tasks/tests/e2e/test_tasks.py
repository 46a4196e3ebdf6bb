"""Tests the job runner in containers, where a worker has a shell and no privileges."""

import http.client
import json
import re
import urllib.error
import urllib.request

import pytest

from support import rpc, system, topology
from support.wait import wait_until

SERVICES = ["tasks-master", *(f"tasks-worker-{number}" for number in (1, 2, 3))]


def generated_token() -> str:
    """The token, read with the command that the master names when it refuses a request."""
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(f"http://127.0.0.1:{system.port('tasks', 'tasks-master', 1)}/tasks")
    [command] = re.findall(r"\$\((docker compose [^)]+)\)", refusal.value.read().decode())
    return topology.run("sh", "-c", command).strip()


def call(token: str, path: str, body: dict | None = None) -> bytes:
    """Sends a request to the REST interface."""
    request = urllib.request.Request(
        f"http://127.0.0.1:{system.port('tasks', 'tasks-master', 1)}{path}",
        None if body is None else json.dumps(body).encode(),
        {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
    )
    with urllib.request.urlopen(request, timeout=rpc.TIMEOUT) as response:
        return response.read()


@pytest.mark.smoke
def test_command_with_the_generated_token_runs_in_an_unprivileged_shell(running):
    with running("tasks", *SERVICES):
        token = generated_token()
        assert re.fullmatch("[0-9a-f]{32}", token)
        with pytest.raises(urllib.error.HTTPError) as rejected:
            call("ensemble-tasks", "/tasks")
        assert rejected.value.code == http.client.UNAUTHORIZED
        tokens = "cat /secrets/* /worker-secrets/* /proc/1/environ 2>/dev/null"
        move = "echo hello > file; mkdir moved; ln file moved; cat moved/file"
        body = {"cmd": f"id -u; {tokens}; {move}"}
        path = f"/tasks/{json.loads(call(token, '/tasks', body))['id']}"

        def finished() -> dict:
            task = json.loads(call(token, path))
            assert task["state"] not in ("queued", "running")
            return task

        task = wait_until("the task finishes", finished)
        assert task["state"] == "succeeded", task
        assert call(token, f"{path}/output") == b"65532\nhello\n"


def test_result_survives_an_orderly_restart_in_the_worst_order(running):
    with running("tasks", *SERVICES):
        token = generated_token()
        body = {"cmd": "sleep 4", "at_most_once": True}
        path = f"/tasks/{json.loads(call(token, '/tasks', body))['id']}"

        def task_unless(*states: str) -> dict | None:
            task = json.loads(call(token, path))
            return None if task["state"] in states else task

        wait_until("the task runs", lambda: task_unless("queued"))
        topology.compose(*topology.file("tasks"), "stop", "tasks-master")
        topology.compose(*topology.file("tasks"), "down")
        topology.compose(*topology.file("tasks"), "up", "--detach", "--wait", *SERVICES)
        task = wait_until("the task has ended", lambda: task_unless("running"))
        assert (task["state"], task["attempt"]) == ("succeeded", 1)
