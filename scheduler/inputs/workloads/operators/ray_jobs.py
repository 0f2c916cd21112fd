"""RayJob. Its gang is the RayCluster that KubeRay creates for it, with the job's labels and annotations.

The submitter is a Job of its own, which comes only when that cluster is ready, and so is in no gang with it.
"""

from scheduler.inputs.workloads import custom_workloads, interfaces
from scheduler.inputs.workloads.operators import ray

KIND = "RayJob"


class RayJob(interfaces.Operator):
    """Registers RayJobs for the Kueue admission check, which runs before their RayCluster exists."""

    watches = (
        custom_workloads.watch(ray.API_GROUP, KIND, "v1", purpose="Kueue asks about one before its RayCluster exists."),
    )
    unwatched_jobs = {KIND: interfaces.UnwatchedJob(keeps_pod_names=False, late_pod_set="submitter")}
