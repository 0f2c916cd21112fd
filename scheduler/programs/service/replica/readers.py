"""Delegates authentication and authorization for the explain API and the metrics to the API server.

The port for the webhook and the probes requires no client certificate, so the whole cluster can reach it.
"""

from __future__ import annotations

import asyncio
import hashlib
import itertools
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Literal

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.http import problems
from scheduler.endpoints import explain_routes

Protected = Literal["nothing", "explain", "all"]

PATHS: Mapping[Protected, tuple[str, ...]] = {
    "nothing": (),
    "explain": ("/explain",),
    "all": ("/explain", "/metrics"),
}

TOKEN = "X-Muster-Token"
"""The header for the bearer token of requests through the API server's proxy, which strips `Authorization`."""

KEPT_S = 30.0
"""How long the result of a TokenReview or SubjectAccessReview is cached."""

MOST_KEPT = 1024
MOST_ASKED = 4
"""The maximum number of concurrent reviews, so that clients with bad tokens can't overload the API server."""

MOST_NAMESPACES = 256
"""The maximum number of namespaces checked before concluding that a user may read none."""

LONGEST = 16 * 1024
"""The maximum length of a token in characters."""


REVIEWS = paths.of("authentication.k8s.io/v1", "tokenreviews")
ACCESS = paths.of("authorization.k8s.io/v1", "subjectaccessreviews")

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class AccessProblem:
    """The reason why a request is refused, as an RFC 9457 problem."""

    status: int
    detail: str

    def response(self) -> Response:
        """Return the ``application/problem+json`` HTTP response."""
        title = HTTPStatus(self.status).phrase
        body = {"type": "about:blank", "title": title, "status": self.status, "detail": self.detail}
        headers = {"WWW-Authenticate": "Bearer"} if self.status == 401 else {"Retry-After": "1"}
        return Response(msgspec.json.encode(body), self.status, headers, "application/problem+json")


@dataclass(slots=True, eq=False)
class Reader:
    """An authenticated user, with a cache of the namespaces whose gangs the user may read.

    Parameters
    ----------
    user : dict
        The user, groups, uid and extra fields for a SubjectAccessReview.
    is_allowed : callable
        Runs a SubjectAccessReview with the given spec.
    """

    user: Mapping[str, Any]
    is_allowed: Callable[[Mapping[str, Any]], Awaitable[bool]]
    _kept: dict[str, tuple[float, bool]] = field(default_factory=dict)

    async def readable(self, namespaces: Iterable[str]) -> frozenset[str]:
        """Return the `namespaces` in which the user may list GangPlacements.

        Raises
        ------
        NotSynced
            A review request to the API server failed.
        """
        wanted, now = dict.fromkeys(namespaces), time.monotonic()
        self._kept = {namespace: kept for namespace, kept in self._kept.items() if now < kept[0]}
        known = {namespace: self._kept[namespace][1] for namespace in wanted if namespace in self._kept}
        unknown = [namespace for namespace in wanted if namespace not in known]
        try:
            answers = await asyncio.gather(*map(self.lists, unknown))
        except errors.FAILED as error:
            raise problems.NotSynced(_unchecked(error)) from error
        until = time.monotonic() + KEPT_S
        new = dict(zip(unknown, answers, strict=True))
        self._kept |= {namespace: (until, answer) for namespace, answer in new.items()}
        return frozenset(namespace for namespace, answer in (known | new).items() if answer)

    async def lists(self, namespace: str) -> bool:
        """Return whether the user may list GangPlacements in a namespace, or cluster-wide if `namespace` is empty."""
        right = {"group": "muster.dev", "resource": "gangplacements", "verb": "list", "namespace": namespace}
        return await self.is_allowed({**self.user, "resourceAttributes": right})


Answer = AccessProblem | Reader | None


