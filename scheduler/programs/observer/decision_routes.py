"""The routes through which the scheduler's replicas add to the collected decision logs, and the plugin fetches them."""

import asyncio
from http import HTTPStatus

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from scheduler.programs.installation import observer_findings
from scheduler.record import log_copies

log = structlog.get_logger()


def of(collection: log_copies.CopiedLogFolder) -> list[Route]:
    """Return the routes. They check no permission, so they must be served on the loopback address only."""

    async def add(request: Request) -> Response:
        try:
            batch = await asyncio.to_thread(log_copies.decode_batch, await request.body())
            return Response(msgspec.json.encode(await asyncio.to_thread(collection.append_batch, batch)))
        except ValueError as error:
            return PlainTextResponse(str(error), HTTPStatus.BAD_REQUEST)
        except log_copies.OutOfSpace as error:
            log.warning("a decision log is incomplete", problem=error.strerror, remedy="raise record.size")
            return PlainTextResponse(error.strerror, HTTPStatus.INSUFFICIENT_STORAGE)
        except OSError as error:
            log.warning("a decision log can't be written", problem=str(error))
            return PlainTextResponse(str(error), HTTPStatus.SERVICE_UNAVAILABLE)

    def read(request: Request) -> Response:
        term, fleets, offset = (request.path_params[name] for name in ("term", "fleets", "offset"))
        if term not in collection.list_terms_with_logs():
            return PlainTextResponse(f"there is no decision log {term}", HTTPStatus.NOT_FOUND)
        return Response(log_copies.encode_batch(collection.read_next_batch(term, log_copies.Position(fleets, offset))))

    path = observer_findings.DECISIONS_PATH
    return [
        Route(path, add, methods=["POST"]),
        Route(path, lambda _: JSONResponse(collection.list_terms_with_logs())),
        Route(path + "/{term}/{fleets:int}/{offset:int}", read),
    ]
