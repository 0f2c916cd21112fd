"""Asks the API server who owns a bearer token and what that user may do, for the programs' own HTTP servers."""

import asyncio
import hashlib
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

import msgspec

from scheduler.common.apiserver import client, paths

TOKEN = "X-Muster-Token"
"""The header for the bearer token of requests through the API server's proxy, which strips `Authorization`."""

KEPT_S = 30.0
"""How long the result of a TokenReview or SubjectAccessReview is cached."""

MOST_KEPT = 1024
MOST_ASKED = 4
"""The maximum number of concurrent reviews, so that clients with bad tokens can't overload the API server."""

LONGEST = 16 * 1024
"""The maximum length of a token in characters."""

REVIEWS = paths.of("authentication.k8s.io/v1", "tokenreviews")
ACCESS = paths.of("authorization.k8s.io/v1", "subjectaccessreviews")

type User = Mapping[str, Any]
"""The fields `user`, `groups`, `uid` and `extra` of a SubjectAccessReview."""


@dataclass(frozen=True, slots=True)
class AccessProblem:
    """The reason why a request is refused, as an RFC 9457 problem."""

    status: int
    detail: str

    @property
    def body(self) -> bytes:
        title = HTTPStatus(self.status).phrase
        return msgspec.json.encode(
            {"type": "about:blank", "title": title, "status": self.status, "detail": self.detail}
        )

    @property
    def headers(self) -> dict[str, str]:
        advice = {"WWW-Authenticate": "Bearer"} if self.status == 401 else {"Retry-After": "1"}
        return {"Content-Type": "application/problem+json", **advice}


UNKNOWN_TOKEN = AccessProblem(401, "the API server does not accept this token; it may have expired")


def bearer_token(headers: Mapping[str, str]) -> str:
    """Return the token of a request, or ""."""
    scheme, _, token = headers.get("Authorization", "").partition(" ")
    return headers.get(TOKEN) or (token if scheme.lower() == "bearer" else "")


@dataclass(slots=True, eq=False)
class Reviews:
    """Creates TokenReviews and SubjectAccessReviews. Its methods raise the errors of the API client."""

    api: client.Client
    _asking: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MOST_ASKED))

    async def user(self, token: str) -> User | None:
        """Return the owner of a token, or None if the token is not valid."""
        if len(token) > LONGEST or not token.isascii():
            return None
        review = await self._create(REVIEWS, "authentication.k8s.io/v1", "TokenReview", {"token": token})
        if not review.get("authenticated"):
            return None
        user = review["user"]
        return {name: user[name] for name in ("groups", "uid", "extra") if name in user} | {"user": user["username"]}

    async def is_allowed(self, spec: Mapping[str, Any]) -> bool:
        """Return whether the API server allows what the spec of a SubjectAccessReview describes."""
        answer = await self._create(ACCESS, "authorization.k8s.io/v1", "SubjectAccessReview", spec)
        return bool(answer.get("allowed"))

    async def may_request(self, user: User, verb: str, path: str) -> bool:
        """Return whether RBAC allows a user a path, as one of the `nonResourceURLs` of a ClusterRole."""
        return await self.is_allowed({**user, "nonResourceAttributes": {"path": path, "verb": verb}})

    async def _create(self, path: str, version: str, kind: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        async with self._asking:
            review = await self.api.create(path, {"apiVersion": version, "kind": kind, "spec": spec})
        status: dict[str, Any] = review.get("status") or {}
        return status


@dataclass(slots=True, eq=False)
class Cache[Result]:
    """The results of recent reviews. Keys contain tokens, so only their digests are stored.

    Attributes
    ----------
    kept_s : callable
        Returns how long a result stays valid.
    """

    kept_s: Callable[[Result], float] = lambda _: KEPT_S
    _kept: dict[bytes, tuple[float, Result]] = field(default_factory=dict)

    async def get(self, key: str, review: Callable[[], Awaitable[Result]]) -> Result:
        """Return the cached result for `key`, or call `review` and cache its result."""
        digest = hashlib.sha256(key.encode(errors="backslashreplace")).digest()
        if (kept := self._kept.get(digest)) and time.monotonic() < kept[0]:
            return kept[1]
        result = await review()
        if len(self._kept) >= MOST_KEPT:
            self._kept.clear()
        self._kept[digest] = time.monotonic() + self.kept_s(result), result
        return result
