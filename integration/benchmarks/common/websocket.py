"""The least of a WebSocket client, so that the benchmarks need no library."""

import asyncio
import json
from dataclasses import dataclass
from typing import Any

from .servers import LOOPBACK


def encode_upgrade(target: str) -> bytes:
    return (
        f"GET {target} HTTP/1.1\r\nHost: {LOOPBACK}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
        f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n"
    ).encode()


@dataclass(frozen=True)
class WebSocket:
    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    @classmethod
    async def open(cls, port: int, target: str) -> "WebSocket":
        reader, writer = await asyncio.open_connection(LOOPBACK, port)
        writer.write(encode_upgrade(target))
        await reader.readuntil(b"\r\n\r\n")
        return cls(reader, writer)

    def send(self, message: object) -> None:
        # With the padding, every length takes two bytes. A mask of zeros leaves the text as it is.
        text = json.dumps(message).ljust(126).encode()
        self.writer.write(b"\x81\xfe" + len(text).to_bytes(2, "big") + bytes(4) + text)

    def pong(self) -> None:
        self.writer.write(b"\x8a\x80" + bytes(4))

    async def receive(self) -> Any:
        while True:
            kind, length = await self.reader.readexactly(2)
            if length >= 126:
                length = int.from_bytes(await self.reader.readexactly(2 if length == 126 else 8), "big")
            payload = await self.reader.readexactly(length)
            if kind == 0x81:
                return json.loads(payload)
