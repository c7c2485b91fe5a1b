"""The token of a client, and its renewal."""

import asyncio
import inspect
import os
import re
from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import TypeVar

from ._errors import AuthError
from ._threads import in_thread

T = TypeVar("T")
TokenFunction = Callable[[], str | Awaitable[str]]


class Credential:
    """A fixed token, or the last result of a token function."""

    def __init__(self, token: str | TokenFunction | None) -> None:
        if token is None:
            token = os.environ.get("TAILWATER_TOKEN") or os.environ.get("LOKI_BEARER_TOKEN")
        self._function = token if callable(token) else None
        self._token = _checked(token) if isinstance(token, str) and token else None
        self._lock = asyncio.Lock()

    async def use(self, attempt: Callable[[str | None], Awaitable[T]]) -> T:
        """Calls `attempt` with the token. After a 401, a token function is asked once more."""
        token = self._token or await self._renew(None)
        try:
            return await attempt(token)
        except AuthError as error:
            if error.status != HTTPStatus.UNAUTHORIZED or self._function is None:
                raise
        return await attempt(await self._renew(token))

    async def _renew(self, refused: str | None) -> str | None:
        async with self._lock:
            # Requests that are refused at the same time share one new token.
            if self._function is not None and self._token == refused:
                token = await in_thread(self._function)
                self._token = _checked(await token if inspect.isawaitable(token) else token)
            return self._token


def _checked(token: str) -> str:
    token = token.strip()
    # The HTTP libraries would refuse such a token too, but quote it in their errors.
    if not re.fullmatch(r"[!-~]+", token):
        raise AuthError("the token is empty, or has characters that a header cannot carry", code="token_invalid")
    return token
