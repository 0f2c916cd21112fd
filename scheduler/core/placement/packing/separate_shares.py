"""Implements a gang's preference that no two of its pods share a GPU.

They compute simultaneously, and NCCL rejects that.

Two shares of more than half a GPU never fit together. So the gang is placed with shares enlarged to that size, which
are then reduced to the requested size.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

from scheduler.core.model import devices, gangs, reasons, requests
from scheduler.core.placement import placements

OVER_HALF = devices.WHOLE_GPU_MILLI // 2 + 1

type Place = Callable[[gangs.Gang], placements.Placement | reasons.Rejection]


def do_pods_share_a_gpu(placement: placements.Placement) -> bool:
    """Return whether two pods of a placement have shares of one GPU."""
    shares = (grant for grant in placement.grants if 0 < grant.milli < devices.WHOLE_GPU_MILLI)
    return any(pods > 1 for pods in Counter((grant.node, gpu) for grant in shares for gpu in grant.gpus).values())


def retry_on_separate_gpus(
    place: Place, gang: gangs.Gang, first_placement: placements.Placement
) -> placements.Placement:
    """Place the gang again with every pod on a different GPU, if it prefers that and pods share a GPU in `first_placement`.

    Otherwise, or if fewer pods fit that way, return `first_placement`.
    """
    if not (gang.separate_gpus and do_pods_share_a_gpu(first_placement)):
        return first_placement
    other = place(
        replace(
            gang, roles=tuple(replace(role, request=_enlarge_share_to_over_half(role.request)) for role in gang.roles)
        )
    )
    if isinstance(other, reasons.Rejection) or len(other.grants) < len(first_placement.grants):
        return first_placement
    grants = []
    for (_, role, _), grant, pick in zip(
        gang.pods_in_rank_order(), other.grants, other.choices or (0,) * gang.size, strict=False
    ):
        asked = (role.request, *role.request.alternatives)[pick]
        grants.append(replace(grant, milli=asked.gpu_milli) if asked.kind is requests.RequestKind.SHARE else grant)
    return replace(other, gang=first_placement.gang, grants=tuple(grants), wish=first_placement.wish)


def _enlarge_share_to_over_half(request: requests.PodRequest) -> requests.PodRequest:
    """Return the request, and its alternatives, with any share enlarged to more than half a GPU."""
    others = tuple(map(_enlarge_share_to_over_half, request.alternatives))
    return replace(request, gpu_milli=max(request.gpu_milli, OVER_HALF), alternatives=others)
