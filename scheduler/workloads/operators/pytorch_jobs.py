"""PyTorchJob, and the other kinds of Kubeflow's training operator, which differ only in the names of their fields.

The operator creates all pods at once. An init container of each worker waits for the master, on the worker's node.
"""

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.workloads import custom_workloads, outlines
from scheduler.workloads.operators import kubeflow


class PyTorchJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = "PyTorchJob", "pytorchjob", "pytorchReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1"),)
    restart_policy = "OnFailure"
    spec_types = kubeflow.spec_types(kind, replica_specs, "elasticPolicy nprocPerNode")

    def least_workers(self, spec: JsonObject, where: str, workers: int, others: int) -> int:
        """``elasticPolicy`` counts the nodes of torchrun, of which the master is one; one bound stands for both."""
        policy = spec.get("elasticPolicy") or {}
        nodes = outlines.amount(policy.get("minReplicas", policy.get("maxReplicas")), 0, where, "spec.elasticPolicy")
        return nodes - others if nodes else super().least_workers(spec, where, workers, others)


class TFJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = "TFJob", "tfjob", "tfReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1"),)


class JAXJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = "JAXJob", "jaxjob", "jaxReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1"),)


class XGBoostJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = "XGBoostJob", "xgboostjob", "xgbReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1"),)


class PaddleJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = "PaddleJob", "paddlejob", "paddleReplicaSpecs"
    restart_policy = "OnFailure"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1"),)
