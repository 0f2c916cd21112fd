"""HTTP routing for the explain API, with typed responses and errors as problem documents (RFC 9457).

A `Question` declares an endpoint's path, parameters, response type and handler. Both the routes and the OpenAPI
document are generated from it, so they cannot diverge.
"""

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any

import msgspec
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route

from scheduler.common import bad_input
from scheduler.common.apiserver import readable_namespaces
from scheduler.common.http import extender_messages, request_bodies
from scheduler.common.http.problems import Busy, Forbidden, NotFound, NotSynced

MAX_MANIFEST = 1024 * 1024
"""The maximum size of a request body, in bytes."""

MAX_TEXT = 253
"""The maximum length of a parameter, which is that of an object name."""

PROBLEM = "application/problem+json"

READABLE = "muster.readable"
"""The ASGI scope key for the callback that checks the caller's namespace access. If it is absent, all are readable."""


@dataclass(frozen=True, slots=True)
class Parameter:
    """A path or query parameter of an endpoint.

    Attributes
    ----------
    default : str or int or None
        None for a path parameter.
    most, least : int
        The bounds of an integer parameter.
    """

    name: str
    text: str
    kind: type[str] | type[int] = str
    default: str | int | None = None
    most: int = 0
    least: int = 0

    @property
    def in_path(self) -> bool:
        return self.default is None


@dataclass(frozen=True, slots=True)
class ExplainRequest:
    """A validated request: string and integer parameters, the body, and the caller's readable namespaces."""

    words: Mapping[str, str] = field(default_factory=dict)
    numbers: Mapping[str, int] = field(default_factory=dict)
    body: bytes = b""
    readable: readable_namespaces.ReadableNamespaces = field(default_factory=readable_namespaces.ReadableNamespaces)


@dataclass(frozen=True, slots=True)
class Question:
    """The declaration of one endpoint of the explain API.

    Attributes
    ----------
    path : str
        The route, with path parameters in braces.
    answer : type
        The response type.
    ask : callable
        The handler. It may raise `NotFound`, `NotSynced`, `Busy`, `Forbidden`, `BadRequest` or `BadInput`.
    reads : str
        A description of the POST body, or "" for a GET endpoint.
    """

    path: str
    name: str
    text: str
    answer: type[msgspec.Struct]
    ask: Callable[[ExplainRequest], Awaitable[msgspec.Struct]]
    parameters: tuple[Parameter, ...] = ()
    reads: str = ""

    @property
    def method(self) -> str:
        return "POST" if self.reads else "GET"

    def route(self, problem: Callable[[int, str], msgspec.Struct]) -> Route:
        """Build the endpoint's Starlette route. `problem` builds an error body from a status and a detail text."""

        async def answered(request: Request) -> Response:
            return await _answer(self, problem, request)

        return Route(self.path, answered, methods=[self.method])


def routes(questions: Sequence[Question], problem: Callable[[int, str], msgspec.Struct]) -> tuple[Route, ...]:
    return tuple(question.route(problem) for question in questions)


async def _answer(question: Question, problem: Callable[[int, str], msgspec.Struct], request: Request) -> Response:
    """Validate a request and call its handler, mapping expected exceptions to HTTP problem responses."""
    try:
        return _json(await question.ask(await _asked(question, request)), 200)
    except NotFound as error:
        return _json(problem(404, str(error)), 404)
    except (extender_messages.BadRequest, bad_input.BadInput) as error:
        return _json(problem(400, str(error)), 400)
    except Forbidden as error:
        return _json(problem(403, str(error)), 403)
    except ClientDisconnect:
        return _json(problem(400, "the client closed the connection before it had sent the whole body"), 400)
    except (NotSynced, Busy) as error:
        return _json(problem(503, str(error)), 503, {"Retry-After": "1"})


def _json(value: Any, status: int, headers: Mapping[str, str] | None = None) -> Response:
    kind = "application/json" if status == HTTPStatus.OK else PROBLEM
    return Response(msgspec.json.encode(value), status, headers, kind)


async def _asked(question: Question, request: Request) -> ExplainRequest:
    """Parse and validate a request's parameters and body.

    Raises `BadRequest` for unknown, repeated or malformed parameters, or an oversized body.
    """
    known = {parameter.name: parameter for parameter in question.parameters if not parameter.in_path}
    for name in request.query_params:
        if name not in known:
            listed = ", ".join(known) or "none"
            raise extender_messages.BadRequest(
                f"query parameter {name[:40]!r} is unknown; {question.path} has {listed}"
            )
    words: dict[str, str] = {}
    numbers: dict[str, int] = {}
    for parameter in question.parameters:
        text = _text(parameter, request)
        if parameter.kind is int:
            numbers[parameter.name] = _number(parameter, text)
        else:
            words[parameter.name] = text
    body = bytes(await request_bodies.read(request, MAX_MANIFEST)) if question.reads else b""
    readable = readable_namespaces.ReadableNamespaces(request.scope.get(READABLE))
    return ExplainRequest(words, numbers, body, readable)


def _text(parameter: Parameter, request: Request) -> str:
    """Return a parameter as it was written, or its default."""
    if parameter.in_path:
        values = [str(request.path_params[parameter.name])]
    else:
        values = request.query_params.getlist(parameter.name) or [str(parameter.default)]
    if len(values) > 1:
        raise extender_messages.BadRequest(
            f"query parameter {parameter.name} is given {len(values)} times; give it once"
        )
    if len(values[0]) > MAX_TEXT:
        raise extender_messages.BadRequest(
            f"{parameter.name} has {len(values[0])} characters; names have at most {MAX_TEXT}"
        )
    return values[0]


def _number(parameter: Parameter, text: str) -> int:
    if re.fullmatch("-?[0-9]{1,10}", text) and parameter.least <= int(text) <= parameter.most:
        return int(text)
    bounds = f"from {parameter.least} to {parameter.most}"
    raise extender_messages.BadRequest(f"{parameter.name} is {text[:20]!r}; write a whole number {bounds}")


@dataclass(slots=True, eq=False)
class OneAtATime:
    """Serializes expensive queries in a worker thread, and rejects any that waits longer than `wait_s`."""

    wait_s: float = 5.0
    _lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def run[Result](self, job: Callable[[], Result]) -> Result:
        """Run `job` in a thread once no other job is running. Raises `Busy` after waiting `wait_s` seconds."""
        try:
            async with asyncio.timeout(self.wait_s):
                await self._lock.acquire()
        except TimeoutError:
            raise Busy("the scheduler is busy with another query; try again in a second") from None
        try:
            return await asyncio.to_thread(job)
        finally:
            self._lock.release()
