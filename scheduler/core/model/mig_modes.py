"""The rule for allocating a GPU that stays in MIG mode as a whole GPU. The scheduler and the driver both follow it.

Such a GPU is really its largest partition. NCCL and peer access do not work on it, and before branch 570 of the GPU
driver CUDA then sees no other GPU.
"""

from dataclasses import replace

from scheduler.core.model import devices, gangs, nodes, requests


def suits(gpus: int) -> bool:
    """Return whether a workload with this many GPUs in total may get a GPU that stays in MIG mode.

    Only a single-GPU workload may, because such a GPU cannot communicate with others.
    """
    return gpus == 1


def can_be_whole(gpu: devices.Gpu) -> bool:
    """Return whether a GPU can be allocated as a whole.

    It cannot if it stays in MIG mode and offers no full-size partition, as with static instances.
    """
    largest = max((profile.compute for profile in gpu.model.mig), default=0)
    return not gpu.stays_in_mig_mode or largest >= gpu.model.compute_slices


def is_excluded_for(pod: requests.PodRequest) -> bool:
    """Return whether a pod requests whole GPUs, and must not get any that stay in MIG mode."""
    return pod.kind is requests.RequestKind.WHOLE and (pod.no_mig_mode or not suits(pod.gpus))


def restricted(gang: gangs.Gang) -> gangs.Gang:
    """Return the gang, changed so that it gets no GPU that stays in MIG mode, unless it needs only a single GPU.

    The GPUs of its leaders and followers count too.
    """
    gpus = sum(role.count * role.request.gpus + (role.followers.count if role.followers else 0) for role in gang.roles)
    return gang if suits(gpus) and not gang.parents else replace(gang, roles=tuple(map(_role, gang.roles)))


def _role(role: gangs.Role) -> gangs.Role:
    """Return the role, changed so that its pods and their followers get no whole GPU that stays in MIG mode."""
    later = role.followers
    if later is not None:
        later = replace(later, asks=later.asks and _request(later.asks), roles=tuple(map(_role, later.roles)))
    return replace(role, request=_request(role.request), followers=later)


def _request(pod: requests.PodRequest) -> requests.PodRequest:
    """Return the request, changed so that it and its alternatives match no whole GPU that stays in MIG mode."""
    whole = pod.kind is requests.RequestKind.WHOLE
    return replace(pod, no_mig_mode=whole, alternatives=tuple(map(_request, pod.alternatives)))


def with_usable_links(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return the node without the NVLinks of its GPUs that stay in MIG mode, because those links cannot be used."""
    unlinked = {gpu.index for gpu in machine.gpus if gpu.stays_in_mig_mode}
    if not unlinked:
        return machine
    return replace(machine, nvlinks=tuple(link for link in machine.nvlinks if unlinked.isdisjoint((link.a, link.b))))
