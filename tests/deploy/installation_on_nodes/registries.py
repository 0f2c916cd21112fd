"""A registry of images on this machine: as much of the OCI distribution protocol as builders and kubelets use.

One registry serves several networks, under one name: a cluster's own network does not reach the machine's.
"""

import asyncio
import contextlib
import hashlib
import socket
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from aiohttp import web

from tests.testbed.machine import ports

DIGEST = "Docker-Content-Digest"


@dataclass(frozen=True, slots=True)
class Registry:
    """Blobs in a folder, and the manifests by image and by tag or digest."""

    folder: Path
    port: int = field(default_factory=ports.one)
    manifests: dict[tuple[str, str], tuple[str, bytes]] = field(default_factory=dict)

    @property
    def name(self) -> str:
        """Return what stands before the names of its images; builders and kubelets ask there without TLS."""
        return f"127.0.0.1:{self.port}"

    @contextlib.contextmanager
    def serving(self) -> Iterator[None]:
        """Answer in the network of this thread."""
        listener = socket.create_server(("127.0.0.1", self.port))  # a socket stays in the network where it was made
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, name="registry")
        thread.start()
        runner = web.AppRunner(self._application(), access_log=None)

        async def begin() -> None:
            await runner.setup()
            await web.SockSite(runner, listener).start()

        try:
            asyncio.run_coroutine_threadsafe(begin(), loop).result()
            yield
        finally:
            asyncio.run_coroutine_threadsafe(runner.cleanup(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            loop.close()

    def tag(self, image: str, tag: str, other: str) -> None:
        """Give an image a second tag."""
        self.manifests[image, other] = self.manifests[image, tag]

    def _application(self) -> web.Application:
        application = web.Application()
        application.add_routes(
            [
                web.get("/v2/", _here),
                web.get("/v2/{image:.+}/blobs/{digest}", self._blob),
                web.post("/v2/{image:.+}/blobs/uploads/", self._begin),
                web.patch("/v2/{image:.+}/blobs/uploads/{upload}", self._receive),
                web.put("/v2/{image:.+}/blobs/uploads/{upload}", self._keep),
                web.get("/v2/{image:.+}/manifests/{reference}", self._manifest),
                web.put("/v2/{image:.+}/manifests/{reference}", self._name),
            ]
        )
        return application

    async def _blob(self, request: web.Request) -> web.StreamResponse:
        digest = request.match_info["digest"]
        path = self.folder / digest
        if not path.is_file():
            raise web.HTTPNotFound
        return web.FileResponse(path, headers={DIGEST: digest, "Content-Type": "application/octet-stream"})

    async def _begin(self, request: web.Request) -> web.Response:
        upload = hashlib.sha256(f"{id(request)}{asyncio.get_running_loop().time()}".encode()).hexdigest()[:16]
        (self.folder / upload).touch()
        return web.Response(status=202, headers={"Location": f"{request.path}{upload}"})

    async def _receive(self, request: web.Request) -> web.Response:
        """Append to an upload."""
        path = self.folder / request.match_info["upload"]
        with path.open("ab") as file:
            async for chunk in request.content.iter_chunked(1 << 20):
                file.write(chunk)
        return web.Response(
            status=202, headers={"Location": request.path, "Range": f"0-{max(0, path.stat().st_size - 1)}"}
        )

    async def _keep(self, request: web.Request) -> web.Response:
        """End an upload, which may bring its last part."""
        await self._receive(request)
        digest = request.query["digest"]
        (self.folder / request.match_info["upload"]).replace(self.folder / digest)
        location = f"/v2/{request.match_info['image']}/blobs/{digest}"
        return web.Response(status=201, headers={"Location": location, DIGEST: digest})

    async def _manifest(self, request: web.Request) -> web.Response:
        known = self.manifests.get((request.match_info["image"], request.match_info["reference"]))
        if known is None:
            raise web.HTTPNotFound
        return web.Response(body=known[1], headers={"Content-Type": known[0], DIGEST: _digest(known[1])})

    async def _name(self, request: web.Request) -> web.Response:
        manifest = request.headers["Content-Type"], await request.read()
        image, digest = request.match_info["image"], _digest(manifest[1])
        self.manifests[image, request.match_info["reference"]] = self.manifests[image, digest] = manifest
        return web.Response(status=201, headers={"Location": f"/v2/{image}/manifests/{digest}", DIGEST: digest})


async def _here(_request: web.Request) -> web.Response:
    return web.Response(headers={"Docker-Distribution-API-Version": "registry/2.0"})


def _digest(body: bytes) -> str:
    return f"sha256:{hashlib.sha256(body).hexdigest()}"
