"""Delegates authentication and authorization for the explain API to the API server.

The port for the webhook and the probes requires no client certificate, so the whole cluster can reach it.
"""

import asyncio
import itertools
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

import structlog
from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from scheduler.common.apiserver import errors, token_reviews
from scheduler.common.apiserver.token_reviews import KEPT_S, MOST_ASKED, AccessProblem
from scheduler.common.http import problems
from scheduler.endpoints import explain_routes

PREFIX = "/explain"

MOST_NAMESPACES = 256
"""The maximum number of namespaces checked before concluding that a user may read none."""

log = structlog.get_logger()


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


type Answer = AccessProblem | Reader | None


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

    reviews: token_reviews.Reviews
    namespaces: Callable[[], Iterable[str]] = tuple
    _cache: token_reviews.Cache[Answer] = field(default_factory=token_reviews.Cache)

    async def problem(self, request: Request) -> AccessProblem | None:
        """Return why a request is refused, or None.

        For a restricted user, store the namespace filter in the request's scope.
        """
        path: str = request.scope["path"]
        if not path.startswith(PREFIX):
            return None
        if not (token := token_reviews.bearer_token(request.headers)):
            return AccessProblem(401, f"{path} requires a token: see Permissions in docs/reference/kubectl.md")
        try:
            reader = await self._cache.get(f"token {token}", lambda: self._known(token))
            if not isinstance(reader, Reader):
                return reader
            verb = request.method.lower()
            answer = await self._cache.get(f"{verb} {path} {token}", lambda: self._admitted(reader, verb, path))
        except (*errors.FAILED, problems.NotSynced) as error:
            return AccessProblem(503, _unchecked(error))
        if isinstance(answer, Reader):
            request.scope[explain_routes.READABLE] = answer.readable
            return None
        return answer

    async def _known(self, token: str) -> AccessProblem | Reader:
        """Authenticate a token with a TokenReview, and return the user or a 401 problem."""
        user = await self.reviews.user(token)
        return token_reviews.UNKNOWN_TOKEN if user is None else Reader(user, self.reviews.is_allowed)

    async def _admitted(self, reader: Reader, verb: str, path: str) -> Answer:
        """Authorize a request: return None for full access, `reader` for access to some namespaces, or a 403 problem."""
        if await self.reviews.may_request(reader.user, verb, path) or await reader.lists(""):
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
            await Response(problem.body, problem.status, problem.headers)(scope, receive, send)
            return
        await self.app(scope, receive, send)
