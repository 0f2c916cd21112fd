"""Matches pods' GPU requests to a node's GPUs. One pod's GPUs must be distinct, but different pods may share a GPU."""

from collections import deque
from collections.abc import Sequence

Slot = tuple[int, int]
"""The index of a pod and the index of one of its GPU requests."""


def match(wishes: Sequence[Sequence[int]], pods: int, places: Sequence[int]) -> list[list[int]] | None:
    """Return, for each of `pods` identical pods, the GPU assigned to each request, or None if no assignment exists.

    Parameters
    ----------
    acceptable_gpus : sequence of sequence of int
        For each GPU that a pod needs, the acceptable GPUs, best first.
    gpu_capacities : sequence of int
        How many more pods each GPU can take.

    Examples
    --------
    >>> match([(0, 1), (0,)], 1, [1, 1]), match([(0, 1, 2)] * 2, 2, [1, 1, 2])
    ([[1, 0]], [[2, 1], [2, 0]])
    """
    assigned: list[dict[int, int]] = [{} for _ in places]
    if not all(_assign((pod, wish), wishes, places, assigned) for pod in range(pods) for wish in range(len(wishes))):
        return None
    gpus = {slot: gpu for gpu, there in enumerate(assigned) for slot in there.items()}
    return [[gpus[pod, wish] for wish in range(len(wishes))] for pod in range(pods)]


def _assign(new: Slot, wishes: Sequence[Sequence[int]], places: Sequence[int], assigned: list[dict[int, int]]) -> bool:
    """Assign a GPU to the request `new` along a shortest augmenting path, and return whether that succeeded.

    For each GPU, `assigned` maps the pods that use it to their request. It is updated in place.
    """
    yields: dict[Slot, tuple[int, Slot]] = {}
    queue = deque([new])
    while queue:
        slot = queue.popleft()
        pod, request = slot
        for gpu in wishes[request]:
            there = assigned[gpu]
            if pod not in there and len(there) < places[gpu]:
                there[pod] = request
                while slot != new:
                    gpu, follower = yields[slot]
                    del assigned[gpu][pod]
                    pod, request = follower
                    assigned[gpu][pod] = request
                    slot = follower
                return True
            for other in [(pod, there[pod])] if pod in there else there.items():
                if other not in yields:
                    yields[other] = gpu, slot
                    queue.append(other)
    return False
