"""Pods of a Job to which Kueue has assigned a node."""

from typing import Any

from scheduler.common.apiserver import paths
from scheduler.inputs.workloads import well_known
from tests.support.fake_kueue import HOST
from tests.support.owner_objects import member

JOB = paths.of("batch/v1", "jobs", "default", "ring")


def assigned(name: str, owner: dict[str, Any], index: int, host: str) -> dict[str, Any]:
    pod = member(name, owner, {well_known.KUEUE_POD_SET: "main", well_known.COMPLETION_INDEX: str(index)})
    pod["metadata"]["annotations"][well_known.KUEUE_WORKLOAD] = "job-ring"
    pod["spec"]["nodeSelector"] = {HOST: host}
    return pod
