"""TrainJob, of Kubeflow Trainer. Its gang is the JobSet that the controller creates for it."""

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.workloads import custom_workloads, interfaces

KIND = "TrainJob"


class TrainJob(interfaces.Operator):
    """Reads the deadline of a TrainJob, which its JobSet does not show."""

    watches = (
        custom_workloads.watch(
            "trainer.kubeflow.org", KIND, "v1alpha1", purpose="One with a deadline may not survive an eviction."
        ),
    )
    owner_kind = KIND

    def is_evicted_whole(self, item: JsonObject) -> bool:
        return True
