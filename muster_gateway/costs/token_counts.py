"""The tokens of a request: what its response states, and estimates for the rest."""

import re
from collections.abc import Mapping
from dataclasses import dataclass

BYTES_PER_TOKEN = 4
MEDIUM_TOKENS = 1000
"""The estimate for a picture, a recording or a file. Its size in bytes says little about its tokens."""

AUDIO_TOKENS_PER_S = 25

_BASE64 = rb"[\w+/\\-]{256}"
_MEDIA = {  # by first word, which is much faster to search for than a choice of words
    b"data": re.compile(rb'data(?::[\w/\\.+;=-]{0,100};base64,|"\s*:\s*")' + _BASE64),
    b"_embeds": re.compile(rb'_embeds"\s*:[\s\[]*"' + _BASE64),
}


@dataclass(frozen=True, slots=True)
class Tokens:
    """Tokens of a request; `source` is ``usage`` (the answer's), ``gateway`` or ``estimate``."""

    input: int = 0
    output: int = 0
    source: str = "usage"


def input_with_media(content: bytes, content_type: str) -> int | None:
    """Estimate the input tokens of a request body that has media. Return None for text, whose length is enough."""
    if content_type.lower().startswith(("multipart/", "audio/", "image/", "video/")):
        return MEDIUM_TOKENS
    medium_bytes, excess = MEDIUM_TOKENS * BYTES_PER_TOKEN, 0
    step = medium_bytes // 3
    if all(content.find(b" ", end - step, end) >= 0 for end in range(step, len(content), step)):
        return None  # base64 has no spaces, and most prompts are not searched any further
    for word, pattern in _MEDIA.items():
        end = content.find(word)
        while end >= 0 and (found := pattern.search(content, end)):
            quote = content.find(b'"', found.end())
            end = len(content) if quote < 0 else quote  # the gateway may have cut the body
            if content.find(b" ", found.end(), end) < 0:
                excess += max(0, end - found.start() - medium_bytes)
    return (len(content) - excess) // BYTES_PER_TOKEN if excess else None


def of_response(noted: Mapping[str, int], estimated_input: int, is_inference: bool) -> Tokens:
    """Return the tokens of a request.

    Parameters
    ----------
    noted : mapping
        What ``token_usage.lua`` found in the response. ``input``, ``output`` and ``seconds`` are from its usage, which
        is ``partial`` before a stream's total. ``chunks`` came before any usage and ``later`` ones after the last.
        ``text`` is the bytes of generated text.
    is_inference : bool
        Whether a model has worked on the request, so that it is not free even if the response has no count.
    """
    given, output, later = (noted.get(name, 0) for name in ("input", "output", "later"))
    if given and later <= 1 and not noted.get("partial"):  # one more chunk may give the reason for the stream's end
        return Tokens(given, output)
    if given or output:
        return Tokens(given or estimated_input, output + later, "estimate")
    if seconds := noted.get("seconds"):
        return Tokens(seconds * AUDIO_TOKENS_PER_S, 0, "estimate")
    if noted.get("chunks") or is_inference:
        output = noted.get("chunks") or noted.get("text", 0) // BYTES_PER_TOKEN
        return Tokens(max(1, estimated_input), output, "estimate")
    return Tokens()
