"""Matches pods' GPU requests to a node's GPUs. One pod's GPUs must be distinct, but different pods may share a GPU."""

from collections import deque
from collections.abc import Sequence

type PodAndRequest = tuple[int, int]
"""The index of a pod and the index of one of its GPU requests."""


def match_requests_to_gpus(
    acceptable_gpus: Sequence[Sequence[int]], pods: int, gpu_capacities: Sequence[int]
) -> list[list[int]] | None:
    """Return, for each of `pods` identical pods, the GPU assigned to each request, or None if no assignment exists.

    Parameters
    ----------
    acceptable_gpus : sequence of sequence of int
        For each GPU that a pod needs, the acceptable GPUs, best first.
    gpu_capacities : sequence of int
        How many more pods each GPU can take.

    Examples
    --------
    >>> match_requests_to_gpus([(0, 1), (0,)], 1, [1, 1]), match_requests_to_gpus([(0, 1, 2)] * 2, 2, [1, 1, 2])
    ([[1, 0]], [[2, 1], [2, 0]])
    """
    assigned: list[dict[int, int]] = [{} for _ in gpu_capacities]
    if not all(
        _try_assigning_gpu((pod, wish), acceptable_gpus, gpu_capacities, assigned)
        for pod in range(pods)
        for wish in range(len(acceptable_gpus))
    ):
        return None
    gpus = {slot: gpu for gpu, there in enumerate(assigned) for slot in there.items()}
    return [[gpus[pod, wish] for wish in range(len(acceptable_gpus))] for pod in range(pods)]


def _try_assigning_gpu(
    new_request: PodAndRequest,
    acceptable_gpus: Sequence[Sequence[int]],
    gpu_capacities: Sequence[int],
    assignments_by_gpu: list[dict[int, int]],
) -> bool:
    """Assign a GPU to `new_request` along a shortest augmenting path, and return whether that succeeded.

    For each GPU, `assignments_by_gpu` maps the pods that use it to their request. It is updated in place.
    """
    yields: dict[PodAndRequest, tuple[int, PodAndRequest]] = {}
    queue = deque([new_request])
    while queue:
        slot = queue.popleft()
        pod, request = slot
        for gpu in acceptable_gpus[request]:
            there = assignments_by_gpu[gpu]
            if pod not in there and len(there) < gpu_capacities[gpu]:
                there[pod] = request
                while slot != new_request:
                    gpu, follower = yields[slot]
                    del assignments_by_gpu[gpu][pod]
                    pod, request = follower
                    assignments_by_gpu[gpu][pod] = request
                    slot = follower
                return True
            for other in [(pod, there[pod])] if pod in there else there.items():
                if other not in yields:
                    yields[other] = gpu, slot
                    queue.append(other)
    return False
