"""`tailwater mcp` in a project whose `stream` comes and goes."""

import asyncio
import os
import pathlib
import socket
import tempfile
import unittest

from clients import ask, mark_of, over_stdio
from support import binary


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return f"127.0.0.1:{listener.getsockname()[1]}"


class Project(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        home = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        (home / "shop/.git").mkdir(parents=True)
        self.folder = str(home / "shop")
        self.variables = {"PATH": os.environ["PATH"], "HOME": str(home)}

    async def stream(self, address: str, script: str) -> asyncio.subprocess.Process:
        """Starts `stream` with a program, which ends when its input does."""
        command = [binary(), "stream", "--http-listen", address, "--", "sh", "-c", f"{script}; cat"]
        pipe = asyncio.subprocess.PIPE
        process = await asyncio.create_subprocess_exec(
            *command, cwd=self.folder, env=self.variables, stdin=pipe, stdout=pipe, stderr=pipe
        )
        assert process.stdout
        # Without the project's server, the tools would ask the default address.
        assert await process.stdout.readline(), await process.communicate()
        return process

    async def test_lines_are_read_before_during_and_after_stream(self) -> None:
        async with over_stdio(folder=self.folder, variables=self.variables) as client:
            await (await self.stream(free_address(), "echo first run")).communicate(b"")
            stored = await asyncio.gather(ask(client, "search"), ask(client, "overview"))
            mark = mark_of(await ask(client, "mark"))

            # `stream` gets its own server and port only if nobody holds the store.
            address = free_address()
            process = await self.stream(address, "echo second run")
            live = await ask(client, "wait", query="second", after=mark)
            await process.communicate(b"last words\n")
            later = await ask(client, "since", after=mark_of(live))

        self.assertIn(": first run", stored[0])
        self.assertNotIn("Page:", stored[1])
        self.assertIn(": second run", live)
        self.assertIn(f"Page: http://{address}/ui/", live)
        self.assertIn("Arrived: 1 matching line ", later)
        self.assertIn(": last words", later)

    async def test_wait_outlasts_the_end_and_start_of_stream(self) -> None:
        first = await self.stream(free_address(), "echo first run")
        async with over_stdio(folder=self.folder, variables=self.variables) as client:
            mark = mark_of(await ask(client, "mark"))
            waiting = asyncio.create_task(ask(client, "wait", query="second", after=mark, within="50s"))
            await asyncio.sleep(0.3)
            await first.communicate(b"")
            idle = await ask(client, "wait", query="second", within="1s")

            second = await self.stream(free_address(), "echo second run")
            answer = await waiting
            await second.communicate(b"")

        self.assertIn("No `tailwater stream` runs", idle)
        self.assertIn("Arrived: 1 matching line,", answer)
