"""Client of the Tailwater log server: sessions, tails, queries and pushes.

The logic is written once, for asyncio. The blocking classes run it on a background thread.
"""

import logging

from ._async_client import AsyncClient
from ._blocking import Pusher, Stream, Tail
from ._client import Client
from ._errors import AuthError, ExpectationWarning, Limited, NotFound, TailwaterError, Unavailable, Unexpected
from ._pusher import AsyncPusher
from ._stream import AsyncStream
from ._tail import AsyncTail
from ._types import Agent, Entry, Filters, Line, LogMessage, Missing, Series, Session

__all__ = [
    "Agent",
    "AsyncClient",
    "AsyncPusher",
    "AsyncStream",
    "AsyncTail",
    "AuthError",
    "Client",
    "Entry",
    "ExpectationWarning",
    "Filters",
    "Limited",
    "Line",
    "LogMessage",
    "Missing",
    "NotFound",
    "Pusher",
    "Series",
    "Session",
    "Stream",
    "Tail",
    "TailwaterError",
    "Unavailable",
    "Unexpected",
]

# Without a handler, Python would print warnings in programs that have not configured logging.
logging.getLogger(__name__).addHandler(logging.NullHandler())
