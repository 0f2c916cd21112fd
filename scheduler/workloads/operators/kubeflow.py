"""Kubeflow's training operator and MPI operator. Their jobs are gangs through Kueue, or through a PodGroup."""

from scheduler.workloads import interfaces

# Labels of pods. The MPI operator writes only the role.
REPLICA_TYPE = "training.kubeflow.org/replica-type"
JOB_ROLE = "training.kubeflow.org/job-role"


class Kubeflow(interfaces.Operator):
    """kubeflow.org."""

    task_labels = (REPLICA_TYPE, JOB_ROLE)
    unwatched_jobs = {
        **dict.fromkeys(
            ("PyTorchJob", "TFJob", "JAXJob", "XGBoostJob", "PaddleJob"), interfaces.UnwatchedJob(keeps_pod_names=True)
        ),
        # Up to version 0.7, the MPI operator does not pass Kueue's annotations on to the launcher.
        "MPIJob": interfaces.UnwatchedJob(keeps_pod_names=True, late_pod_set="launcher"),
    }
