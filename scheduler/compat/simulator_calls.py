"""Released functions of the simulator that take former parameters, or that no command calls."""

import re
from typing import Any

from simulator.packing_study import studies
from simulator.trace import samples, workloads


def run(
    folder: Any, policies: Any, seeds: Any, workloads: Any = (), progress: Any = str, *pool: Any, **named: Any
) -> studies.Study:
    """Do what `studies.study` does."""
    return studies.study(folder, policies, seeds, workloads, progress, studies.Pool(*pool, **named))


GANG_WEIGHTS = {
    1: 560,
    2: 90,
    4: 110,
    8: 160,
    16: 40,
    32: 22,
    64: 11,
    128: 4,
    256: 2,
    512: 1,
}
"""Jobs by gang size in GPUs: small jobs are most, large gangs hold most GPU-hours, as in ElasticFlow's and Acme's."""


def benchmark(jobs: int = 1_000_000, fleet_gpus: int = 40_000, offered_load: float = 0.9) -> workloads.Workload:
    """Return gangs of 1 to 512 GPUs for a fleet of eight-GPU nodes, with departures and four tenants."""
    classes = [
        workloads.JobClass(
            name=f"gang-{gpus}",
            weight=weight,
            gpus=gpus,
            duration=workloads.Duration(median_s=2 * samples.HOUR_S, sigma=1.0, max_s=72 * samples.HOUR_S),
            priority=10 if gpus >= 64 else 0,
            preferred="rack" if 8 < gpus <= 256 else "block" if gpus > 256 else "",
        )
        for gpus, weight in GANG_WEIGHTS.items()
    ]
    spec = workloads.Spec(
        jobs=jobs,
        fleet_gpus=fleet_gpus,
        offered_load=offered_load,
        classes=classes,
        tenants=[workloads.Tenant(name=f"tenant-{i}", weight=w) for i, w in enumerate((4, 3, 2, 1))],
    )
    return workloads.Workload(metadata=workloads.Metadata(name=f"synthetic-{jobs}"), spec=spec)


def tres_nodes(words: str) -> int:
    """Return the nodes in a list of resources, 0 if it does not say."""
    match = re.search(r"(?:^|,)node=(\d+)", words)
    return int(match[1]) if match else 0