@dataclass(slots=True, eq=False)
class Readers:
    """Authenticates bearer tokens and authorizes requests through the API server.

    A user who may `get` the path, or list GangPlacements cluster-wide, sees everything. A user who may list them in
    some namespaces sees only those namespaces' gangs under `/explain`.

    Parameters
    ----------
    namespaces : callable
        Returns the cluster's namespaces, those with gangs first.
    """

    api: client.Client
    protected: Protected
    namespaces: Callable[[], Iterable[str]] = tuple
    _kept: dict[bytes, tuple[float, Answer]] = field(default_factory=dict)
    _asking: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(MOST_ASKED))

    async def problem(self, request: Request) -> AccessProblem | None:
        """Return why a request is refused, or None.

        For a restricted user, store the namespace filter in the request's scope.
        """
        path: str = request.scope["path"]
        if not path.startswith(PATHS[self.protected]):
            return None
        scheme, _, token = request.headers.get("Authorization", "").partition(" ")
        token = request.headers.get(TOKEN) or (token if scheme.lower() == "bearer" else "")
        if not token or len(token) > LONGEST:
            return AccessProblem(401, f"{path} requires a token: see Permissions in docs/reference/kubectl.md")
        try:
            reader = await self._once(f"token {token}", lambda: self._known(token))
            if not isinstance(reader, Reader):
                return reader
            verb = request.method.lower()
            answer = await self._once(f"{verb} {path} {token}", lambda: self._admitted(reader, verb, path))
        except (*errors.FAILED, problems.NotSynced) as error:
            return AccessProblem(503, _unchecked(error))
        if isinstance(answer, Reader):
            request.scope[explain_routes.READABLE] = answer.readable
            return None
        return answer

    async def _once(self, question: str, ask: Callable[[], Awaitable[Answer]]) -> Answer:
        """Return the cached result for `question`, or call `ask` and cache its result for `KEPT_S`."""
        key = hashlib.sha256(question.encode()).digest()
        until, known = self._kept.get(key, (0.0, None))
        if time.monotonic() < until:
            return known
        answer = await ask()
        if len(self._kept) >= MOST_KEPT:
            self._kept.clear()
        self._kept[key] = time.monotonic() + KEPT_S, answer
        return answer

    async def _known(self, token: str) -> AccessProblem | Reader:
        """Authenticate a token with a TokenReview, and return the user or a 401 problem."""
        review = await self._reviewed(REVIEWS, "authentication.k8s.io/v1", "TokenReview", {"token": token})
        if not review.get("authenticated"):
            return AccessProblem(401, "the API server does not accept this token; it may have expired")
        user = review["user"]
        spec = {name: user[name] for name in ("groups", "uid", "extra") if name in user}
        return Reader(spec | {"user": user["username"]}, self._is_allowed)

    async def _admitted(self, reader: Reader, verb: str, path: str) -> Answer:
        """Authorize a request: return None for full access, `reader` for access to some namespaces, or a 403 problem."""
        if await self._is_allowed({**reader.user, "nonResourceAttributes": {"path": path, "verb": verb}}):
            return None
        if path.startswith(PATHS["explain"]):
            if await reader.lists(""):
                return None
            if await self._reads_any(reader):
                return reader
        name = reader.user["user"]
        remedy = (
            "bind the ClusterRole muster-reader, or allow the user to list gangplacements.muster.dev in their "
            "namespaces"
        )
        return AccessProblem(403, f"{name} may not {verb} {path}: {remedy}")

    async def _reads_any(self, reader: Reader) -> bool:
        """Return whether the user may read the gangs of at least one namespace."""
        account = reader.user["user"].split(":")
        own = account[2:3] if account[:2] == ["system", "serviceaccount"] else []
        candidates = [*own, *itertools.islice(self.namespaces(), MOST_NAMESPACES)]
        for start in range(0, len(candidates), MOST_ASKED):
            if await reader.readable(candidates[start : start + MOST_ASKED]):
                return True
        return False

    async def _is_allowed(self, spec: Mapping[str, Any]) -> bool:
        answer = await self._reviewed(ACCESS, "authorization.k8s.io/v1", "SubjectAccessReview", spec)
        return bool(answer.get("allowed"))

    async def _reviewed(self, path: str, version: str, kind: str, spec: Mapping[str, Any]) -> dict[str, Any]:
        async with self._asking:
            review = await self.api.create(path, {"apiVersion": version, "kind": kind, "spec": spec})
        status: dict[str, Any] = review.get("status") or {}
        return status


def _unchecked(error: Exception) -> str:
    """Log that a review request to the API server failed, and return the message for the client."""
    log.warning("permissions of readers can't be checked", problem=str(error) or type(error).__name__)
    return "the API server did not confirm that this token has read access; try again"


@dataclass(frozen=True, slots=True)
class Guard:
    """ASGI middleware that rejects the requests which `readers` does not authorize."""

    app: ASGIApp
    readers: Readers

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] == "http" and (problem := await self.readers.problem(Request(scope))) is not None:
            await problem.response()(scope, receive, send)
            return
        await self.app(scope, receive, send)
