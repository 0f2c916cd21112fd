"""The wish of a gang that no two of its pods have shares of one GPU: they work at the same time, and NCCL refuses that.

Two shares of more than half a GPU never fit together. So the gang is placed with such shares, and keeps what it has asked for.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from scheduler.model import devices, gangs, reasons, requests
from scheduler.placement import placements

OVER_HALF = devices.WHOLE_GPU_MILLI // 2 + 1

Place = Callable[[gangs.Gang], placements.Placement | reasons.Rejection]


def overlap(answer: placements.Placement) -> bool:
    """Return whether two pods of a placement have shares of one GPU."""
    shares = (grant for grant in answer.grants if 0 < grant.milli < devices.WHOLE_GPU_MILLI)
    return any(pods > 1 for pods in Counter((grant.node, gpu) for grant in shares for gpu in grant.gpus).values())


def preferred(place: Place, gang: gangs.Gang, answer: placements.Placement) -> placements.Placement:
    """Return a placement of as many pods on GPUs of their own if a gang has that wish, or else the answer."""
    if not (gang.separate_gpus and overlap(answer)):
        return answer
    other = place(replace(gang, roles=tuple(replace(role, request=_larger(role.request)) for role in gang.roles)))
    if isinstance(other, reasons.Rejection) or len(other.grants) < len(answer.grants):
        return answer
    grants = []
    for (_, role, _), grant, pick in zip(gang.ranks(), other.grants, other.choices or (0,) * gang.size, strict=False):
        asked = (role.request, *role.request.alternatives)[pick]
        grants.append(replace(grant, milli=asked.gpu_milli) if asked.kind is requests.RequestKind.SHARE else grant)
    return replace(other, gang=answer.gang, grants=tuple(grants), wish=answer.wish)


def _larger(request: requests.PodRequest) -> requests.PodRequest:
    others = tuple(map(_larger, request.alternatives))
    return replace(request, gpu_milli=max(request.gpu_milli, OVER_HALF), alternatives=others)
