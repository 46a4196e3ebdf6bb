"""A client of the console's HTTP interface."""

import http.client
import json
import pathlib
import re
import ssl

from support import topology
from support.wait import wait_until

SERVICE = "console"
# The timeout of a request, in seconds.
TIMEOUT = 60


def token_in(log: str) -> str:
    """The token of the last start, from the log of a console."""
    tokens = re.findall(r"#token=([0-9a-f]{32})\b", log)
    assert tokens, "the log contains no token"
    return tokens[-1]


class Session:
    """A session with a console."""

    def __init__(self, port: int, authority: pathlib.Path | None = None):
        self.port, self.authority = port, authority
        self.headers = {}

    def connect(self) -> http.client.HTTPConnection:
        """A new connection, with TLS if there is an authority."""
        if not self.authority:
            return http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        context = ssl.create_default_context(cafile=self.authority)
        return http.client.HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT, context=context)

    def request(self, path: str, body: dict | None = None) -> tuple[int, str]:
        """Sends a GET request, or a POST request if there is a body. Returns status and text."""
        connection = self.connect()
        headers = dict(self.headers)
        try:
            if body is None:
                connection.request("GET", path, headers=headers)
            else:
                headers["content-type"] = "application/json"
                connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            return response.status, response.read().decode()
        finally:
            connection.close()

    def call(self, path: str, body: dict | None = None) -> dict:
        """Sends a request that must succeed, and returns its JSON response."""
        status, text = self.request(path, body)
        assert status == http.client.OK, f"{path}: {text[:300]}"
        return json.loads(text)

    def log_in(self, token: str) -> None:
        """Exchanges the token for a session, which all later requests send."""
        self.headers = {"ensemble-session": self.call("/login", {"token": token})["session"]}

    def run(self, line: str) -> tuple[dict, str]:
        """Runs a command such as `raft get key`. Returns its response and the id of its trace."""
        system, *words = line.split()
        status, output = self.request("/run", {"system": system, "words": words})
        assert status == http.client.OK, f"{line}: {output[:300]}"
        events = [json.loads(each) for each in output.splitlines()]
        responses = [event["response"] for event in events if "response" in event]
        assert responses, f"{line}: {output[:300]}"
        return responses[-1], events[-1]["done"]["trace_id"]

    def nodes(self) -> dict[str, dict]:
        """All nodes by key, from the first event of the stream."""
        connection = self.connect()
        try:
            connection.request("GET", "/events", headers=self.headers)
            for line in connection.getresponse():
                if line.startswith(b"data: "):
                    nodes = json.loads(line.removeprefix(b"data: "))["nodes"]
                    return {node["key"]: node for node in nodes}
        finally:
            connection.close()
        raise EOFError("the stream ended before the first event")

    def wait_until_serving(self, count: int) -> set[str]:
        """Waits until the console shows this many serving nodes, and returns their keys."""

        def serving() -> set[str]:
            nodes = self.nodes()
            keys = {
                key for key, node in nodes.items() if node["health"] == "serving" and node["view"]
            }
            assert len(keys) == count, {key: node["health"] for key, node in nodes.items()}
            return keys

        return wait_until(f"{count} nodes are serving", serving, 1)


def log_in() -> Session:
    """A session with the console in its container, with the token from its log."""
    port = int(topology.config()["services"][SERVICE]["ports"][0]["published"])

    def attempt() -> Session:
        session = Session(port)
        session.log_in(token_in("\n".join(topology.logs(SERVICE))))
        return session

    return wait_until("the console accepts the token from its log", attempt)
