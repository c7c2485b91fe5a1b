"""Clients of the SDK, and the rules that hold for every answer."""

import os
from collections.abc import Mapping

from mcp import Client, StdioServerParameters
from mcp.types import TextContent

from support import binary, find

DEFAULT_BYTES = 8000


def over_http(url: str) -> Client:
    return Client(f"{url}/mcp")


def over_stdio(*flags: str, folder: str | None = None, variables: Mapping[str, str] = os.environ) -> Client:
    return Client(StdioServerParameters(command=binary(), args=["mcp", *flags], cwd=folder, env=dict(variables)))


async def ask(client: Client, tool: str, fails: bool = False, **arguments: str | int) -> str:
    """Calls a tool, and checks the size of its answer."""
    result = await client.call_tool(tool, arguments)
    [content] = result.content
    assert isinstance(content, TextContent)
    assert result.is_error == fails, content.text
    assert len(content.text.encode()) <= int(arguments.get("max_bytes", DEFAULT_BYTES)), content.text
    return content.text


def rows(answer: str) -> list[str]:
    return [line[2:] for line in answer.splitlines() if line.startswith("| ")]


def frame(answer: str) -> str:
    return "\n".join(line for line in answer.splitlines() if not line.startswith("| "))


def mark_of(answer: str) -> str:
    return find(r"^Mark: (\S+)$", answer)
