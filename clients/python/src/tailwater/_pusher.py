"""Pushes in batches. Every line is stored, waits, or is counted in `dropped`."""

import asyncio
import logging
import threading
from collections import deque

from . import _push
from ._api import Api
from ._backoff import Backoff
from ._errors import TRANSIENT, TailwaterError
from ._types import Entry

# A batch of long lines must stay below the server's limits for size and burst.
_MAX_BATCH_CHARACTERS = 1024 * 1024

_log = logging.getLogger("tailwater")


class AsyncPusher:
    """A buffer that pushes lines in batches, in the background. See `Pusher`."""

    def __init__(self, api: Api, labels: dict[str, str], max_batch: int, max_wait: float, max_buffered: int) -> None:
        if max_batch < 1 or max_buffered < 1 or max_wait <= 0:
            raise ValueError("max_batch, max_wait and max_buffered must be positive")
        self.dropped = 0
        self._api = api
        self._labels = dict(labels)
        self._max_batch = min(max_batch, max_buffered)
        self._max_wait = max_wait
        # Guards `_waiting`, `dropped` and `_is_closed`, because any thread may call `log`.
        self._lock = threading.Lock()
        self._waiting: deque[_push.Value] = deque(maxlen=max_buffered)
        self._is_closed = False
        # The batch in flight. It is retried unchanged.
        self._batch: list[_push.Value] = []
        self._refusal: Exception | None = None
        self._sending = asyncio.Lock()
        self._due = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._task = asyncio.create_task(self._run(), name="tailwater-pusher")

    def log(self, entry: Entry | str) -> bool:
        with self._lock:
            if self._is_closed:
                raise TailwaterError("the pusher is closed", code="closed")
            is_full = len(self._waiting) == self._waiting.maxlen
            self.dropped += is_full
            self._waiting.append(_push.encode(entry))
            if not is_full and len(self._waiting) == self._max_batch:
                self._loop.call_soon_threadsafe(self._due.set)
        return not is_full

    async def flush(self) -> None:
        await self._send_waiting()
        refusal, self._refusal = self._refusal, None
        if refusal:
            raise refusal

    async def close(self) -> None:
        with self._lock:
            self._is_closed = True
        self._task.cancel()
        try:
            await self.flush()
        finally:
            with self._lock:
                self.dropped += len(self._batch) + len(self._waiting)
                self._batch = []
                self._waiting.clear()

    async def __aenter__(self) -> "AsyncPusher":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def _run(self) -> None:
        while True:
            timer = self._loop.call_later(self._max_wait, self._due.set)
            await self._due.wait()
            timer.cancel()
            self._due.clear()
            try:
                await self._send_waiting()
            except TRANSIENT as error:
                _log.info("a push will be retried: %s", error)
                await asyncio.sleep(Backoff().after(error))

    async def _send_waiting(self) -> None:
        async with self._sending:
            # Lines that are added meanwhile must not keep a flush from returning.
            left = len(self._batch) + len(self._waiting)
            while left > 0 and (batch := self._batch or self._take_batch()):
                self._batch = batch
                try:
                    await _push.send(self._api, self._labels, batch)
                except TRANSIENT:
                    raise
                except Exception as error:  # noqa: BLE001
                    # This includes failures of the token function, which must not end the task.
                    _log.warning("a push of %d lines has failed: %s", len(batch), error)
                    self._refusal = error
                    with self._lock:
                        self.dropped += len(batch)
                self._batch = []
                left -= len(batch)

    def _take_batch(self) -> list[_push.Value]:
        batch: list[_push.Value] = []
        characters = 0
        with self._lock:
            while self._waiting and len(batch) < self._max_batch and characters < _MAX_BATCH_CHARACTERS:
                batch.append(self._waiting.popleft())
                characters += len(batch[-1][1])
        return batch
