"""The fleet that speed is measured on: 5,000 machines of 8 GPUs in racks of 8 and blocks of 25 racks."""

import functools
import time

from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.snapshot import snapshots, topologies

NODES, PER_RACK, RACKS_PER_BLOCK = 5000, 8, 25


@functools.cache
def large() -> topologies.Topology:
    """Return the compiled fleet."""
    nodes = {f"node-{i:04}": catalog.build_node_of_model("hgx-h100", f"node-{i:04}") for i in range(NODES)}
    paths = {name: place(i) for i, name in enumerate(nodes)}
    return topologies.compile_topology(fabrics.build_from_domain_paths(nodes, paths, ("block", "rack")))


def place(number: int) -> tuple[str, str]:
    """Return block and rack of a node."""
    rack = number // PER_RACK
    return f"block-{rack // RACKS_PER_BLOCK:02}", f"rack-{rack % RACKS_PER_BLOCK:02}"


def empty() -> snapshots.Snapshot:
    """Return the fleet with everything free."""
    return snapshots.empty(large())


if __name__ == "__main__":
    begin = time.perf_counter()
    print(large().total_gpus, time.perf_counter() - begin)
