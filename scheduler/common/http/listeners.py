"""Create uvicorn servers that share one asyncio loop, with TLS and connection limits."""

import contextlib
import socket
from collections.abc import Iterator

import uvicorn
from starlette.applications import Starlette

from scheduler.common.http import connection_limits, tls

KEEP_ALIVE_S = 300
"""The idle timeout. It exceeds that of Go's client (90 s), so that the client closes first."""


class Listener(uvicorn.Server):
    """A uvicorn server that installs no signal handlers, and raises instead of exiting if its port is in use."""

    is_shared = False
    """Whether to set `SO_REUSEPORT`, so that the kernel balances connections across processes."""

    async def serve(self, sockets: list[socket.socket] | None = None) -> None:
        """Serve until `should_exit` is set. Raises `OSError`, naming the address and port, if binding fails."""
        await super().serve(sockets or [self._bound()])

    def _bound(self) -> socket.socket:
        host, port = self.config.host, self.config.port
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            bound = socket.create_server(
                (host, port), family=family, backlog=self.config.backlog, reuse_port=self.is_shared
            )
        except OSError as error:
            raise OSError(f"can't listen on {host} port {port}: {error.strerror}; choose another port") from error
        # Connections inherit TCP_NODELAY. asyncio sets it only if `proto` is IPPROTO_TCP, which it is not here. Without
        # it, the second segment of a response waits for an ACK, which Linux delays by 40 ms.
        bound.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return bound

    @contextlib.contextmanager
    def capture_signals(self) -> Iterator[None]:
        """Install no signal handlers: the program runs several servers and handles signals itself."""
        yield


def new(app: Starlette, host: str, port: int, files: tls.Tls | None = None, is_shared: bool = False) -> uvicorn.Server:
    """Return a server that `await server.serve()` runs until `server.should_exit` is set.

    Raises
    ------
    BadInput
        A certificate file is missing or malformed.
    """
    context = tls.Renewed(files).context() if files is not None else None
    config = uvicorn.Config(
        app,
        host=host,
        port=port,
        http=connection_limits.BoundedProtocol,
        lifespan="off",
        log_config=None,
        access_log=False,
        timeout_keep_alive=KEEP_ALIVE_S,
        timeout_graceful_shutdown=5,
    )
    config.load()
    config.ssl = context  # older versions of uvicorn have no parameter for a context
    server = Listener(config)
    server.is_shared = is_shared
    return server
