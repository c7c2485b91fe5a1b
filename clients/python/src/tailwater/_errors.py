"""Errors, and their derivation from HTTP responses."""

import contextlib
import json
import ssl
from http import HTTPStatus

from ._times import seconds_until
from ._types import Line

_MAX_TEXT = 4096


class TailwaterError(Exception):
    """A failed call. `status` is None if there was no HTTP response."""

    def __init__(
        self, message: str, *, code: str = "error", status: int | None = None, retry_after: float | None = None
    ) -> None:
        super().__init__(message)
        self.code = code
        self.status = status
        self.retry_after = retry_after


class AuthError(TailwaterError):
    """401, 403, or a credential that has ended while its socket was open."""


class NotFound(TailwaterError):
    """404 or 410."""


class Limited(TailwaterError):
    """429, or too many changes of a filter."""


class Unavailable(TailwaterError):
    """5xx or no connection, after all retries, or an incomplete answer to an expectation."""


class ExpectationWarning(UserWarning):
    """No line has arrived, but that may prove nothing, for example because of a mistyped label."""


class Unexpected(AssertionError):
    """The lines after a mark are not as expected. `lines` has those that have arrived."""

    def __init__(self, message: str, lines: list[Line]) -> None:
        super().__init__(message)
        self.lines = lines


TRANSIENT = (Limited, Unavailable)

# The codes stand in for those that responses in plain text lack.
_BY_STATUS: dict[int, tuple[type[TailwaterError], str]] = {
    400: (TailwaterError, "bad_request"),
    401: (AuthError, "unauthorized"),
    403: (AuthError, "forbidden"),
    404: (NotFound, "not_found"),
    410: (NotFound, "session_ended"),
    413: (TailwaterError, "too_large"),
    429: (Limited, "limited"),
}


def response_error(status: int, body: bytes, retry_after: str | None, token: str | None) -> TailwaterError:
    """Returns the error of a response, whose body is JSON or plain text."""
    kind, code = _BY_STATUS.get(status, (TailwaterError, "error"))
    if status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        kind, code = Unavailable, "unavailable"
    text = body.decode(errors="replace").strip()
    with contextlib.suppress(ValueError, KeyError, TypeError):
        document = json.loads(text)
        text, code = str(document["error"]), str(document.get("code", code))
    if token:
        # The error page of a proxy may quote the request.
        text = text.replace(token, "[REDACTED:token]")
    message = text[:_MAX_TEXT] or f"the server answered {status}"
    return kind(message, code=code, status=status, retry_after=seconds_until(retry_after))


def connection_error(url: str, cause: object) -> TailwaterError:
    """Returns the error of a request without a response. An untrusted certificate is final."""
    if isinstance(cause, ssl.SSLCertVerificationError):
        return TailwaterError(f"the certificate of {url} is not trusted: {cause}", code="certificate")
    return Unavailable(f"no answer from {url}: {str(cause) or type(cause).__name__}", code="no_connection")
