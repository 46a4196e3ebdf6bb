"""A client of the console's HTTP interface."""

import http.client
import json
import re
from collections.abc import Callable

import topology
from harness import CheckFailed, until

SERVICE = "console"
# The timeout of a request, in seconds.
TIMEOUT = 60


def token_in(lines: str) -> str:
    """The token of the last start, from the log of a console."""
    found = re.findall(r"#token=([0-9a-f]{32})\b", lines)
    if not found:
        raise CheckFailed("the log contains no token")
    return found[-1]


class Page:
    """A session with a console."""

    def __init__(self, port: int):
        self.port = port
        self.cookie = ""

    def ask(self, path: str, body: dict | None = None, **headers: str) -> tuple[int, str]:
        """Sends a GET request, or a POST request if there is a body. Returns status and text."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        if self.cookie:
            headers["cookie"] = self.cookie
        try:
            if body is None:
                connection.request("GET", path, headers=headers)
            else:
                headers["content-type"] = "application/json"
                connection.request("POST", path, json.dumps(body), headers)
            answer = connection.getresponse()
            if cookie := answer.getheader("set-cookie"):
                self.cookie = cookie.partition(";")[0]
            return answer.status, answer.read().decode()
        finally:
            connection.close()

    def get(self, path: str) -> dict:
        """Sends a GET request that must succeed."""
        status, answer = self.ask(path)
        if status != http.client.OK:
            raise CheckFailed(f"{path}: {status} {answer[:300]}")
        return json.loads(answer)

    def post(self, path: str, body: dict) -> dict:
        """Sends a POST request that must succeed."""
        status, answer = self.ask(path, body)
        if status != http.client.OK:
            raise CheckFailed(f"{path}: {status} {answer[:300]}")
        return json.loads(answer)

    def run(self, line: str) -> tuple[dict, str]:
        """Runs a command such as `raft get key`. Returns its answer and the id of its trace."""
        system, *words = line.split()
        status, output = self.ask("/run", {"system": system, "words": words})
        lines = [json.loads(line) for line in output.splitlines()]
        answers = [line["answer"] for line in lines if "answer" in line]
        if status != http.client.OK or not answers:
            raise CheckFailed(f"{line}: {status} {output[:300]}")
        return answers[-1], lines[-1]["done"]["trace_id"]

    def nodes(self) -> dict[str, dict]:
        """All nodes by key, from the first event of the stream."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        try:
            connection.request("GET", "/events", headers={"cookie": self.cookie})
            stream = connection.getresponse()
            for line in stream:
                if line.startswith(b"data: "):
                    found = json.loads(line.removeprefix(b"data: "))["nodes"]
                    return {node["key"]: node for node in found}
        finally:
            connection.close()
        raise CheckFailed("the stream ended before the first event")

    def sees(self, what: str, wanted: Callable[[dict], object]):
        """Waits until the nodes meet a condition."""

        def seen():
            nodes = self.nodes()
            found = wanted(nodes)
            if not found:
                states = {key: node["health"] for key, node in nodes.items()}
                raise RuntimeError(f"the nodes are {states}")
            return found

        return until(what, seen)


def opened() -> Page:
    """A session with the console in its container, with the token from its log."""
    port = int(topology.description()["services"][SERVICE]["ports"][0]["published"])

    def logged_in() -> Page:
        page = Page(port)
        page.post("/login", {"token": token_in("\n".join(topology.logs(SERVICE)))})
        return page

    return until("the console accepts the token from its log", logged_in)
