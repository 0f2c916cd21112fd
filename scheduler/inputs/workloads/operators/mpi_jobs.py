"""MPIJob, of the MPI operator (v2beta1) or the training operator (v1): a launcher and its workers.

The MPI operator creates the workers one after the other, and then a Job for the launcher. With ``launcherCreationPolicy:
WaitForWorkersReady`` it creates that Job only when all workers are ready.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import custom_workloads, gang_specs, interfaces, observed_gangs
from scheduler.inputs.workloads.operators import jobs, kubeflow

KIND = "MPIJob"
LAUNCHER = "launcher"


class MPIJob(kubeflow.TrainingJob):
    """The operator that treats a Kubeflow MPIJob's launcher and workers as one gang."""

    kind, prefix, replica_specs = KIND, "mpijob", "mpiReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, KIND, "v2beta1", "v1", failure=kubeflow.FAILURE),)
    spec_types = kubeflow.spec_types(
        KIND,
        replica_specs,
        "cleanPodPolicy launcherCreationPolicy mainContainer mpiImplementation runLauncherAsWorker slotsPerWorker "
        "sshAuthMountPath",
    )

    def find_adopting_gang(
        self, own: interfaces.GangOperator, pod: pods.Pod, objects: gang_specs.Objects
    ) -> observed_gangs.Identity | None:
        """Move the launcher Job's pod into the MPIJob's gang, ignoring any PodGroup that Kubernetes created for that Job."""
        name = pod.labels.get(kubeflow.JOB_NAME, "")
        if (
            own.kind != jobs.KIND
            or pod.owner.name != f"{name}-{LAUNCHER}"
            or pod.labels.get(kubeflow.JOB_ROLE) != LAUNCHER
        ):
            return None
        identity = self.gang_identity_of_owner(pod.namespace, name)
        return identity if self.gang_as_child(replace(pod, group=""), name, objects) == identity else None

    def role_of(self, pod: pods.Pod) -> str:
        return pod.labels.get(kubeflow.REPLICA_TYPE) or pod.labels.get(kubeflow.JOB_ROLE, "")

    def index_of(self, pod: pods.Pod) -> int | None:
        """Return a worker's index from its name suffix, or 0 for the launcher.

        The index label is unreliable: it also counts the launcher under ``runLauncherAsWorker``, and v1 lacks it.
        """
        number = pod.name.rpartition("-")[2]
        return int(number) if self.role_of(pod) == kubeflow.WORKER and number.isdecimal() else 0

    def least_workers(self, spec: JsonObject, where: str, workers: int, others: int) -> int:
        return workers if _waits_for_workers(spec) else super().least_workers(spec, where, workers, others)

    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> Iterator[gang_specs.RoleSpec]:
        """Yield the roles, omitting a missing launcher without devices.

        Its Job may back off for minutes before replacing it.
        """
        for part in super().parts(item, where, members):
            counts = part.role != LAUNCHER or gang_specs.has_devices(part.template)
            if counts or any(not indexed.pod.is_finished_or_abandoned for indexed in part.indexed_pods):
                yield part

    def build_gang_specs(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> tuple[gang_specs.GangSpec, ...]:
        """Describe the gang. Under ``WaitForWorkersReady``, the workers start without the launcher.

        They reserve capacity for it.
        """
        [whole] = super().build_gang_specs(identity, members, objects)
        by_role = {part.role: part for part in whole.parts}
        launcher, workers = by_role.get(LAUNCHER), by_role.get(kubeflow.WORKER)
        if not (launcher and workers and workers.slots and _waits_for_workers(whole.item["spec"])):
            return (whole,)
        if (
            launcher.indexed_pods
            or objects.get(jobs.KIND, identity.namespace, f"{identity.owner}-{LAUNCHER}") is not None
        ):
            return (whole,)
        later = replace(whole, parts=(launcher,), in_all_stages=whole.full)
        return (replace(whole, parts=(replace(launcher, slots=(), numbers=()), workers), later=(later,)),)

    def templates_reservable_in_advance(self, item: JsonObject) -> Iterable[JsonObject]:
        return self.templates(item) if _waits_for_workers(item.get("spec") or {}) else ()

    def could_fail_from_eviction(
        self,
        identity: observed_gangs.Identity,
        evicted: Sequence[pods.Pod],
        objects: gang_specs.Objects,
        spare: int = 0,
    ) -> bool:
        launchers = [pod for pod in evicted if self.role_of(pod) == LAUNCHER]  # only in v1 is it not a Job's pod
        return super().could_fail_from_eviction(identity, launchers, objects, spare)

    def find_eviction_risks(
        self, item: JsonObject, members: Sequence[pods.Pod], objects: gang_specs.Objects
    ) -> Iterator[Risk]:
        """Count an eviction as a retry, because the launcher crashes if a worker ends before it does."""
        if item.get("apiVersion") == f"{kubeflow.GROUP}/v1":  # The training operator fails the job with any pod.
            yield Risk.NOT_RECREATED
            return
        limit = kubeflow.run_policy(item).get("backoffLimit")
        failed = (((item.get("status") or {}).get("replicaStatuses") or {}).get("Launcher") or {}).get("failed") or 0
        if (jobs.DEFAULT_BACKOFF_LIMIT if limit is None else limit) - failed < 2:
            yield Risk.RUN_POLICY_RETRIES

    def recreates_pods(self, item: JsonObject) -> bool:
        """Always return True, because the MPI operator recreates deleted workers regardless of their restart policy."""
        return True


def _waits_for_workers(spec: JsonObject) -> bool:
    return spec.get("launcherCreationPolicy") == "WaitForWorkersReady"
