"""Routes for the console's static files. The data that the page fetches is protected by the explain API."""

import hashlib

from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from scheduler.endpoints.console import files


def routes() -> tuple[Route, ...]:
    """Return the routes of all files. Addresses are relative: the console may be behind the proxy of an API server."""
    pages = [_page(f"/console/{name}", file) for name, file in files.read().items()]
    return Route("/", _to_console), Route("/console", _to_console), *pages


async def _to_console(_: Request) -> Response:
    return RedirectResponse("console/")


def _page(path: str, file: files.File) -> Route:
    """Return a route that serves a static file from memory, with ETag validation."""
    tag = f'"{hashlib.sha256(file.content).hexdigest()[:16]}"'
    headers = {**files.HEADERS, "ETag": tag}

    async def served(request: Request) -> Response:
        if request.headers.get("If-None-Match") == tag:
            return Response(status_code=304, headers=headers)
        return Response(file.content, 200, headers, f"{file.kind}; charset=utf-8")

    return Route(path, served)
