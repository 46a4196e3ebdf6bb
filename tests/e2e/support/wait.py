"""Polls for a condition."""

import time
from collections.abc import Callable

# The timeout of every wait, in seconds. Only a failure takes so long, so a slow or busy machine
# needs no other value.
TIMEOUT = 240


def wait_until(what: str, condition: Callable[[], object], interval: float = 0.1):
    """Calls a function until it returns a true value, and returns that value. Retries after an
    exception too, so the function can `assert` the condition and explain what is missing."""
    deadline = time.monotonic() + TIMEOUT
    while True:
        try:
            if value := condition():
                return value
            last = repr(value)
        except Exception as error:  # any error may be temporary
            last = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise TimeoutError(f"{what}: not within {TIMEOUT} s; last result: {last[:1500]}")
        time.sleep(interval)
