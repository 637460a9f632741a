"""Polling with a deadline."""

import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import TypeVar

Found = TypeVar("Found")


def until(
    description: str, found: Callable[[], Found | None], seconds: float, ignored: Sequence[type[Exception]] = ()
) -> Found:
    """Waits for something to be found."""
    end = time.monotonic() + seconds
    while True:
        with suppress(*ignored):
            if result := found():
                return result
        if time.monotonic() > end:
            raise TimeoutError(f"timed out waiting for {description}")
        time.sleep(0.2)
