"""A client for the scheduler's HTTP API, through the API server's service proxy or at a direct address."""

from __future__ import annotations  # noqa: TID251 (dataclasses would load the deferred modules)

import contextlib
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import asyncio

    import orjson

    from scheduler.common.apiserver import access, client, credentials, errors, paths

SERVICE = "muster-system/https:muster-scheduler:webhook"
"""The default Service and port. This port requires no client certificate, since the service proxy has none."""

TRIES = 5
"""The number of attempts while the scheduler is temporarily unavailable."""

DRAWS = 20
"""Attempts to reach the leader. The proxy picks a random replica; with two, all miss once in a million times."""

OF_THE_LEADER = ("/explain/capacity", "/explain/policy", "/explain/mix", "/explain/queue")
"""Routes that only the leader can serve, because standbys have no queue, quota usage or pod mix."""

PAUSE_S = 1.0
"""The delay between retries. A new leader is briefly unavailable."""

TIMEOUT_S = 30.0

YAML = "application/yaml"

READER = "muster-reader"
"""The service account whose tokens authenticate requests, if the scheduler requires that.

The account in the scheduler's namespace may read all gangs. One in another namespace is limited by its permissions.
"""

TOKEN = "X-Muster-Token"
TOKEN_S = 600
"""The shortest token lifetime that the API server allows."""

type Answer = dict[str, Any]


class Unreachable(Exception):
    """The scheduler cannot be reached. The message gives the location that was tried, and a remedy."""


class NotNow(Unreachable):
    """The scheduler responded with 503, so the request should be retried."""


class Refused(Exception):
    """The scheduler rejected the request with this message. `missing` is true for a 404."""

    def __init__(self, message: str, missing: bool = False) -> None:
        super().__init__(message)
        self.missing = missing


@dataclass(frozen=True, slots=True)
class Location:
    """How to reach the scheduler and the API server.

    Attributes
    ----------
    server : str
        The scheduler's URL, or "" to use the API server's service proxy.
    ca : Path or None
        The CA bundle for `server`, or None for the system's trust store.
    server_name : str
        The TLS server name, if it differs from the host in `server`.
    service : str
        `NAMESPACE/SCHEME:SERVICE:PORT`.
    user, groups : str, tuple of str
        The user and groups to impersonate at the API server, if any.
    """

    kubeconfig: Path | None = None
    context: str | None = None
    server: str = ""
    ca: Path | None = None
    service: str = SERVICE
    server_name: str = ""
    user: str = ""
    groups: tuple[str, ...] = ()

    def prefix(self) -> str:
        """Return the service proxy's URL path prefix, or "" for a direct connection.

        Raises `KubeconfigError` if `service` is malformed.
        """
        if self.server:
            return ""
        namespace, _, name = self.service.partition("/")
        if not namespace or not name or "/" in name:
            raise access.KubeconfigError(
                f"--service {self.service!r}: write NAMESPACE/SCHEME:SERVICE:PORT, as {SERVICE}"
            )
        return f"/api/v1/namespaces/{namespace}/services/{name}/proxy"

    async def api_server(self) -> access.Access:
        """Load the API server's connection settings, with impersonation. Raises `KubeconfigError` or `CredentialError`."""
        server = await access.find(self.kubeconfig, self.context)
        if self.groups and not self.user:
            raise access.KubeconfigError("--as-group: also specify the user with --as")
        acting = [("Impersonate-User", self.user), *(("Impersonate-Group", group) for group in self.groups)]
        return replace(server, acting=tuple(acting)) if self.user else server

    async def access(self) -> access.Access:
        """Return connection settings for the scheduler's direct address if one is set, else for the API server.

        Raises `KubeconfigError` or `CredentialError`.
        """
        if not self.server:
            return await self.api_server()
        if not self.server.startswith(("http://", "https://")):
            raise access.KubeconfigError(f"--server {self.server!r}: write an address that begins with https://")
        authority = self.ca.read_text() if self.ca else ""
        address = self.server.rstrip("/")
        return access.Access(address, credentials.FixedHeader(), authority, server_name=self.server_name)


