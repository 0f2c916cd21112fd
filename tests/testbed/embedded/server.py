"""An API server in this process, with HTTP at a free port of 127.0.0.1. `direct` reaches it without a socket."""

import asyncio
import contextlib
import socket
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import TracebackType
from typing import Any, Self

import orjson
import yaml
from aiohttp import web

from tests.testbed.embedded import controllers, failure, objects, pages, store, watches
from tests.testbed.embedded.requests import paths

BODY = 3 << 20  # bytes, the limit of kube-apiserver for one request
APPLY = "application/apply-patch+yaml"
PATCHES = (
    APPLY,
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
)
HEALTH = ("/livez", "/readyz", "/healthz")

RUNNING: dict[tuple[asyncio.AbstractEventLoop, str], Server] = {}
"""The servers that `direct` can reach, by their loop and URL."""


class Server:
    """Use it as an async context manager; `url` is set from then on.

    `run` names the controllers that work beside it (see `controllers.ALL`). `store` and `objects` are open to tests that set
    up a state or look at it without HTTP. `grants_access` is its answer to every SelfSubjectAccessReview.
    """

    grants_access = True

    def __init__(self, version: str = "1.38", run: frozenset[str] = controllers.ALL) -> None:
        self.version, self.url = version, ""
        self.store = store.Store()
        self.objects = objects.Objects(self.store, int(version.split(".")[1]))
        self.objects.accounts = "accounts" in run
        self.controllers = controllers.Controllers(self.objects, run)
        for name in ("default", "kube-system"):
            space = paths.Target(self.objects.served["", "v1", "namespaces"])
            self.objects.create(space, {"metadata": {"name": name}}, "embedded")
        self._watches: set[asyncio.Task[None]] = set()

    async def __aenter__(self) -> Self:
        self.controllers.catch_up()
        self._task = asyncio.create_task(self.controllers.run())
        self._runner = web.ServerRunner(web.Server(self._handle), shutdown_timeout=0.1)
        await self._runner.setup()
        listening = socket.create_server(("127.0.0.1", 0), backlog=1024)
        await web.SockSite(self._runner, listening).start()
        self.url = f"http://127.0.0.1:{listening.getsockname()[1]}"
        RUNNING[asyncio.get_running_loop(), self.url] = self
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Stop; a controller that failed on the way raises here."""
        RUNNING.pop((asyncio.get_running_loop(), self.url), None)
        failed = self._task.done() and not self._task.cancelled() and self._task.exception()
        for task in (self._task, *self._watches):
            task.cancel()
        await asyncio.gather(self._task, *self._watches, return_exceptions=True)
        await self._runner.cleanup()
        if failed and error is None:
            raise failed

    def kubeconfig(self, path: Path) -> Path:
        """Write a kubeconfig for this server and return its path."""
        here = {"cluster": "embedded", "user": "embedded"}
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "embedded",
            "clusters": [{"name": "embedded", "cluster": {"server": self.url}}],
            "users": [{"name": "embedded", "user": {}}],
            "contexts": [{"name": "embedded", "context": here}],
        }
        path.write_text(yaml.safe_dump(config))
        return path

    def respond(self, request: web.BaseRequest, data: bytes) -> tuple[int, bytes | watches.Watch]:
        """Return the status and the body of the answer, or a watch for `stream`."""
        try:
            if request.path in HEALTH:
                return 200, b"ok"
            if request.path.endswith("/selfsubjectaccessreviews"):
                return 201, orjson.dumps({"status": {"allowed": self.grants_access}})
            if request.method == "GET":
                discovery = paths.discovery(request.path, self.objects.served, self.version)
                if discovery is not None:
                    return 200, orjson.dumps(discovery)
            target = paths.parse(request.path, self.objects.served)
            if request.method == "GET" and request.query.get("watch") in ("1", "true", "True"):
                key = (target.kind.group, target.kind.version, target.kind.plural)
                return 200, watches.Watch(self.store, target, request.query, lambda: key in self.objects.served)
            status, answer = self._answer(request, target, self._body(request, data))
            return status, orjson.dumps(answer)
        except failure.Failure as refused:
            return refused.code, orjson.dumps(refused.status())

    async def stream(self, watch: watches.Watch, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write the events of a watch until it ends, its listener leaves, or the server is closed."""
        task = asyncio.current_task()
        assert task is not None
        self._watches.add(task)
        try:
            with contextlib.suppress(ConnectionError, asyncio.CancelledError):
                async for event in watch.events():
                    await write(orjson.dumps(event) + b"\n")
        finally:
            self._watches.discard(task)

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        data = b""
        while more := await request.content.read(BODY + 1 - len(data)):
            data += more
        status, answer = self.respond(request, data)
        headers = {"Content-Type": "text/plain" if request.path in HEALTH else "application/json"}
        if isinstance(answer, bytes):
            return web.Response(body=answer, status=status, headers=headers)
        response = web.StreamResponse(headers=headers)
        await response.prepare(request)
        await self.stream(answer, response.write)
        return response

    def _body(self, request: web.BaseRequest, data: bytes) -> Any:
        if len(data) > BODY:
            raise failure.Failure(413, "RequestEntityTooLarge", f"Request entity too large: limit is {BODY}")
        if not data:
            return None
        try:
            return orjson.loads(data)
        except orjson.JSONDecodeError as error:
            if "yaml" not in request.content_type:
                raise failure.bad_request(f"the object provided is unrecognized: {error}") from None
        try:
            return yaml.safe_load(data)
        except yaml.YAMLError as error:
            raise failure.bad_request(f"error decoding YAML: {error}") from None

    def _answer(self, request: web.BaseRequest, target: paths.Target, body: Any) -> tuple[int, Any]:
        params, act = request.query, self.objects
        manager = params.get("fieldManager") or request.headers.get("User-Agent", "unknown").partition("/")[0]
        match request.method, bool(target.name), target.sub:
            case "GET", True, "" | "status":
                return 200, act.get(target)
            case "GET", False, _:
                return 200, pages.listed(self.store, target, params)
            case "POST", False, _:
                return 201, act.create(target, body, manager, trial=params.get("dryRun") == "All")
            case ("POST", True, "binding" | "eviction") | ("PATCH", True, "") if params.get("dryRun") == "All":
                return 200, act.get(target)  # there is no admission here that could deny it
            case "POST", True, "binding":
                return 201, act.bind(target, body or {}, manager)
            case "POST", True, "eviction":
                return 201, act.evict(target, body or {})
            case "PUT", True, "" | "status":
                there = self.store.get(target.kind.storage, target.namespace, target.name)
                return (200 if there else 201), act.replace(target, body, manager)
            case "PATCH", True, "" | "status":
                return self._patched(request, target, body, manager)
            case "DELETE", True, "":
                return 200, act.delete(target, _options(body, params))
            case "DELETE", False, _:
                return 200, self._delete_all(target, _options(body, params), params)
        raise failure.Failure(
            405, "MethodNotAllowed", "the server does not allow this method on the requested resource"
        )

    def _patched(self, request: web.BaseRequest, target: paths.Target, body: Any, manager: str) -> tuple[int, Any]:
        content = request.content_type
        if content not in PATCHES:
            text = "the body of the request was in an unknown format - accepted media types include: " + ", ".join(
                PATCHES
            )
            raise failure.Failure(415, "UnsupportedMediaType", text)
        if content != APPLY:
            return 200, self.objects.patch(target, body, content, manager)
        manager, force = request.query.get("fieldManager", ""), request.query.get("force") == "true"
        answer, new = self.objects.apply(target, body, manager, force)
        return (201 if new else 200), answer

    def _delete_all(self, target: paths.Target, options: dict[str, Any], params: Any) -> Any:
        page = pages.listed(self.store, target, {name: value for name, value in params.items() if name != "limit"})
        for item in page["items"]:
            meta = item["metadata"]
            self.objects.delete(paths.Target(target.kind, meta.get("namespace", ""), meta["name"]), options)
        return page


def _options(body: Any, params: Any) -> dict[str, Any]:
    options = dict(body or {})
    if "gracePeriodSeconds" in params:
        options["gracePeriodSeconds"] = int(params["gracePeriodSeconds"])
    if "propagationPolicy" in params:
        options["propagationPolicy"] = params["propagationPolicy"]
    return options
