"""MPIJob, of the MPI operator (v2beta1) or the training operator (v1): a launcher and its workers.

The MPI operator creates the workers one after the other, and then a Job for the launcher. With ``launcherCreationPolicy:
WaitForWorkersReady`` it creates that Job only when all workers are ready.
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import gangs, names
from scheduler.objects import pods
from scheduler.workloads import custom_workloads, identities, interfaces, observed_gangs, outlines
from scheduler.workloads.operators import jobs, kubeflow

KIND = "MPIJob"
LAUNCHER = "launcher"


class MPIJob(kubeflow.TrainingJob):
    """kubeflow.org."""

    kind, prefix, replica_specs = KIND, "mpijob", "mpiReplicaSpecs"
    watches = (custom_workloads.watch(kubeflow.GROUP, KIND, "v2beta1", "v1"),)
    spec_types = kubeflow.spec_types(
        KIND,
        replica_specs,
        "cleanPodPolicy launcherCreationPolicy mainContainer mpiImplementation runLauncherAsWorker slotsPerWorker "
        "sshAuthMountPath",
    )

    def adopt(
        self, own: interfaces.GangOperator, pod: pods.Pod, objects: outlines.Objects
    ) -> observed_gangs.Identity | None:
        """The pod of the launcher's Job goes where the workers go. Kubernetes may have given that Job a PodGroup."""
        name = pod.labels.get(kubeflow.JOB_NAME, "")
        if (
            own.kind != jobs.KIND
            or pod.owner.name != f"{name}-{LAUNCHER}"
            or pod.labels.get(kubeflow.JOB_ROLE) != LAUNCHER
        ):
            return None
        identity = self.identity(pod.namespace, name)
        return identity if self.gang_as_child(replace(pod, group=""), name, objects) == identity else None

    def first_stage(self, identity: observed_gangs.Identity) -> observed_gangs.Identity:
        return self.identity(identity.namespace, identity.owner)

    def role_of(self, pod: pods.Pod) -> str:
        return pod.labels.get(kubeflow.REPLICA_TYPE) or pod.labels.get(kubeflow.JOB_ROLE, "")

    def index_of(self, pod: pods.Pod) -> int | None:
        """The label of a worker counts the launcher too under ``runLauncherAsWorker``, and v1 has none; names are reliable."""
        number = pod.name.rpartition("-")[2]
        return int(number) if self.role_of(pod) == kubeflow.WORKER and number.isdecimal() else 0

    def least_workers(self, spec: JsonObject, where: str, workers: int, others: int) -> int:
        return workers if _waits_for_workers(spec) else super().least_workers(spec, where, workers, others)

    def parts(self, item: JsonObject, where: str, members: Sequence[pods.Pod]) -> Iterator[outlines.RoleOutline]:
        """A launcher without devices is not waited for: its Job may pause for minutes before it replaces one."""
        for part in super().parts(item, where, members):
            counts = part.role != LAUNCHER or custom_workloads.asks_for_devices(part.template)
            if counts or any(not seat.pod.gone for seat in part.seated):
                yield part

    def outline(
        self, identity: observed_gangs.Identity, members: Sequence[pods.Pod], objects: outlines.Objects
    ) -> tuple[outlines.GangOutline, ...]:
        """A launcher with devices that comes after the workers is a second stage; they keep capacity for one like them."""
        [whole] = super().outline(identity, members, objects)
        by_role = {part.role: part for part in whole.parts}
        launcher, workers = by_role.get(LAUNCHER), by_role.get(kubeflow.WORKER)
        if not (launcher and workers and workers.slots and _waits_for_workers(whole.item["spec"])):
            return (whole,)
        if not custom_workloads.asks_for_devices(launcher.template):
            return (whole,)
        if outlines.asks_alike(launcher.template, workers.template) and (_place(workers) or not _place(launcher)):
            workers = replace(workers, followers=gangs.Followers("", len(launcher.slots)))
        level = outlines.annotations(whole.item).get(names.REQUIRED_LEVEL)
        beside = (observed_gangs.AssignedDomain(LAUNCHER, level, node=_place(workers)),) if level else ()
        first = replace(whole, parts=(workers,), in_all_stages=whole.full)
        return first, replace(first, identity=identities.staged(identity, LAUNCHER), parts=(launcher,), within=beside)

    def blocked_stages(self, stages: Sequence[outlines.GangOutline]) -> Collection[observed_gangs.Identity]:
        """After an eviction the launcher's Job exists already, and its pod must not take devices before the workers."""
        return [stage.identity for stage in stages[1:] if not (_place(stages[0].parts[0]) or _place(stage.parts[0]))]


def _waits_for_workers(spec: JsonObject) -> bool:
    return spec.get("launcherCreationPolicy") == "WaitForWorkersReady"


def _place(part: outlines.RoleOutline) -> str:
    """Return the node of a pod of a role that stays; "" for none."""
    staying = (seat.pod for seat in part.seated if not (seat.pod.gone or seat.pod.deleting))
    return next(filter(None, (pod.place for pod in staying)), "")
