#!/usr/bin/env python3
"""A node that speaks Maelstrom's protocol: one JSON message per line on standard input and output.

Handlers and timers run one at a time, so they can share variables without a lock of their own.
"""

import itertools
import json
import queue
import sys
import threading
import time

NOT_SUPPORTED = 10


def log(*values):
    """Writes to the node's log. Never use a plain print: standard output is the network."""
    print(*values, file=sys.stderr, flush=True)


class Node:
    def __init__(self):
        self.id = None
        self.peers = []  # The names of all other nodes.
        self._message_ids = itertools.count(1)
        self._handlers = {"init": self._init}
        self._timers = []
        self._events = queue.Queue()

    def on(self, message_type):
        """Decorates the function that handles the messages of this type."""

        def register(handler):
            self._handlers[message_type] = handler
            return handler

        return register

    def every(self, seconds):
        """Decorates a function that runs periodically after `init`, for example to retry."""

        def register(action):
            self._timers.append((seconds, action))
            return action

        return register

    def send(self, destination, body):
        """Sends a message, which may get lost. Returns the `in_reply_to` of its response."""
        message_id = next(self._message_ids)
        message = {"src": self.id, "dest": destination, "body": {**body, "msg_id": message_id}}
        print(json.dumps(message), flush=True)
        return message_id

    def reply(self, request, **fields):
        """Responds to a request. The type is the request's plus `_ok`, unless you give one."""
        body = request["body"]
        response = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id"), **fields}
        self.send(request["src"], response)

    def run(self):
        """Handles messages and timers until standard input ends."""
        threading.Thread(target=self._read, daemon=True).start()
        for action in iter(self._events.get, None):
            action()

    def _read(self):
        for line in sys.stdin:
            self._events.put(lambda line=line: self._handle(json.loads(line)))
        self._events.put(None)

    def _repeat(self, seconds, action):
        while True:
            time.sleep(seconds)
            self._events.put(action)

    def _handle(self, message):
        body = message["body"]
        if handler := self._handlers.get(body["type"]):
            handler(message)
        elif "in_reply_to" not in body:
            self.reply(message, type="error", code=NOT_SUPPORTED, text=f"no {body['type']} handler")

    def _init(self, request):
        self.id = request["body"]["node_id"]
        self.peers = [name for name in request["body"]["node_ids"] if name != self.id]
        log("started as", self.id)
        self.reply(request)
        for timer in self._timers:
            threading.Thread(target=self._repeat, args=timer, daemon=True).start()


node = Node()


@node.on("echo")
def echo(request):
    node.reply(request, echo=request["body"]["echo"])


# Add your handlers and timers here.

node.run()
