"""One connection pool to an API server, with bodies as bytes or as plain dicts.

The official client's typed calls decode whole objects, 1.7 s for 5,000 nodes; the callers here read only the fields that they
need, from the bytes.
"""

import asyncio
import functools
import http.client
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Self

import aiohttp
import msgspec
import orjson

from scheduler.common import object_json
from scheduler.common.apiserver import access, credentials, errors
from scheduler.common.apiserver.wire import metadata_fields

PAGE = 500  # objects per list page, as in kubectl and client-go
AT_ONCE = 100  # objects of a page that are decoded before other tasks run
RETRIES = 10  # of a throttled read, as in client-go
MAX_PAUSE_S = 60.0  # the longest Retry-After that a read waits for; after a longer one, its caller decides
JSON = "application/json"
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"

type Observe = Callable[[str, str, int, float], None]
"""Called with each request when it has ended: method, path, HTTP status (0 where there was no answer), seconds."""


class _Page(msgspec.Struct):
    """A page of a list; its objects are not decoded yet."""

    metadata: dict[str, Any]
    items: list[msgspec.Raw] | None = None
    kind: str = ""


_split_page = msgspec.json.Decoder(_Page).decode


class Page(NamedTuple):
    """A page of a list. Its objects are decoded one at a time, because all pods of a large cluster take gigabytes."""

    kind: str
    metadata: dict[str, Any]
    items: Iterator[dict[str, Any]]


def read_page(body: bytes) -> Page:
    """Split the body of a list response into its metadata and its objects."""
    try:
        page = _split_page(body)
    except msgspec.DecodeError, RecursionError:  # one object has a value that msgspec cannot even skip
        whole = object_json.parsed(body)
        return Page(whole.get("kind", ""), whole["metadata"], map(object_json.checked, whole.get("items") or ()))
    return Page(page.kind, page.metadata, (object_json.loads(memoryview(item)) for item in page.items or ()))


async def _repeated[Result](method: str, send: Callable[[], Awaitable[Result]]) -> Result:
    """Send a request, and repeat a read while the server throttles it. Each attempt has its own timeout."""
    for _ in range(RETRIES if method == "GET" else 0):
        try:
            return await send()
        except errors.ApiError as error:
            if (pause_s := error.throttled_s) is None or pause_s > MAX_PAUSE_S:
                raise
        await asyncio.sleep(pause_s)
    return await send()


