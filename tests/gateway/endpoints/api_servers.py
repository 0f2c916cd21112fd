"""A stand-in for an API server, with lists and watches of some collections."""

import asyncio
import contextlib
import json

from aiohttp import web

POOLS = "/apis/inference.networking.k8s.io/v1/inferencepools"


class Server:
    """Serves some collections; `change` sends an event to their watches."""

    def __init__(self, collections):
        self.collections, self.watches, self.version = collections, {}, 1
        self.is_closed = False

    async def answer(self, request):
        if request.path == "/apis":
            versions = {path.removeprefix("/apis/").rpartition("/")[0] for path in self.collections}
            return web.json_response({"groups": [{"versions": [{"groupVersion": version}]} for version in versions]})
        if request.path not in self.collections:
            return web.json_response({"kind": "Status", "code": 404, "reason": "NotFound"}, status=404)
        if not isinstance(self.collections[request.path], list):
            code = self.collections[request.path]
            return web.json_response({"kind": "Status", "code": code}, status=code)
        if "watch" not in request.query:
            items = self.collections[request.path]
            for item in items:
                item["metadata"].setdefault("uid", item["metadata"]["name"])
                item["metadata"].setdefault("resourceVersion", "1")
            return web.json_response({"metadata": {"resourceVersion": str(self.version)}, "items": items})
        response = web.StreamResponse()
        await response.prepare(request)
        queue = asyncio.Queue()
        self.watches.setdefault(request.path, []).append(queue)
        with contextlib.suppress(ConnectionResetError):
            while not self.is_closed and (event := await queue.get()) is not None:
                await response.write(json.dumps(event).encode() + b"\n")
        return response

    def interrupt(self, *paths):
        """End the watches of some collections, or all."""
        for path in paths or list(self.watches):
            for queue in self.watches.pop(path):
                queue.put_nowait(None)

    def close(self):
        self.is_closed = True
        self.interrupt()

    def change(self, path, kind, item):
        self.version += 1
        item["metadata"]["resourceVersion"] = str(self.version)
        for queue in self.watches[path]:
            queue.put_nowait({"type": kind, "object": item})
