"""``FabricPaths``: the file of ``--fabric``."""

from scheduler.controller.documents import interfaces
from scheduler.inputs.cluster import fabric_file, node_domains


def apply(loop: interfaces.Loop, in_force: interfaces.InForce, _now: float) -> None:
    """Apply the `--fabric` file, which assigns nodes to topology domains, and request a topology rebuild if it changed."""
    if loop.cache.live.set_paths(in_force.file(KIND) or node_domains.Paths()):
        loop.cache.pending.mark_fleet()


KIND: interfaces.Kind[node_domains.Paths] = interfaces.Kind("FabricPaths", fabric_file.checked, apply, option="fabric")
