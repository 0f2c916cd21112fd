"""Reads from a pod template whether its program spans several pods, and how many it needs."""

import re
from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject

NNODES = re.compile(r"""--nnodes[=\s]+["']?([^\s"':;]+)""")
"""Matches torchrun's ``--nnodes`` option, and captures its single value or its lower bound."""

_RANGE = re.compile(r"""(?:--nnodes|\bPET_NNODES)[=\s]+["']?([0-9]{1,9}):""")
_PEERS = re.compile(
    r"""(?:nnodes|num[-_](?:nodes|machines))[=\s]+(?!["']?1\b)|node[-_]rank|master[-_]addr|rdzv[-_]endpoint"""
    r"|coordinator[-_]address|TF_CONFIG",
    re.IGNORECASE,
)


def lines(template: JsonObject) -> Iterator[str]:
    """Yield the command line of each container."""
    for container in (template.get("spec") or {}).get("containers") or ():
        yield " ".join(map(str, (*(container.get("command") or ()), *(container.get("args") or ()))))


def elastic_minimum(template: JsonObject) -> int:
    """Return the lower bound of torchrun's ``--nnodes=MIN:MAX``, or 0 if there is no such range."""
    return next((int(found[1]) for found in map(_RANGE.search, _settings(template)) if found), 0)


def meets_at_first_pod(template: JsonObject) -> bool:
    """Return whether a distributed launcher is used. By convention, the pod of rank 0 hosts its rendezvous."""
    return bool(elastic_minimum(template)) or any(map(_PEERS.search, _settings(template)))


def _settings(template: JsonObject) -> Iterator[str]:
    yield from lines(template)
    for container in (template.get("spec") or {}).get("containers") or ():
        yield from (f"{each.get('name')}={each.get('value', '')}" for each in container.get("env") or ())
