#!/usr/bin/env python3
"""A node that speaks Maelstrom's protocol: one JSON message per line on standard input and output.

Handlers, timers and RPC callbacks run one at a time, so they can share variables without a lock of
their own. None of them should sleep or wait, because that holds up all the others.
"""

import heapq
import itertools
import json
import os
import random
import sys
import threading
import time

TIMEOUT = 0
NOT_SUPPORTED = 10
SEED = os.environ.get("ENSEMBLE_NODE_SEED")  # Ensemble sets this, and Maelstrom doesn't.


def log(*values):
    """Writes to the node's log. Never use a plain print: standard output is the network."""
    print(*values, file=sys.stderr, flush=True)


class Node:
    def __init__(self):
        self.id = None
        self.peers = []  # The names of all other nodes.
        self.random = random.Random(SEED)
        self._lock = threading.Condition()  # Held while a handler or a timer runs.
        self._handlers = {"init": self.init}
        self._message_ids = itertools.count(1)
        # A late response to a call from before a restart must not match a new call.
        self._call_ids = itertools.count(time.time_ns() // 1000)
        self._callbacks = {}
        self._timers = []  # A heap of (due time, timer id, action).
        self._timer_ids = itertools.count()
        self._describe = lambda: None
        self._reported_state = "null"

    def now(self):
        """Returns the time in seconds since an arbitrary moment."""
        return time.monotonic()

    def on(self, message_type):
        """Decorates the function that handles the messages of this type."""

        def register(handler):
            self._handlers[message_type] = handler
            return handler

        return register

    def after(self, seconds):
        """Decorates a function that runs once, after this delay or 1 ms, whichever is longer."""

        def register(action):
            timer = (self.now() + max(seconds, 0.001), next(self._timer_ids), action)
            with self._lock:
                heapq.heappush(self._timers, timer)
                if self._timers[0] is timer:
                    self._lock.notify()
            return action

        return register

    def every(self, seconds):
        """Decorates a function that runs periodically after `init`, for example to retry."""

        def register(action):
            @self.after(seconds)
            def repeat():
                action()
                register(action)

            return action

        return register

    def state(self, describe):
        """Decorates a function that returns a dict for the report to show after each step."""
        self._describe = describe
        return describe

    def send(self, destination, body):
        """Sends a message, which may get lost. Returns the `in_reply_to` of its response."""
        message_id = next(self._message_ids)
        self._write({"src": self.id, "dest": destination, "body": {**body, "msg_id": message_id}})
        return message_id

    def reply(self, request, **fields):
        """Responds to a request. The type is the request's plus `_ok`, unless you give one."""
        body = request["body"]
        response = {"type": body["type"] + "_ok", "in_reply_to": body.get("msg_id"), **fields}
        self.send(request["src"], response)

    def rpc(self, destination, body, callback, timeout=1):
        """Sends a request, and later calls `callback(response)` exactly once.

        If no response arrives within `timeout` seconds, the callback gets an `error` message with
        the code TIMEOUT. The request may still have taken effect.
        """
        call_id = next(self._call_ids)
        self._callbacks[call_id] = callback
        self._write({"src": self.id, "dest": destination, "body": {**body, "msg_id": call_id}})

        @self.after(timeout)
        def give_up():
            if call_id in self._callbacks:
                error = {"type": "error", "code": TIMEOUT, "in_reply_to": call_id}
                self._handle({"src": destination, "dest": self.id, "body": error})

    def init(self, request):
        """Handles `init`. If you have your own handler, say to load a file, call this first."""
        self.id = request["body"]["node_id"]
        self.peers = [name for name in request["body"]["node_ids"] if name != self.id]
        log("started as", self.id)
        self.reply(request)

    def run(self):
        """Handles messages and timers until standard input ends."""
        timers = threading.Thread(target=self._run_timers, daemon=True)
        try:
            for message in map(json.loads, sys.stdin):
                with self._lock:
                    self._handle(message)
                    self._report_state(message.get("id"))
                if self.id and not timers.ident:
                    timers.start()
        finally:
            self._lock.acquire()  # No timer may run while the process exits.

    def _run_timers(self):
        self._lock.acquire()
        try:
            while True:
                # Waiting releases the lock, so even overdue timers leave room for messages.
                delay = max(self._timers[0][0] - self.now(), 0.0001) if self._timers else None
                self._lock.wait(delay)
                now = self.now()
                while self._timers and self._timers[0][0] <= now:
                    _, _, action = heapq.heappop(self._timers)
                    action()
                    self._report_state(None)
        except BaseException:
            sys.excepthook(*sys.exc_info())
            os._exit(1)  # Otherwise only this thread would end.

    def _handle(self, message):
        body = message["body"]
        callback = self._callbacks.pop(body.get("in_reply_to"), None)
        if handler := callback or self._handlers.get(body["type"]):
            if hasattr(handler(message), "__await__"):
                raise TypeError("a handler can't be async; use node.rpc to wait for a response")
        elif "in_reply_to" not in body:
            self.reply(message, type="error", code=NOT_SUPPORTED, text=f"no {body['type']} handler")

    def _report_state(self, message_id):
        if not SEED:
            return
        try:
            state = json.dumps(self._describe(), default=list)  # JSON has no sets.
        except TypeError:  # Nor does it have tuples as keys, or instances of classes.
            state = json.dumps({name: repr(value) for name, value in self._describe().items()})
        if state != self._reported_state:
            self._reported_state = state
            self._write(
                {"step": {"id": message_id, "state": json.loads(state, parse_constant=str)}}
            )

    def _write(self, line):
        sys.stdout.write(json.dumps(line) + "\n")
        sys.stdout.flush()


node = Node()


@node.on("echo")
def echo(request):
    node.reply(request, echo=request["body"]["echo"])


# Add your handlers and timers here.

node.run()