@dataclass(frozen=True, slots=True)
class Scheduler:
    """A connection to the scheduler's HTTP API."""

    api: client.Client
    where: Location

    async def ask(self, path: str, body: bytes | None = None, **params: str) -> Answer:
        """GET `path`, or POST `body` to it, and return the JSON response, retrying to reach the leader.

        Raises
        ------
        Unreachable
            No replica responds, or the route needs the leader and only standbys respond.
        Refused
        """
        for _ in range(TRIES):
            answer = await self._any(path, body, params)
            if _leads(answer) or path not in OF_THE_LEADER:
                return answer
            self.api.added_headers["Connection"] = "close"  # a new connection may reach another replica
        raise Unreachable(f"{self._place()}: no reachable replica is the leader; retry in a few seconds")

    async def _any(self, path: str, body: bytes | None, params: Mapping[str, str]) -> Answer:
        """Repeat a request until the leader responds. Fall back to a standby's response when attempts run out."""
        answer: Answer = {}
        left = TRIES
        for _ in range(DRAWS):
            try:
                answer = await self._once(path, body, params)
            except NotNow:
                left -= 1
                if not left and not answer:
                    raise
                if not left:
                    break
                await asyncio.sleep(PAUSE_S)
                continue
            if self.where.server or _leads(answer):
                break
        return answer

    async def _once(self, path: str, body: bytes | None, params: Mapping[str, str]) -> Answer:
        method = "GET" if body is None else "POST"
        try:
            response = await self._request(method, self.where.prefix() + path, body, params)
            answer = orjson.loads(response)
        except errors.ApiError as error:
            raise self._explained(error) from error
        except errors.UNANSWERED as error:
            text = str(error) or f"no answer within {self.api.timeout_s:.0f} s"
            raise Unreachable(f"{self._place()} can't be reached: {text}; {self._remedy()}") from error
        except orjson.JSONDecodeError:
            answer = None
        if not isinstance(answer, dict):
            raise Unreachable(f"{self._place()} answers, but is not Muster's scheduler; {self._remedy()}")
        return answer

    async def _request(self, method: str, path: str, body: bytes | None, params: Mapping[str, str]) -> bytes:
        """Send a request. If the scheduler responds with 401, retry once with a new `READER` service account token."""
        try:
            return await self.api.request(method, path, body, YAML, params)
        except errors.ApiError as error:
            if error.status != 401 or not error.is_problem:
                raise
        self.api.added_headers[TOKEN] = await self._token()
        return await self.api.request(method, path, body, YAML, params)

    async def _token(self) -> str:
        """Create a `READER` service account token in the scheduler's namespace or, if forbidden, the user's namespace.

        Raises `Unreachable` if no token can be created.
        """
        try:
            async with api_server(self.where) as api:
                try:
                    return await _new_token(api, self.where.service.partition("/")[0])
                except errors.ApiError as error:
                    if error.status != 403:
                        raise
                    with contextlib.suppress(errors.ApiError):
                        return await _new_token(api, namespace(self.where))
                    raise
        except (*errors.FAILED, access.KubeconfigError) as error:
            right = f"the RBAC permission to create tokens of the service account {READER} (docs/reference/kubectl.md)"
            raise Unreachable(f"{self._place()} requires a token: {error}; ask for {right}") from error

    def _explained(self, error: errors.ApiError) -> Unreachable | Refused:
        """Convert an HTTP error from the scheduler, the API server or a proxy into a user-facing exception."""
        own = error.is_problem
        if own and error.status != 503:
            return Refused(error.message, error.missing)
        if own:
            return NotNow(f"{self._place()}: {error.message}")
        if error.status in (401, 403):
            allow = (
                "ask for the RBAC permissions to get and create services/proxy there (docs/reference/kubectl.md), "
                "or use --server"
            )
            return Unreachable(f"{self._place()}: {error.message}; {allow}")
        return Unreachable(f"{self._place()}: {error.status} {error.message}; {self._remedy()}")

    def _place(self) -> str:
        return f"scheduler {self.where.server}" if self.where.server else f"scheduler {self.where.service}"

    def _remedy(self) -> str:
        if self.where.server:
            return "check --server and --ca, and that the scheduler is running"
        return "check that the scheduler is running (kubectl -n muster-system get pods), or use --service or --server"


async def _new_token(api: client.Client, space: str) -> str:
    """Create a short-lived token for the `READER` service account in the namespace `space`."""
    wanted = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": TOKEN_S}}
    made = await api.create(paths.of("v1", "serviceaccounts", space, READER, "token"), wanted)
    token: str = made["status"]["token"]
    return token


def _leads(answer: Answer) -> bool:
    """Return whether a response came from the scheduler's leader replica rather than a standby."""
    return bool((answer.get("by") or {}).get("leads", True))


@contextlib.asynccontextmanager
async def scheduler(where: Location) -> AsyncIterator[Scheduler]:
    """Open a connection to the scheduler."""
    async with client.Client(await where.access(), TIMEOUT_S, "kubectl-muster") as api:
        yield Scheduler(api, where)


@contextlib.asynccontextmanager
async def api_server(where: Location) -> AsyncIterator[client.Client]:
    """Connect to the API server itself."""
    async with client.Client(await where.api_server(), TIMEOUT_S, "kubectl-muster") as api:
        yield api


def namespace(where: Location) -> str:
    """Return the namespace of the context that is used; that of the pod or ``default`` where there is no kubeconfig.

    Raises
    ------
    KubeconfigError
    """
    return access.current_namespace(where.kubeconfig, where.context)
