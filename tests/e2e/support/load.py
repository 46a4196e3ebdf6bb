"""Runs clients in the background."""

import threading
from collections.abc import Callable

from support.wait import TIMEOUT


class Background:
    """Runs functions in threads during a `with` block. They must return when `done` is set."""

    def __init__(self, *functions: Callable[[], None]):
        self.done = threading.Event()
        self.threads = [threading.Thread(target=each, daemon=True) for each in functions]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, error_type, *_):
        self.done.set()
        # After an error the teardown must not wait for a client that hangs.
        if error_type is None:
            for thread in self.threads:
                thread.join(TIMEOUT)
                assert not thread.is_alive(), "a client does not stop"
