"""Exceptions for the API server's error responses."""

import math
from collections.abc import Awaitable, Mapping
from typing import Any

import aiohttp
import orjson

from scheduler.common.apiserver.wire import protobuf_fields

PROBLEM = "application/problem+json"
"""The content type of Muster's own error responses. For these, `ApiError.details` is the whole problem document."""


UNANSWERED = (TimeoutError, OSError, aiohttp.ClientError)
"""Exceptions of a request that got no response, and so may or may not have taken effect."""


class ApiError(Exception):
    """A status that is not a success: `status` is the HTTP code, `reason` the API's own word (``NotFound``, ``Conflict``).

    As with `OSError`, the constructor returns a subclass for the statuses that callers expect and handle.
    """

    def __new__(cls, status: int, reason: str, *_: Any, **__: Any) -> ApiError:
        special = {404: NotFound, 409: AlreadyExists if reason == "AlreadyExists" else Conflict}
        return super().__new__(special.get(status, cls) if cls is ApiError else cls)

    def __init__(
        self, status: int, reason: str, message: str, retry_after_s: float | None = None, details: Any = None
    ) -> None:
        super().__init__(f"{status} {reason}: {message}")
        self.status, self.reason, self.message = status, reason, message
        self.retry_after_s, self.details = retry_after_s, details

    @property
    def conflict(self) -> bool:
        return self.status == 409 and self.reason != "AlreadyExists"

    @property
    def exists(self) -> bool:
        return self.status == 409 and self.reason == "AlreadyExists"

    @property
    def missing(self) -> bool:
        return self.status == 404

    @property
    def expired(self) -> bool:
        """Whether the resource version of a watch or paginated list is too old (410 Gone)."""
        return self.status == 410

    @property
    def budget(self) -> bool:
        """Whether an eviction was refused by a PodDisruptionBudget, or because several budgets cover the pod."""
        if self.status == 500:
            return "more than one PodDisruptionBudget" in self.message
        causes = self.details.get("causes") if isinstance(self.details, dict) else None
        return self.status == 429 and any(cause.get("reason") == "DisruptionBudget" for cause in causes or ())

    @property
    def passing(self) -> bool:
        """Whether the error is transient, so that the same request may succeed later."""
        return self.status in (408, 429, 500, 502, 503, 504)

    @property
    def is_problem(self) -> bool:
        """Whether the error is a problem document of Muster's own, rather than from the API server or a proxy."""
        return isinstance(self.details, dict) and "type" in self.details

    @property
    def throttled_s(self) -> float | None:
        """The pause after which the API server wants the same request again, or None.

        As in client-go, that is a 429 or a 5xx with Retry-After. A proxy may send a 429 without the header.
        """
        if self.status == 429:
            return self.retry_after_s or 1.0
        return self.retry_after_s if self.status >= 500 and not self.is_problem else None


class NotFound(ApiError):
    """The object does not exist, or its kind is not served."""


class Conflict(ApiError):
    """The object has changed since it was read, or fails a precondition."""


class AlreadyExists(ApiError):
    """An object of that name exists."""


FAILED = (ApiError, *UNANSWERED)
"""All exceptions that a failed request can raise."""


async def ignore_not_found[Result](request: Awaitable[Result]) -> Result | None:
    """Await a request and return its result, or None on a 404."""
    try:
        return await request
    except NotFound:
        return None


def from_response(status: int, headers: Mapping[str, str], body: bytes) -> ApiError:
    """Build an `ApiError` from a `Status` body, a problem document (RFC 9457), or the start of any other body."""
    try:
        status_body = orjson.loads(body)
    except orjson.JSONDecodeError:
        status_body = None
    if not isinstance(status_body, dict):
        status_body = protobuf_fields.status(body) or {"message": body[:300].decode(errors="replace").strip()}
    if headers.get("Content-Type", "").startswith(PROBLEM):
        status_body = {"reason": status_body.get("title"), "message": status_body.get("detail"), "details": status_body}
    return from_status(status_body | {"code": status}, _seconds(headers.get("Retry-After")))


def from_status(status_body: Mapping[str, Any], retry_after_s: float | None = None) -> ApiError:
    """Read a ``Status`` that came as the body of an answer or as the object of a watch's ERROR event."""
    details = status_body.get("details")
    if retry_after_s is None and isinstance(details, dict):
        retry_after_s = _seconds(details.get("retryAfterSeconds"))
    reason, text = status_body.get("reason") or "Unknown", status_body.get("message") or "no message"
    return ApiError(int(status_body.get("code") or 500), str(reason), str(text), retry_after_s, details)


def _seconds(value: Any) -> float | None:
    """Parse a Retry-After value as seconds. Return None if it is missing or not a positive number."""
    try:
        return float(value) if value is not None and 0 < float(value) < math.inf else None
    except TypeError, ValueError:
        return None
