"""Bridges between blocking code and asyncio, in both directions."""

import asyncio
import concurrent.futures
import contextvars
import os
import threading
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

T = TypeVar("T")


async def in_thread(function: Callable[[], T]) -> T:
    """Calls a blocking function.

    Unlike with `asyncio.to_thread`, a cancelled call does not delay the exit of the program.
    """
    result: concurrent.futures.Future[T] = concurrent.futures.Future()

    def call() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(function())
            except BaseException as error:  # noqa: BLE001
                result.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=(call,), name="tailwater-call", daemon=True).start()
    return await asyncio.wrap_future(result)


class _Background:
    """The event loop of all blocking clients. It starts with the first call."""

    def __init__(self) -> None:
        self._forget()
        if hasattr(os, "register_at_fork"):
            # A child process does not inherit the thread.
            os.register_at_fork(after_in_child=self._forget)

    def _forget(self) -> None:
        self._lock = threading.Lock()
        self._loop: asyncio.AbstractEventLoop | None = None

    def _start(self) -> asyncio.AbstractEventLoop:
        with self._lock:
            if self._loop is None:
                self._loop = asyncio.new_event_loop()
                threading.Thread(target=self._loop.run_forever, name="tailwater", daemon=True).start()
            return self._loop

    def run(self, coroutine: Coroutine[Any, Any, T]) -> T:
        """Blocks until the coroutine ends. Ctrl-C cancels it and waits for its clean-up."""
        loop = self._start()
        done = threading.Event()
        tasks: list[asyncio.Task[T]] = []

        def begin() -> None:
            tasks.append(loop.create_task(coroutine))
            tasks[0].add_done_callback(lambda _: done.set())

        loop.call_soon_threadsafe(begin)
        try:
            # On Windows, Ctrl-C does not interrupt a wait.
            while not done.wait(0.5):
                pass
        except BaseException:
            loop.call_soon_threadsafe(lambda: tasks[0].cancel())  # noqa: PLW0108
            done.wait()
            raise
        return tasks[0].result()


run = _Background().run
