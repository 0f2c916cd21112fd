"""A Llama of one layer in the GGUF format. Its weights are constant, and each byte is a token."""

import math
import struct
from pathlib import Path

WIDTH, ALIGNMENT = 32, 32
TOKENS = ["<unk>", "<s>", "</s>", *(f"<0x{byte:02X}>" for byte in range(256))]
TYPES = {int: 4, float: 6, str: 8, list: 9}
FIELDS = {
    "general.architecture": "llama",
    "llama.context_length": 2048,
    "llama.embedding_length": WIDTH,
    "llama.feed_forward_length": WIDTH,
    "llama.block_count": 1,
    "llama.attention.head_count": 1,
    "llama.attention.layer_norm_rms_epsilon": 1e-5,
    "tokenizer.ggml.model": "llama",
    "tokenizer.ggml.tokens": TOKENS,
}


def _encoded(value) -> bytes:
    if isinstance(value, list):
        return struct.pack("<IQ", TYPES[type(value[0])], len(value)) + b"".join(map(_encoded, value))
    if isinstance(value, str):
        return struct.pack("<Q", len(value)) + value.encode()
    return struct.pack("<I" if isinstance(value, int) else "<f", value)


def write(path: Path) -> Path:
    """Write the model, and return its path."""
    shapes = {"token_embd": (WIDTH, len(TOKENS))}
    shapes |= dict.fromkeys(("output_norm", "blk.0.attn_norm", "blk.0.ffn_norm"), (WIDTH,))
    for name in ("attn_q", "attn_k", "attn_v", "attn_output", "ffn_gate", "ffn_up", "ffn_down"):
        shapes[f"blk.0.{name}"] = (WIDTH, WIDTH)
    head, weights = b"GGUF" + struct.pack("<IQQ", 3, len(shapes), len(FIELDS)), b""
    for name, value in FIELDS.items():
        head += _encoded(name) + _encoded(TYPES[type(value)]) + _encoded(value)
    for name, shape in shapes.items():
        head += _encoded(f"{name}.weight") + struct.pack(f"<I{len(shape)}QIQ", len(shape), *shape, 0, len(weights))
        weights += _encoded(0.1) * math.prod(shape)
    path.write_bytes(head + bytes(-len(head) % ALIGNMENT) + weights)
    return path
