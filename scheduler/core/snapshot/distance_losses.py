"""How much of its speed a pod loses because its devices are far apart on a node, in thousandths.

All losses are assumptions, not measurements. Their order decides which devices of a node a pod gets. Their size decides
how much packing Muster gives up for closer devices on another node.
"""

from collections import defaultdict
from collections.abc import Sequence
from itertools import pairwise

import numpy as np
from numpy.typing import NDArray

from scheduler.core.model.distances import Distance

type Ints = NDArray[np.int64]

type NicLevels = tuple[tuple[int, tuple[int, ...]], ...]
"""For each level of loss but the highest, the step to the next level, and each GPU's mask of the NICs within the level."""

GPUS_ACROSS_SOCKETS = 100
"""The loss of a pod that would fit on one socket, but has GPUs on several. Some of them are far from its memory."""

NIC_ON_SAME_SOCKET = {Distance.PIX: 0, Distance.PXB: 0, Distance.PHB: 50, Distance.NODE: 100, Distance.SYS: 150}
"""The loss by the distance between a NIC and the GPU that it serves. Beyond a PCIe switch, traffic crosses the CPU."""

NIC_ON_OTHER_SOCKET = 300
"""The link between sockets halves the network bandwidth, and a pod spends 30 % of its time communicating."""

SLOWER_NIC = 400
"""The loss for a port that is slower than others of its network, such as a degraded rail, wherever it is."""

NIC_ON_OTHER_RAIL = 200
"""The loss for a NIC whose rail the rest of the gang does not use. Its traffic crosses the spine, if there is one."""


def mean_cross_socket_slowdown(
    gpu_mask_by_socket: Sequence[int], gpu_masks: Ints, gpus_per_pod: int, pods: int
) -> Ints:
    """Return the mean slowdown, in thousandths, that pods suffer from having GPUs on more than one CPU socket.

    There is one result for each of the `gpu_masks`, which `pods` pods divide among them.

    >>> masks = np.array([0b0011_0011, 0b0001_0111])
    >>> mean_cross_socket_slowdown((0x0F, 0xF0), masks, gpus_per_pod=2, pods=2).tolist()
    [0, 50]
    """
    if not fits_one_socket_but_may_span(gpu_mask_by_socket, gpus_per_pod):
        return np.zeros_like(gpu_masks)
    on_one_socket = (_count_gpus_per_group(gpu_masks, gpu_mask_by_socket) // gpus_per_pod).sum(axis=1)
    return np.asarray(GPUS_ACROSS_SOCKETS * (pods - on_one_socket) // pods)


def fits_one_socket_but_may_span(gpu_mask_by_socket: Sequence[int], gpus_per_pod: int) -> bool:
    """Return whether a pod with so many GPUs fits on one socket, and could also get GPUs on several."""
    return len(gpu_mask_by_socket) > 1 and 1 < gpus_per_pod <= max(socket.bit_count() for socket in gpu_mask_by_socket)


def group_nics_by_loss(slowdown_by_gpu_and_nic: Sequence[Sequence[int]]) -> NicLevels:
    """Prepare a node's losses for `mean_nic_distance_slowdown`, whose time then does not depend on the number of NICs."""
    rows = slowdown_by_gpu_and_nic
    return tuple(
        (above - level, tuple(sum(1 << nic for nic, loss in enumerate(row) if loss <= level) for row in rows))
        for level, above in pairwise(sorted({0}.union(*rows)))
    )


def mean_nic_distance_slowdown(
    levels: NicLevels,
    gpu_masks: Ints,
    gpus_per_pod: int,
    nics_per_pod: int,
    free_nic_mask: int,
) -> Ints:
    """Return the mean slowdown, in thousandths, that a pod suffers from the distance between its GPUs and its NICs.

    There is one result for each of the `gpu_masks`. Each has `gpus_per_pod` GPUs and gets the best `nics_per_pod` NICs
    in `free_nic_mask`.

    A NIC serves one GPU, and no GPU has more than its share, rounded up.

    Notes
    -----
    PCIe is a tree, so the nearest pairs can be matched first. It is therefore enough to count, for each level of loss,
    the NICs that cannot be matched within that level.
    """
    total, share = np.zeros_like(gpu_masks), -(-nics_per_pod // gpus_per_pod)
    for step, nics_by_gpu in levels:
        gpus_by_nics: dict[int, int] = defaultdict(int)
        for gpu, nics in enumerate(nics_by_gpu):
            gpus_by_nics[nics & free_nic_mask] |= 1 << gpu
        near = [group.bit_count() for group in gpus_by_nics]
        matched = np.minimum(share * _count_gpus_per_group(gpu_masks, list(gpus_by_nics.values())), near).sum(axis=1)
        total += step * np.maximum(0, nics_per_pod - matched)
    return np.asarray(total // nics_per_pod)


def _count_gpus_per_group(gpu_masks: Ints, group_masks: Sequence[int]) -> Ints:
    """Count the GPUs that each mask has in each group, shape (masks, groups)."""
    return np.asarray(np.bitwise_count(gpu_masks[:, None] & np.array(group_masks, dtype=np.int64)), dtype=np.int64)
