"""Envoy's ``ext_proc``: gives the endpoint picker its hint, for pools whose list is too long for a header.

The tenant and the pool are those of the decision, which Envoy hands over as metadata. Nothing is read from headers. The
decision's receipt proves that Muster has made it, so that no caller gets the endpoints of a tenant that it has merely named.
"""

import time
from collections.abc import AsyncIterator, Callable, Mapping
from typing import Any

import grpc

from muster_gateway.authorisation import headers
from muster_gateway.costs.receipts import SIGNED, Receipts
from muster_gateway.endpoints import envoy_configs
from muster_gateway.endpoints.hints import MAX_CACHED, Hints
from muster_gateway.protocols.ext_proc import ext_proc_pb2, ext_proc_pb2_grpc

type Question = tuple[str, str]


class ExternalProcessor(ext_proc_pb2_grpc.ExternalProcessorServicer):
    """The service that Envoy asks between authorisation and picker.

    Parameters
    ----------
    hints : callable
        Returns the present hints, None before the first are known.
    """

    def __init__(self, hints: Callable[[], Hints | None], receipts: Receipts) -> None:
        self._hints, self._receipts = hints, receipts
        self._known: Hints | None = None
        self._answers: dict[Question, ext_proc_pb2.ProcessingResponse] = {}

    async def Process(  # noqa: N802
        self,
        request_iterator: AsyncIterator[ext_proc_pb2.ProcessingRequest],
        context: grpc.aio.ServicerContext[Any, Any],
    ) -> AsyncIterator[ext_proc_pb2.ProcessingResponse]:
        """Answer each part of a request; all but its headers go on as they are."""
        async for part in request_iterator:
            kind = part.WhichOneof("request")
            if kind == "request_headers":
                yield self._hinted(part.metadata_context.filter_metadata)
            elif kind is not None:
                answer = ext_proc_pb2.ProcessingResponse()
                getattr(answer, kind).SetInParent()
                yield answer

    def _hinted(self, metadata: Mapping[str, Any]) -> ext_proc_pb2.ProcessingResponse:
        """Return the hint for a request, or 503: without a hint the picker would choose among the endpoints of all."""
        if envoy_configs.AUTHORISATION not in metadata:
            return _refused("Envoy forwards no decision: add it to forwarding_namespaces")
        fields = metadata[envoy_configs.AUTHORISATION].fields
        decision = {name: fields[name].string_value if name in fields else "" for name in (*SIGNED, "receipt", "known")}
        if self._receipts.verify(decision["receipt"], decision, time.time()) is None:
            return _refused(
                "this installation has not signed the decision: ext_authz and ext_proc must call the same one"
            )
        pool, tenant = decision["pool"], decision["tenant"]
        if not pool:
            return _refused("the route names no pool")
        if decision["known"]:  # no endpoint has to be left out
            unhinted = ext_proc_pb2.ProcessingResponse()
            unhinted.request_headers.response.header_mutation.remove_headers.append(headers.ENDPOINTS)
            return unhinted
        hints = self._hints()
        if hints is None:
            return _refused("no endpoints are known yet")
        if hints is not self._known or len(self._answers) >= MAX_CACHED:
            self._known, self._answers = hints, {}
        question = (pool, tenant)
        answer = self._answers.get(question)
        if answer is None:
            answer = self._answers[question] = _answer(hints.subset(*question), pool, tenant)
        return answer


def _answer(endpoints: tuple[str, ...], pool: str, tenant: str) -> ext_proc_pb2.ProcessingResponse:
    if not endpoints:
        return _refused(f"pool {pool} has no healthy endpoint for tenant {tenant or 'none'}")
    answer = ext_proc_pb2.ProcessingResponse()
    answer.request_headers.response.header_mutation.remove_headers.append(headers.ENDPOINTS)
    answer.dynamic_metadata.update({envoy_configs.HINT: {envoy_configs.SUBSET: list(endpoints)}})
    return answer


def _refused(reason: str) -> ext_proc_pb2.ProcessingResponse:
    answer = ext_proc_pb2.ProcessingResponse()
    answer.immediate_response.status.code = 503
    answer.immediate_response.body = reason.encode()
    answer.immediate_response.details = "muster_no_hint"
    return answer
