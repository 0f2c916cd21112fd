"""The URL paths at which a request runs a model. Rules, limits and charges all use these patterns."""

import re

NO_MODEL = re.compile(
    r"/(mcp|count_tokens|input_tokens|(de)?tokenize|render|apply-template|cancel|files|batches|(un)?load_lora_adapter"
    r"|ping)/?$"
)
"""Paths at which no model runs, although the response may have a usage, such as that of an earlier request."""

MODEL = re.compile(
    r"/(completion|completions(/batch)?|infill|api/chat|responses(/compact)?|v\d/messages|embed|embeddings?|rerank(ing)?"
    r"|score|pooling|classify|generate(_stream)?|invocations|v\d/audio/\w+|audio/(transcriptions|translations|speech)"
    r"|images/(generations|edits))(;[^/]*)?/?$",
    re.IGNORECASE,
)
"""Paths at which a model runs, also on a route that names no pool."""

UNNAMED = "the request names no model, so the server would choose one; name it in the body"


def runs_model(path: str, has_pool: bool) -> bool:
    """Return whether a body sent to a path goes to a model. Servers have routes of their own, so in a pool any may."""
    readings = {path, path.partition(";")[0]}  # Some servers cut a path at its first parameter.
    return any(not NO_MODEL.search(each) and (has_pool or MODEL.search(each)) for each in readings)
