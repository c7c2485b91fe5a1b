"""Pauses between attempts."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ._errors import TRANSIENT, TailwaterError

FIRST_PAUSE = 0.5
MAX_PAUSE = 15.0

T = TypeVar("T")


class Backoff:
    """Pauses in seconds that double. Jitter keeps the clients of a restarted server apart."""

    def __init__(self) -> None:
        self._pause = FIRST_PAUSE

    def after(self, error: TailwaterError) -> float:
        pause = self._pause * random.uniform(0.75, 1.0)  # noqa: S311
        self._pause = min(self._pause * 2, MAX_PAUSE)
        # `Retry-After: 0` must not cause a busy loop.
        return error.retry_after or pause


async def retry(attempt: Callable[[], Awaitable[T]], seconds: float) -> T:
    """Retries transient failures, as long as the next attempt would begin within `seconds`."""
    deadline = time.monotonic() + seconds
    backoff = Backoff()
    while True:
        try:
            return await attempt()
        except TRANSIENT as error:
            pause = backoff.after(error)
            if time.monotonic() + pause > deadline:
                raise
        await asyncio.sleep(pause)
