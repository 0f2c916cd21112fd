"""What an Approval covers beyond its one-line summary, for every command that shows one."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

SUMMARISED = ("method", "host", "path", "pool", "model", "tool", "action")
"""Fields that ``spec.wants`` has, unless they are long or an earlier release wrote it."""

IMPLIED = (("action", "infer"), ("action", "call-tool"))


def lines(spec: Mapping[str, Any], details: Iterable[str] = ()) -> Iterator[str]:
    """Yield indented lines with the actors, the fields that the summary lacks, and the fields named in `details`."""
    request = spec.get("request") or {}
    if actors := spec.get("actors"):
        yield f"  actors: {', '.join(actors)}"
    lacking = [name for name in SUMMARISED if request.get(name, "") not in spec["wants"]]
    for name in filter(request.get, (*lacking, *details)):
        if (name, request[name]) not in IMPLIED:
            yield f"  {name}: {request[name]}"
