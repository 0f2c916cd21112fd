"""Servers on which the gateway depends, and which a test takes away."""

import ssl
from dataclasses import dataclass, field
from typing import Any

from aiohttp import web

from tests.testbed.machine import ports


@dataclass
class Outside:
    """An HTTP server that can go away and come back to its port."""

    handler: Any
    tls: ssl.SSLContext | None = None
    port: int = field(default_factory=ports.one)
    runner: web.ServerRunner | None = None

    async def start(self) -> None:
        self.runner = web.ServerRunner(web.Server(self.handler), shutdown_timeout=0.1)
        await self.runner.setup()
        await web.TCPSite(self.runner, "127.0.0.1", self.port, ssl_context=self.tls).start()

    async def stop(self) -> None:
        if self.runner is not None:
            await self.runner.cleanup()
            self.runner = None
