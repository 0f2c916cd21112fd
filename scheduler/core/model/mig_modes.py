"""The rule for allocating a GPU that stays in MIG mode as a whole GPU. The scheduler and the driver both follow it.

Such a GPU is really its largest partition. NCCL and peer access do not work on it, and before branch 570 of the GPU
driver CUDA then sees no other GPU.
"""

from dataclasses import replace

from scheduler.core.model import devices, gangs, nodes, requests


def is_mig_mode_acceptable(gpu_count: int) -> bool:
    """Return whether a workload with this many GPUs in total may get a GPU that stays in MIG mode.

    Only a single-GPU workload may, because such a GPU cannot communicate with others.
    """
    return gpu_count == 1


def can_be_allocated_whole(gpu: devices.Gpu) -> bool:
    """Return whether a GPU can be allocated as a whole.

    It cannot if it stays in MIG mode and offers no full-size partition, as with static instances.
    """
    largest = max((profile.compute for profile in gpu.model.mig), default=0)
    return not gpu.stays_in_mig_mode or largest >= gpu.model.compute_slices


def rules_out_mig_mode_gpus(pod: requests.PodRequest) -> bool:
    """Return whether a pod requests whole GPUs, and must not get any that stay in MIG mode."""
    return pod.kind is requests.RequestKind.WHOLE and (pod.no_mig_mode or not is_mig_mode_acceptable(pod.gpus))


def forbid_mig_mode_if_multi_gpu(gang: gangs.Gang) -> gangs.Gang:
    """Return a copy of the gang that gets no whole GPU that stays in MIG mode.

    A gang that needs exactly one GPU and has no `parents` is returned unchanged. The GPUs of its leaders and
    followers count too.
    """
    gpus = sum(role.count * role.request.gpus + (role.followers.count if role.followers else 0) for role in gang.roles)
    return (
        gang
        if is_mig_mode_acceptable(gpus) and not gang.parents
        else replace(gang, roles=tuple(map(_forbid_mig_mode_for_role, gang.roles)))
    )


def _forbid_mig_mode_for_role(role: gangs.Role) -> gangs.Role:
    """Return the role, changed so that its pods and their followers get no whole GPU that stays in MIG mode."""
    later = role.followers
    if later is not None:
        later = replace(
            later,
            asks=later.asks and _forbid_mig_mode_for_request(later.asks),
            roles=tuple(map(_forbid_mig_mode_for_role, later.roles)),
        )
    return replace(role, request=_forbid_mig_mode_for_request(role.request), followers=later)


def _forbid_mig_mode_for_request(pod: requests.PodRequest) -> requests.PodRequest:
    """Return the request, changed so that it and its alternatives match no whole GPU that stays in MIG mode."""
    whole = pod.kind is requests.RequestKind.WHOLE
    return replace(pod, no_mig_mode=whole, alternatives=tuple(map(_forbid_mig_mode_for_request, pod.alternatives)))


def without_nvlinks_of_mig_gpus(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return the node without the NVLinks of its GPUs that stay in MIG mode, because those links cannot be used."""
    unlinked = {gpu.index for gpu in machine.gpus if gpu.stays_in_mig_mode}
    if not unlinked:
        return machine
    return replace(machine, nvlinks=tuple(link for link in machine.nvlinks if unlinked.isdisjoint((link.a, link.b))))