class Client:
    """Requests to one API server; use it as an async context manager.

    Every call raises `errors.ApiError` for an answer that is no success, `TimeoutError` after `timeout_s`, and
    `aiohttp.ClientError` where there was no answer. A throttled read is first repeated up to `RETRIES` times. Any
    decoded object may be `object_json.Partial`.

    Attributes
    ----------
    restores : int
        How often watches saw that the server had been restored from a backup.
    """

    def __init__(
        self,
        where: access.Access,
        timeout_s: float = 30.0,
        user_agent: str = "muster",
        acting_as: str = "",
    ) -> None:
        self.access, self.timeout_s = where, timeout_s
        self.user_agent, self.acting_as = user_agent, acting_as
        self.observe: Observe | None = None
        self.added_headers: dict[str, str] = {}
        self.restores = 0
        self._session: aiohttp.ClientSession | None = None
        self._proxy: str | None = None
        self._former: aiohttp.ClientSession | None = None

    @classmethod
    async def connect(
        cls,
        kubeconfig: Path | None = None,
        context: str | None = None,
        user_agent: str = "muster",
        acting_as: str = "",
    ) -> Self:
        """Create a client from a kubeconfig or the pod's service account, impersonating `acting_as` if given."""
        return cls(await access.find(kubeconfig, context), user_agent=user_agent, acting_as=acting_as)

    @property
    def server(self) -> str:
        return self.access.server

    async def __aenter__(self) -> Self:
        self._proxy = self.access.proxy_url()
        self._session = self._connected()
        return self

    def _connected(self) -> aiohttp.ClientSession:
        return aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(ssl=self.access.tls(), limit=256, keepalive_timeout=60),
            timeout=aiohttp.ClientTimeout(total=None),
            headers={"User-Agent": self.user_agent},
            auto_decompress=True,
        )

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for session in (self._former, self._session):
            if session is not None:
                await session.close()
        if self._session is not None:
            await asyncio.sleep(0.02)  # lets the TLS transports close before the loop does

    async def _headers(self) -> list[tuple[str, str]]:
        """Return the authorization and impersonation headers. They are built per request because tokens rotate."""
        key = await self.access.credentials.header()
        acting = (("Impersonate-User", self.acting_as),) if self.acting_as else self.access.acting
        return [("Authorization", key), *acting] if key else list(acting)

    async def _renew_certificate(self) -> None:
        """Open a new session if the credential plugin has rotated the client certificate.

        The previous session stays open for in-flight requests until the next rotation.
        """
        current = await self.access.current()
        if current is self.access:
            return
        self.access = current
        former, self._former, self._session = self._former, self._session, self._connected()
        if former is not None:
            await former.close()

    async def stream(self, path: str, **params: str) -> aiohttp.ClientResponse:
        """Begin a read and return its open response."""
        return await _repeated("GET", lambda: self.open("GET", path, params=params))

    async def open(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        content: str = JSON,
        params: Mapping[str, str] | None = None,
        timeout_s: float | None = None,
    ) -> aiohttp.ClientResponse:
        """Send one request and return the open response of a success. The caller handles throttling.

        After a 401 the request is sent once more if there is a newer credential.
        """
        send = functools.partial(self._send, method, path, body, content, params)
        async with asyncio.timeout(timeout_s or self.timeout_s):
            await self._renew_certificate()
            response, used = await send()
            if response.status == 401 and await credentials.renewed(self.access.credentials, used):
                response.release()
                await self._renew_certificate()
                response, _ = await send()
            if response.status >= 400:
                async with response:
                    answer = await response.read()
                raise errors.from_response(response.status, response.headers, answer)
        return response

    async def _send(
        self, method: str, path: str, body: bytes | None, content: str, params: Mapping[str, str] | None
    ) -> tuple[aiohttp.ClientResponse, tuple[str, str]]:
        """Send a request. Return the response, and the `Authorization` header and client certificate that were used."""
        assert self._session is not None, "the client is used outside its context"
        accepted = metadata_fields.CONTENT if body is None and content == metadata_fields.CONTENT else JSON
        headers = [*await self._headers(), ("Accept", accepted), *self.added_headers.items()]
        if body is not None:
            headers.append(("Content-Type", content))
        response = await self._session.request(
            method,
            self.server + path,
            data=body,
            params=params,
            headers=headers,
            proxy=self._proxy,
            server_hostname=self.access.server_name or None,
        )
        return response, (dict(headers).get("Authorization", ""), self.access.certificate)

    async def request(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        content: str = JSON,
        params: Mapping[str, str] | None = None,
    ) -> bytes:
        """Send a request and return the body of the answer."""
        return await _repeated(method, lambda: self._request_once(method, path, body, content, params))

    async def _request_once(
        self, method: str, path: str, body: bytes | None, content: str, params: Mapping[str, str] | None
    ) -> bytes:
        began, status = time.perf_counter(), 0
        try:
            async with asyncio.timeout(self.timeout_s):
                async with await self.open(method, path, body, content, params) as response:
                    status = response.status
                    return await response.read()
        except errors.ApiError as error:
            status = error.status
            raise
        finally:
            if self.observe is not None:
                self.observe(method, path, status, time.perf_counter() - began)

    async def websocket(self, path: str, protocol: str, **params: str) -> aiohttp.ClientWebSocketResponse:
        """Open a WebSocket, as for a port-forward."""
        assert self._session is not None, "the client is used outside its context"
        try:
            async with asyncio.timeout(self.timeout_s):
                return await self._session.ws_connect(
                    self.server + path,
                    params=params,
                    protocols=(protocol,),
                    headers=await self._headers(),
                    proxy=self._proxy,
                    server_hostname=self.access.server_name or None,
                )
        except aiohttp.WSServerHandshakeError as error:  # aiohttp drops the body with the server's message
            reason = http.client.responses.get(error.status, "Unknown")
            raise errors.ApiError(error.status, reason, f"no WebSocket was opened at {path}") from error

    async def get(self, path: str, **params: str) -> Any:
        return object_json.loads(await self.request("GET", path, params=params))

    async def pages(self, path: str, **params: str) -> AsyncIterator[Page]:
        """Yield the pages of a list, all of one resource version."""
        more = {"limit": str(PAGE)} | params
        while True:
            page = read_page(await self.request("GET", path, params=more))
            yield page
            token = page.metadata.get("continue")
            if not token:
                return
            more["continue"] = token

    async def projected[Projected](
        self, path: str, project: Callable[[dict[str, Any]], Projected | None], **params: str
    ) -> tuple[list[Projected], str]:
        """List a collection, and return the non-None results of `project` for its objects, and the resource version."""
        kept, version = [], ""
        async for page in self.pages(path, **params):
            version = page.metadata.get("resourceVersion", "")
            for count, item in enumerate(page.items, 1):
                if (projection := project(item)) is not None:
                    kept.append(projection)
                if count % AT_ONCE == 0:
                    await asyncio.sleep(0)
        return kept, version

    async def list(self, path: str, **params: str) -> tuple[list[dict[str, Any]], str]:
        """Return all objects of a collection, and the resource version from which to watch on."""
        return await self.projected(path, lambda item: item, **params)

    async def create(self, path: str, obj: Mapping[str, Any], **params: str) -> Any:
        return object_json.loads(await self.request("POST", path, orjson.dumps(obj), params=params))

    async def replace(self, path: str, obj: Mapping[str, Any], **params: str) -> Any:
        return object_json.loads(await self.request("PUT", path, orjson.dumps(obj), params=params))

    async def patch(self, path: str, change: Any, content: str = MERGE, **params: str) -> Any:
        return object_json.loads(await self.request("PATCH", path, orjson.dumps(change), content, params))

    async def apply(self, path: str, obj: Mapping[str, Any], manager: str, force: bool = True, **params: str) -> Any:
        """Server-side apply: own exactly the fields that `obj` names (JSON is YAML)."""
        more = params | {"fieldManager": manager, "force": "true" if force else "false"}
        return object_json.loads(await self.request("PATCH", path, orjson.dumps(obj), APPLY, more))

    async def delete(
        self,
        path: str,
        uid: str | None = None,
        version: str | None = None,
        grace_s: int | None = None,
        propagation: str = "",
        **params: str,
    ) -> Any:
        """Delete one object (only if it still has a given uid or version), or a collection.

        All options go into the body: the server does not read those of the URL where there is one.
        """
        wanted = {name: value for name, value in (("uid", uid), ("resourceVersion", version)) if value is not None}
        options: dict[str, Any] = {"apiVersion": "v1", "kind": "DeleteOptions"}
        if wanted:
            options["preconditions"] = wanted
        if grace_s is not None:
            options["gracePeriodSeconds"] = grace_s
        if propagation:
            options["propagationPolicy"] = propagation
        return object_json.loads(await self.request("DELETE", path, orjson.dumps(options), params=params))
