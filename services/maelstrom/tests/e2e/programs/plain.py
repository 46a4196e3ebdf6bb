#!/usr/bin/env python3
"""An echo node that knows nothing about Ensemble, and keeps sending itself what must repeat."""

import asyncio
import json
import os
import random
import secrets
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

EPOCH_MS = 1_735_689_600_000  # 2025-01-01T00:00:00Z
output_lock = threading.Lock()


def send(source, destination, **body):
    with output_lock:
        print(json.dumps({"src": source, "dest": destination, "body": body}), flush=True)


def race_threads():
    """Returns the order in which some threads finish."""
    order = []
    with ThreadPoolExecutor(3) as pool:
        for number in range(3):
            pool.submit(lambda it: (time.sleep(random.random() / 100), order.append(it)), number)
    return order


async def probe(name):
    while True:
        await asyncio.sleep(random.uniform(0.1, 0.3))
        tasks, _ = await asyncio.wait([asyncio.create_task(asyncio.sleep(0, it)) for it in "abcd"])
        noise = [await asyncio.to_thread(race_threads), [task.result() for task in tasks]]
        noise += [time.monotonic(), time.perf_counter_ns(), str(datetime.now()), time.ctime()]
        noise += [random.Random().random(), os.urandom(4).hex(), secrets.token_hex(4)]
        noise += [str(uuid.uuid1()), str(uuid.uuid4()), os.getpid(), list(set("abcdefgh"))]
        ms = time.time_ns() // 1_000_000 - EPOCH_MS
        send(name, name, type="probe", ms=ms, draw=random.random(), noise=noise)


async def main():
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        message = json.loads(line)
        name, client, body = message["dest"], message["src"], message["body"]
        if body["type"] == "init":
            send(name, client, type="init_ok", in_reply_to=body["msg_id"])
            tasks.append(asyncio.create_task(probe(name)))
        elif body["type"] == "echo":
            send(name, client, type="echo_ok", in_reply_to=body["msg_id"], echo=body["echo"])


asyncio.run(main())
