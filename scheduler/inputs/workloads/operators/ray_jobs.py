"""RayJob. Its gang is the RayCluster that KubeRay creates for it, with the job's labels and annotations.

The submitter is a Job of its own, which comes only when that cluster is ready, and so is in no gang with it.
"""

from collections.abc import Iterator, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import custom_workloads, gang_specs, interfaces
from scheduler.inputs.workloads.operators import ray

KIND = "RayJob"


class RayJob(interfaces.Operator):
    """Registers RayJobs for the Kueue admission check, which runs before their RayCluster exists."""

    watches = (
        custom_workloads.watch(ray.API_GROUP, KIND, "v1", purpose="Kueue asks about one before its RayCluster exists."),
    )
    unwatched_jobs = {KIND: interfaces.UnwatchedJob(keeps_pod_names=False, late_pod_set="submitter")}
    owner_kind = KIND

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterator[Risk]:
        """Require a retry, because by default Ray restarts neither an actor nor a training run that loses a worker."""
        if ((item.get("spec") or {}).get("backoffLimit") or 0) <= ((item.get("status") or {}).get("failed") or 0):
            yield Risk.RAY_JOB_RETRIES
