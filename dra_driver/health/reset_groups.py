"""Which GPUs are reset together.

`nvidia-smi --gpu-reset` refuses a GPU from before Ampere unless all GPUs that NVLinks connect with it are reset by the same
command, and none of them may have a client.
"""

from collections.abc import Collection

from scheduler.core.model import devices, nodes


def with_peers(machine: nodes.NodeTopology, uuids: Collection[str]) -> frozenset[str]:
    """Return some GPUs and those that have to be reset with them."""
    groups = [{machine.gpus[index].uuid for index in island} for island in machine.nvlink_connected_gpu_groups()]
    alone = {gpu.uuid for gpu in machine.gpus if not gpu.model.is_older_than(devices.AMPERE)}
    return frozenset(uuids).union(*(group for group in groups if group & set(uuids) - alone))
