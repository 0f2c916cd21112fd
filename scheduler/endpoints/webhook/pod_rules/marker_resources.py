"""Patches that give a pod a request for 0 of a resource, for programs that select pods by the resources they name.

Every node satisfies such a request. It goes into the first container, because those programs ignore init containers.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from scheduler.common.http import extender_messages

type Containers = Sequence[extender_messages.Container]


def add(containers: Containers, *markers: str) -> Iterator[dict[str, Any]]:
    """Yield the JSON patch operations that add markers. One call must add all, because it may create their maps."""
    if not (containers and markers):
        return
    place, resources, zeros = "/spec/containers/0/resources", containers[0].resources, dict.fromkeys(markers, "0")
    if resources is None:
        yield {"op": "add", "path": place, "value": {"limits": zeros, "requests": dict(zeros)}}
        return
    for field, amounts in (("limits", resources.limits), ("requests", resources.requests)):
        if amounts is None:
            yield {"op": "add", "path": f"{place}/{field}", "value": dict(zeros)}
            continue
        for marker in markers:
            if marker not in amounts:
                yield {"op": "add", "path": f"{place}/{field}/{marker.replace('/', '~1')}", "value": "0"}


def remove(containers: Containers, marker: str) -> Iterator[dict[str, Any]]:
    """Yield the JSON patch operations that remove a marker from all containers."""
    for index, container in enumerate(containers):
        for field in ("limits", "requests"):
            if marker in (getattr(container.resources, field, None) or ()):
                path = f"/spec/containers/{index}/resources/{field}/{marker.replace('/', '~1')}"
                yield {"op": "remove", "path": path}
