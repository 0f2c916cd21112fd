"""One connection pool to an API server, with bodies as bytes or as plain dicts.

The official client's typed calls decode whole objects, 1.7 s for 5,000 nodes; the callers here read only the fields that they
need, from the bytes.
"""

from __future__ import annotations

import asyncio
import functools
import http.client
import time
from collections.abc import AsyncIterator, Callable, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar

import aiohttp
import msgspec
import orjson

from scheduler.common.apiserver import access, credentials, errors
from scheduler.common.apiserver.wire import metadata_fields

PAGE = 500  # objects per list page, as in kubectl and client-go
AT_ONCE = 100  # objects of a page that are decoded before other tasks run
JSON = "application/json"
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"
STRATEGIC = "application/strategic-merge-patch+json"
APPLY = "application/apply-patch+yaml"

Observe = Callable[[str, str, int, float], None]
"""Called with each request when it has ended: method, path, HTTP status (0 where there was no answer), seconds."""

Projected = TypeVar("Projected")


class _Page(msgspec.Struct):
    """A page of a list; its objects are not decoded yet."""

    metadata: dict[str, Any]
    items: list[msgspec.Raw] | None = None


_read_page = msgspec.json.Decoder(_Page).decode


class Client:
    """Requests to one API server; use it as an async context manager.

    Every call raises `errors.ApiError` for an answer that is no success, `TimeoutError` after `timeout_s`, and
    `aiohttp.ClientError` where there was no answer.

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

    async def open(
        self,
        method: str,
        path: str,
        body: bytes | None = None,
        content: str = JSON,
        params: Mapping[str, str] | None = None,
        timeout_s: float | None = None,
    ) -> aiohttp.ClientResponse:
        """Send one request and return the open response of a success.

        After a 401 it is sent once more if there is a newer credential.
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
        """Send one request and return the body of the answer."""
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
        return orjson.loads(await self.request("GET", path, params=params))

    async def pages(self, path: str, **params: str) -> AsyncIterator[bytes]:
        """Yield the bodies of a list, page by page, all of one resource version."""
        more = {"limit": str(PAGE)} | params
        while True:
            body = await self.request("GET", path, params=more)
            yield body
            token = _read_page(body).metadata.get("continue")
            if not token:
                return
            more["continue"] = token

    async def projected(
        self, path: str, project: Callable[[dict[str, Any]], Projected | None], **params: str
    ) -> tuple[list[Projected], str]:
        """List a collection, and return the non-None results of `project` for its objects, and the resource version.

        Objects are decoded one at a time, because all pods of a large cluster would take gigabytes.
        """
        kept, version = [], ""
        async for body in self.pages(path, **params):
            page = _read_page(body)
            version = page.metadata.get("resourceVersion", "")
            for count, item in enumerate(page.items or (), 1):
                if (projection := project(orjson.loads(memoryview(item)))) is not None:
                    kept.append(projection)
                if count % AT_ONCE == 0:
                    await asyncio.sleep(0)
        return kept, version

    async def list(self, path: str, **params: str) -> tuple[list[dict[str, Any]], str]:
        """Return all objects of a collection, and the resource version from which to watch on."""
        return await self.projected(path, lambda item: item, **params)

    async def create(self, path: str, obj: Mapping[str, Any], **params: str) -> Any:
        return orjson.loads(await self.request("POST", path, orjson.dumps(obj), params=params))

    async def replace(self, path: str, obj: Mapping[str, Any], **params: str) -> Any:
        return orjson.loads(await self.request("PUT", path, orjson.dumps(obj), params=params))

    async def patch(self, path: str, change: Any, content: str = MERGE, **params: str) -> Any:
        return orjson.loads(await self.request("PATCH", path, orjson.dumps(change), content, params))

    async def apply(self, path: str, obj: Mapping[str, Any], manager: str, force: bool = True, **params: str) -> Any:
        """Server-side apply: own exactly the fields that `obj` names (JSON is YAML)."""
        more = params | {"fieldManager": manager, "force": "true" if force else "false"}
        return orjson.loads(await self.request("PATCH", path, orjson.dumps(obj), APPLY, more))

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
        return orjson.loads(await self.request("DELETE", path, orjson.dumps(options), params=params))
