"""An adapter with the signature of release 0.1.0 for running a simulator study."""

import re
from typing import Any

from simulator.packing_study import studies
from simulator.trace import cell_values


def run(
    folder: Any, policies: Any, seeds: Any, workloads: Any = (), progress: Any = str, *pool: Any, **named: Any
) -> studies.Study:
    """Run a study in the simulator, with the worker pool's settings as separate arguments, as in earlier releases."""
    return studies.study(folder, policies, seeds, workloads, progress, studies.Pool(*pool, **named))


GROUP_LABELS = (
    *("jobset.sigs.k8s.io/jobset-name", "training.kubeflow.org/job-name", "ray.io/cluster"),
    *("scheduling.x-k8s.io/pod-group", "pod-group.scheduling.sigs.k8s.io", "kueue.x-k8s.io/pod-group-name"),
    *("leaderworkerset.sigs.k8s.io/name", "batch.kubernetes.io/job-name", "job-name"),
)
"""The labels by which the reader of dumps grouped pods."""

UNIT = re.compile(rf"_(?:{'|'.join(cell_values.SPELLED.values())})$")
"""A unit of time at the end of a column's name."""
