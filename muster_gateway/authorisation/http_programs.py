"""The ASGI application of a worker's HTTP port."""

import functools
from collections.abc import Iterable

import uvicorn
from starlette.applications import Starlette
from starlette.routing import Route
from starlette.types import Receive, Scope, Send

from muster_gateway.authorisation import evaluations, http_checks, http_connections
from muster_gateway.authorisation.deciders import Decider
from scheduler.common.http import listeners, tls


class HttpProgram(Starlette):
    """Dispatches HTTP requests. Authorisation checks are by far the most frequent, so they bypass the framework."""

    def __init__(self, decider: Decider, others: Iterable[Route] = ()) -> None:
        super().__init__(routes=[*evaluations.Evaluations(decider).routes(), *others])
        self._checks = http_checks.HttpChecks(decider)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["type"] == "http" and scope["path"].startswith(http_checks.PREFIXES):
            await self._checks(scope, receive, send)
        else:
            await super().__call__(scope, receive, send)


def server(
    decider: Decider, address: tuple[str, int], files: tls.Tls | None = None, others: Iterable[Route] = ()
) -> uvicorn.Server:
    """Return the server of a worker, which shares its port with those of other workers.

    Raises
    ------
    BadInput
        A certificate file is missing or malformed.
    """
    made = listeners.new(HttpProgram(decider, others), *address, files, is_shared=True)
    connection = functools.partial(http_connections.GatewayConnection, http_connections.WholeRequests(), decider)
    made.config.http_protocol_class = connection  # type: ignore[assignment]
    return made
