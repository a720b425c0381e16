"""Waiting for a condition, with a limit."""

import time
from collections.abc import Callable

PATIENCE_SECONDS = 90


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited in vain until {what}")
        time.sleep(0.2)
