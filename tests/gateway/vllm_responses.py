"""Responses in the formats of vLLM's APIs. `content` goes wherever a client or a model chooses the JSON."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

INPUT, OUTPUT = 100_000, 50
CHAT = {"prompt_tokens": INPUT, "total_tokens": INPUT + OUTPUT, "completion_tokens": OUTPUT}
CHAT_CACHED = CHAT | {"prompt_tokens_details": {"cached_tokens": 99_984}}
RESPONSES = {"input_tokens": INPUT, "input_tokens_details": {"input_tokens_per_turn": [7]}, "output_tokens": OUTPUT}
MESSAGES = {
    "input_tokens": 16,
    "output_tokens": OUTPUT,
    "cache_creation_input_tokens": 984,
    "cache_read_input_tokens": 99_000,
}
EMBEDDINGS = {"prompt_tokens": INPUT, "total_tokens": INPUT}


@dataclass(frozen=True)
class Reply:
    """What a mock server sends. It pauses at the `cuts` of the body, and never ends a reply that `hangs`."""

    path: str
    body: bytes
    kind: str = "application/json"
    headers: Mapping[str, str] = field(default_factory=dict)
    status: int = 200
    cuts: Sequence[int] = ()
    hangs: bool = False


def plain(path: str, **fields: Any) -> Reply:
    return Reply(path, json.dumps(fields, ensure_ascii=False).encode())


def stream(path: str, *events: Mapping[str, Any]) -> Reply:
    text = ""
    for event in events:
        text += f"event: {event['type']}\n" if "type" in event else ""
        text += f"data: {json.dumps(event, separators=(',', ':'))}\n\n"
    return Reply(path, text.encode(), "text/event-stream; charset=utf-8")


def message_start(input_tokens: int) -> dict[str, Any]:
    usage = {"input_tokens": input_tokens, "output_tokens": 0}
    return {"type": "message_start", "message": {"id": "1", "role": "assistant", "content": [], "usage": usage}}


def message_delta(text: str) -> dict[str, Any]:
    return {"type": "content_block_delta", "index": 0, "delta": {"type": "text_delta", "text": text}}


def every_api(content: Any, text: str) -> dict[str, tuple[Reply, tuple[int, int, str]]]:
    """Return a complete response of each API with its charge, by name."""
    chunk = {"choices": [{"index": 0, "delta": {"content": text}, "logprobs": content}], "usage": None}
    choices = [{"index": 0, "message": {"role": "assistant", "content": text}, "logprobs": content}]
    response = {
        "instructions": text,
        "metadata": content,
        "output": [{"type": "message", "content": [{"type": "output_text", "text": text}]}],
        "tools": [{"type": "function", "name": "record", "parameters": {"examples": [content]}}],
        "text": {"format": {"type": "json_schema", "schema": content}},
        "usage": RESPONSES,
        "user": text,
    }
    blocks = [{"type": "text", "text": text}, {"type": "tool_use", "id": "1", "name": "record", "input": content}]
    generated = {
        "chat": plain("/v1/chat/completions", choices=choices, usage=CHAT_CACHED, kv_transfer_params=content),
        "chat stream": stream("/v1/chat/completions", chunk, chunk, {"choices": [], "usage": CHAT_CACHED}),
        "responses": plain("/v1/responses", **response),
        "responses stream": stream(
            "/v1/responses",
            {"type": "response.created", "response": response | {"usage": None}},
            {"type": "response.output_text.delta", "delta": text},
            {"type": "response.completed", "response": response},
        ),
        "messages": plain("/v1/messages", type="message", content=blocks, usage=MESSAGES),
        "messages stream": stream(
            "/v1/messages",
            message_start(INPUT),  # vLLM does not know yet how many of them are cached
            *({"type": "content_block_start", "index": at, "content_block": each} for at, each in enumerate(blocks)),
            message_delta(text),
            {"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": MESSAGES},
            {"type": "message_stop"},
        ),
        "audio stream": stream("/v1/audio/transcriptions", chunk, {"choices": [], "usage": CHAT}),
    }
    metadata = {"metadata": json.dumps({"model": text, "data": [{"index": 0}], "usage": EMBEDDINGS})}
    embedded = {
        "embeddings": plain("/v1/embeddings", model=text, data=[{"embedding": [0.5, -1e-9]}], usage=EMBEDDINGS),
        "binary embeddings": Reply(
            "/v1/embeddings", json.dumps(content).encode(), "application/octet-stream", metadata
        ),
        "embed": plain("/v2/embed", texts=[text], meta={"billed_units": {"input_tokens": INPUT}}),
        "rerank": plain("/v1/rerank", usage={"total_tokens": INPUT}, results=[{"document": content}]),
    }
    audio = plain("/v1/audio/transcriptions", text=text, usage={"type": "duration", "seconds": 600})
    return {
        **{name: (reply, (INPUT, OUTPUT, "usage")) for name, reply in generated.items()},
        **{name: (reply, (INPUT, 0, "usage")) for name, reply in embedded.items()},
        "audio": (audio, (15_000, 0, "estimate")),
    }
