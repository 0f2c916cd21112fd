"""Asks the operators what the eviction of a pod would do to the workload that owns it."""

from collections.abc import Container, Iterable, Iterator
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.writer import failed_jobs
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, operators


@dataclass(frozen=True, slots=True)
class VictimOwners:
    """Without `objects`, no pod has an owner that needs special care."""

    objects: gang_specs.Objects | None = None

    def must_fail_its_job(self, pod: pods.Pod) -> bool:
        """Return whether a pod's program has its work submitted again when it is evicted, so that its Job must not."""
        return any(operator.must_fail_with_pod(item, pod) for operator, item, _ in self._owners(pod))

    def find_jobs_cut_short(self, victims: Iterable[pods.Pod]) -> list[failed_jobs.Job]:
        """Return the jobs that would complete without the work of the `victims`, and so have to fail instead."""
        controllers = dict.fromkeys(
            (pod.namespace, pod.owner)
            for pod in victims
            if any(operator.would_complete_without_pod(item, pod) for operator, item, _ in self._owners(pod))
        )
        return [job for namespace, owner in controllers for job in failed_jobs.of_owners(namespace, [owner])]

    def find_leaders(self, victims: Iterable[pods.Pod], evicting_uids: Container[str]) -> list[pods.Pod]:
        """Return the leader pods that must be terminating before the `victims` are.

        A leader that is not being evicted is included if its controller would delete it anyway, and count a failure.
        """
        leaders = {
            leader.uid: leader
            for pod in victims
            for operator, item, objects in self._owners(pod)
            if (leader := operator.find_leader_of_worker(pod, objects))
            and (leader.uid in evicting_uids or operator.counts_restart_for_lost_worker(item))
        }
        return list(leaders.values())

    def _owners(self, pod: pods.Pod) -> Iterator[tuple[interfaces.WorkloadOperator, JsonObject, gang_specs.Objects]]:
        for operator in operators.owning(pod):
            name = operator.owner_name_of_pod(pod)
            if self.objects and (item := self.objects.get(operator.kind, pod.namespace, name)):
                yield operator, item, self.objects
