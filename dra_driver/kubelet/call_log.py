"""Logs each gRPC call with its number, method, duration and outcome, and at level debug its messages."""

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any

import grpc
import structlog

MAX_PAYLOAD = 4096
MAX_REFUSED = 16

NUMBERS = itertools.count(1)
"""Of the calls of this process, to any of its servers."""

log = structlog.get_logger()

type Context = grpc.aio.ServicerContext[Any, Any]


class Log(grpc.aio.ServerInterceptor):
    """Logs the calls of one server; what the handlers log meanwhile has the number of the call too."""

    def __init__(self) -> None:
        self._refused: set[str] = set()

    async def intercept_service(
        self,
        continuation: Callable[[grpc.HandlerCallDetails], Awaitable[grpc.RpcMethodHandler[Any, Any] | None]],
        handler_call_details: grpc.HandlerCallDetails,
    ) -> Any:
        """Return the handler of a call, which logs."""
        handler: Any = await continuation(handler_call_details)
        if handler is None:
            self._refuse(str(handler_call_details.method))
            return None
        coding = {
            "request_deserializer": handler.request_deserializer,
            "response_serializer": handler.response_serializer,
        }
        method = str(handler_call_details.method)
        if handler.unary_unary is not None:
            return grpc.unary_unary_rpc_method_handler(_single(method, handler.unary_unary), **coding)
        if handler.unary_stream is not None:
            return grpc.unary_stream_rpc_method_handler(_stream(method, handler.unary_stream), **coding)
        return handler

    def _refuse(self, method: str) -> None:
        """Log the first call of a method that is not ours: kubelets before 1.37 ask for health every 5 s, offered or not."""
        if method not in self._refused and len(self._refused) < MAX_REFUSED:
            self._refused.add(method)
            log.warning("a call of an unknown method", rpc=method)


def _single(method: str, work: Callable[[Any, Context], Awaitable[Any]]) -> Callable[[Any, Context], Awaitable[Any]]:
    async def logged(request: Any, context: Context) -> Any:
        number, began = next(NUMBERS), time.monotonic()
        with structlog.contextvars.bound_contextvars(call=number, rpc=method):
            log.debug("request", payload=_Text(request))
            outcome = "failed"
            try:
                response = await work(request, context)
                outcome = "answered"
                log.debug("response", payload=_Text(response))
                return response
            except asyncio.CancelledError:
                outcome = "given up"
                raise
            finally:
                log.info("rpc ended", outcome=outcome, seconds=round(time.monotonic() - began, 4))

    return logged


def _stream(
    method: str, work: Callable[[Any, Context], AsyncIterator[Any]]
) -> Callable[[Any, Context], AsyncIterator[Any]]:
    async def logged(request: Any, context: Context) -> AsyncIterator[Any]:
        record, sent, began = {"call": next(NUMBERS), "rpc": method}, 0, time.monotonic()
        log.info("stream began", **record)
        log.debug("request", payload=_Text(request), **record)
        try:
            async for response in work(request, context):
                log.debug("response", payload=_Text(response), **record)
                sent += 1
                yield response
        finally:
            log.info("stream ended", messages=sent, seconds=round(time.monotonic() - began, 4), **record)

    return logged


class _Text:
    """A message as a text that is made only if it is written."""

    def __init__(self, message: Any) -> None:
        self._message = message

    def __str__(self) -> str:
        return str(self._message)[:MAX_PAYLOAD]

    __repr__ = __str__
