"""PyTorchJob, and the other kinds of Kubeflow's training operator, which differ only in the names of their fields.

The operator creates all pods at once. An init container of each worker waits for the master, on the worker's node.
"""

import re
from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.workloads import custom_workloads, gang_specs, launch_commands
from scheduler.inputs.workloads.operators import kubeflow


class PyTorchJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow PyTorchJob as a gang."""

    kind, prefix, replica_specs = "PyTorchJob", "pytorchjob", "pytorchReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1", failure=kubeflow.FAILURE),)
    restart_policy = "OnFailure"
    surviving_policies = ("OnFailure", "Always")  # torchrun answers SIGTERM with 1, which ExitCode takes as final
    first_pod_leads = True
    spec_types = kubeflow.spec_types(kind, replica_specs, "elasticPolicy nprocPerNode")

    def least_workers(self, spec: JsonObject, where: str, workers: int, others: int) -> int:
        """Return the minimum number of workers from ``elasticPolicy``, raised to any ``--nnodes`` in the commands.

        Both count the master as a node, and ``minReplicas`` defaults to ``maxReplicas``. ``--nnodes`` overrides the
        variable that the operator sets. Published recipes combine ``minReplicas: 1`` with a fixed ``--nnodes``, so
        fewer pods would hold GPUs while waiting for the rest.
        """
        policy = spec.get("elasticPolicy") or {}
        nodes = gang_specs.amount(policy.get("minReplicas", policy.get("maxReplicas")), 0, where, "spec.elasticPolicy")
        if not nodes:
            return super().least_workers(spec, where, workers, others)
        stated = (int(text) if re.fullmatch("[0-9]{1,9}", text) else workers + others for text in self._nnodes(spec))
        return max((nodes, *stated)) - others

    def _nnodes(self, spec: JsonObject) -> Iterator[str]:
        """Yield the minimum of each ``--nnodes`` in the commands of a job, unless it repeats the operator's variable."""
        for template in self.templates({"spec": spec}):
            for line in launch_commands.lines(template):
                yield from (text for text in launch_commands.NNODES.findall(line) if "PET_NNODES" not in text)


class TFJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow TFJob as a gang."""

    kind, prefix, replica_specs = "TFJob", "tfjob", "tfReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1", failure=kubeflow.FAILURE),)


class JAXJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow JAXJob as a gang."""

    kind, prefix, replica_specs = "JAXJob", "jaxjob", "jaxReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1", failure=kubeflow.FAILURE),)


class XGBoostJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow XGBoostJob as a gang."""

    kind, prefix, replica_specs = "XGBoostJob", "xgboostjob", "xgbReplicaSpecs"
    surviving_policies = ("ExitCode",)
    retry_advice = "recreate it with restartPolicy: ExitCode, and without runPolicy.backoffLimit: 0"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1", failure=kubeflow.FAILURE),)


class PaddleJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow PaddleJob as a gang."""

    kind, prefix, replica_specs = "PaddleJob", "paddlejob", "paddleReplicaSpecs"
    restart_policy = "OnFailure"
    watches = (custom_workloads.watch(kubeflow.GROUP, kind, "v1", failure=kubeflow.FAILURE),)
