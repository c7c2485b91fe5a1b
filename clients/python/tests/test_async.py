"""The client for asyncio against a real server."""

import asyncio
import functools
import time
from collections.abc import Callable, Coroutine
from unittest import mock

from support import IS_LONG, ServerCase, assert_judged_once, number_of, wait_for
from tailwater import AsyncClient
from tailwater._inbox import MAX_WAITING
from tailwater._socket import Socket


def with_client(test: Callable[["Async", AsyncClient], Coroutine[None, None, None]]) -> Callable[["Async"], None]:
    """Runs a test in a new event loop, and checks that the closed client leaves no task."""

    async def main(case: "Async") -> None:
        async with AsyncClient(case.server.token, case.proxy.url) as client:
            await test(case, client)
        await asyncio.sleep(0)
        assert not [task for task in asyncio.all_tasks() if task.get_name().startswith("tailwater")]

    @functools.wraps(test)
    def run(case: "Async") -> None:
        asyncio.run(main(case))

    return run


class Async(ServerCase):
    @with_client
    async def test_pushes_and_queries(self, client: AsyncClient) -> None:
        await client.push(self.labels, ["0"])
        async with await client.pusher(self.labels) as pusher:
            for number in range(1, 1500):
                pusher.log(str(number))
        assert [int(line.line) async for line in client.query(self.selector, direction="forward")] == [*range(1500)]
        assert "app" in await client.labels()
        assert self.labels["app"] in await client.label_values("app")
        [series] = await client.metrics(f"count_over_time({self.selector}[1h])", end=time.time_ns() + 10**11)
        assert series.values[-1][1] == 1500
        assert await client.agents() == []

    @with_client
    async def test_cancellation_that_comes_with_the_first_frame_holds(self, client: AsyncClient) -> None:
        receive = Socket.receive

        async def receive_and_cancel(socket: Socket) -> str | bytes:
            frame = await receive(socket)
            opening.cancel()
            return frame

        with mock.patch.object(Socket, "receive", receive_and_cancel):
            opening = asyncio.ensure_future(client.tail(self.selector))
            await asyncio.wait([opening])
        assert opening.cancelled()

    @with_client
    async def test_c1_cuts_lose_and_repeat_nothing(self, client: AsyncClient) -> None:
        tail = await client.tail(self.selector)
        numbers: list[int] = []
        with self.pushing():
            for cut in range(1, 101 if IS_LONG else 11):
                self.proxy.cut()
                while self.proxy.count("GET /loki/api/v1/tail") <= cut:
                    numbers += [number_of((await anext(tail)).line) for _ in range(150)]
        self.push("-1 end")
        async for line in tail:
            numbers.append(number_of(line.line))
            if numbers[-1] == -1:
                break
        assert numbers == [*range(self.pushed), -1]

    @with_client
    async def test_c2_token_coroutine_is_asked_once_after_401(self, _: AsyncClient) -> None:
        tokens = ["wrong", str(self.server.token)]

        async def token() -> str:
            return tokens.pop(0)

        self.push("a")
        async with AsyncClient(token, self.server.url) as client:
            tail, labels = await asyncio.gather(client.tail(self.selector), client.labels())
            assert (await anext(tail)).line == "a"
            assert "app" in labels

    @with_client
    async def test_c3_slow_consumer_gets_all_with_bounded_memory(self, client: AsyncClient) -> None:
        tail = await client.tail(self.selector)
        items = tail._reader.inbox._items  # noqa: SLF001
        self.push_numbers(100_000 if IS_LONG else 20_000)
        await asyncio.to_thread(wait_for, lambda: len(items) >= MAX_WAITING)
        for expected in range(self.pushed):
            if IS_LONG or expected < 200:
                await asyncio.sleep(0.001)
            assert len(items) < MAX_WAITING + 5100
            assert number_of((await anext(tail)).line) == expected

    @with_client
    async def test_set_query_changes_query_and_token(self, client: AsyncClient) -> None:
        async with await client.tail(self.selector) as tail:
            await tail.set_query(self.selector + ' |= "new"')
            self.push("old", "new 1")
            assert (await anext(tail)).line == "new 1"
        self.push("old", "new 2")
        assert (await anext(await client.tail(tail.query, resume=tail.resume_token))).line == "new 2"

    @with_client
    async def test_e8_each_line_is_judged_by_one_filter(self, client: AsyncClient) -> None:
        numbers: list[int] = []
        done = 0
        async with await client.stream(selector=self.selector, filters={"pattern": "even"}) as stream:
            with self.pushing():
                async for log in stream:
                    numbers.append(number_of(log.message))
                    if numbers[-1] % 2 == done % 2:
                        if done == 6:
                            break
                        done += 1
                        await stream.set_filter({"pattern": "odd" if done % 2 else "even"})
        assert_judged_once(numbers, 6)

    @with_client
    async def test_callback_may_be_a_coroutine(self, client: AsyncClient) -> None:
        async with await client.stream(selector=self.selector, timeout=20) as stream:

            async def stop(_: int) -> None:
                await stream.extend(600)
                await stream.stop()

            stream.on_ending = stop
            joined = await client.join(stream.session.id)
            assert [log async for log in stream] == [log async for log in joined] == []
        assert stream.end_reason == joined.end_reason == "stopped"

    @with_client
    async def test_cancellation_stops_the_session(self, client: AsyncClient) -> None:
        started = asyncio.Event()

        async def watch() -> None:
            async with await client.stream(selector=self.selector) as stream:
                started.set()
                await anext(stream)

        task = asyncio.create_task(watch())
        await started.wait()
        assert len(await client.sessions()) == 1
        task.cancel()
        await asyncio.wait([task])
        assert await client.sessions() == []
