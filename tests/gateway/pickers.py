"""Mock endpoint pickers."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import grpc

from muster_gateway.endpoints import envoy_configs
from muster_gateway.protocols.ext_proc import ext_proc_pb2
from tests import patience


def field_of(number: int, content: bytes) -> bytes:
    """Return a field of a message, for the few messages that Muster has no use for."""
    length, size = len(content), b""
    while length > 127:
        size, length = size + bytes([length & 127 | 128]), length >> 7
    return bytes([number << 3 | 2]) + size + bytes([length]) + content


@dataclass
class Picker:
    """An endpoint picker that takes the first endpoint of its hint, or one of its own choice."""

    own_choice: str = ""
    lengths: list[int] = field(default_factory=list)

    async def process(self, parts: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
        async for part in parts:
            kind = part.WhichOneof("request")
            if kind == "request_headers":
                yield self.picked(part.metadata_context.filter_metadata)
            elif kind.endswith("_body"):
                body = getattr(part, kind)
                streamed = field_of(1, body.body) + (b"\x10\x01" if body.end_of_stream else b"")
                number = {"request_body": 3, "response_body": 4}[kind]
                yield field_of(number, field_of(1, field_of(3, field_of(3, streamed))))
            else:
                answer = ext_proc_pb2.ProcessingResponse()
                getattr(answer, kind).SetInParent()
                yield answer

    def picked(self, metadata: Any) -> Any:
        allowed = metadata[envoy_configs.HINT].fields[envoy_configs.SUBSET].list_value.values
        self.lengths.append(len(allowed))
        choice = self.own_choice or next(
            value.string_value for value in allowed if value.string_value.startswith("127.")
        )
        answer = ext_proc_pb2.ProcessingResponse()
        answer.request_headers.SetInParent()
        answer.dynamic_metadata.update({envoy_configs.LOAD_BALANCER: {envoy_configs.PICKED: choice}})
        return answer

    def handler(self) -> Any:
        method = grpc.stream_stream_rpc_method_handler(
            self.process,
            request_deserializer=ext_proc_pb2.ProcessingRequest.FromString,
            response_serializer=lambda answer: answer if isinstance(answer, bytes) else answer.SerializeToString(),
        )
        return grpc.method_handlers_generic_handler("envoy.service.ext_proc.v3.ExternalProcessor", {"Process": method})


class QueueingPicker(Picker):
    """Holds each request until it is given an endpoint to choose."""

    def __init__(self) -> None:
        super().__init__()
        self.hinted: list[bool] = []

    async def process(self, parts: AsyncIterator[Any], context: Any) -> AsyncIterator[Any]:
        async def held() -> AsyncIterator[Any]:
            async for part in parts:
                if part.HasField("request_headers"):
                    self.hinted.append(envoy_configs.HINT in part.metadata_context.filter_metadata)
                    await patience.until(lambda: self.own_choice)
                yield part

        async for answer in super().process(held(), context):
            yield answer
