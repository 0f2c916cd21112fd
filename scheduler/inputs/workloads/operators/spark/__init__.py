"""Spark. Its PodGroup has ``minMember: 1``, and counts the executors only in ``minResources``."""

from collections.abc import Iterable

from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, observed_gangs
from scheduler.inputs.workloads.groups import group_objects
from scheduler.inputs.workloads.operators.spark import applications, driver_gates, drivers, executors


class Spark(interfaces.Operator):
    """Delays Spark pods so that executors start together and drivers do not deadlock each other's executors."""

    task_labels = (applications.ROLE,)
    gang_holds = (executors.hold_for_executors, drivers.hold_for_earlier_executors)
    pod_holds = (driver_gates.hold_driver,)

    def min_resources_needs_no_warning(
        self, workload: observed_gangs.ObservedGang, group: group_objects.PodGroup
    ) -> bool:
        has_driver = any(applications.is_driver(member.pod) for member in workload.members)
        counts_gpus = applications.MIN_GPUS in (group.spec.get("minResources") or ())
        return applications.are_executors(workload) or (has_driver and counts_gpus)

    def pod_creates_rest_of_gang(self, pod: pods.Pod) -> bool:
        return applications.is_driver(pod)

    def is_executor_pod(self, pod: pods.Pod) -> bool:
        return pod.labels.get(applications.ROLE) == "executor"

    def is_preempted_separately(self, pod: pods.Pod) -> bool:
        return self.is_executor_pod(pod)

    def executor_pods_of_driver(self, driver: pods.Pod, objects: gang_specs.Objects) -> Iterable[pods.Pod] | None:
        if not applications.is_driver(driver) or driver.is_finished_or_abandoned or driver.deleting:
            return None
        own = objects.pods_with_label(applications.APPLICATION, driver.labels.get(applications.APPLICATION, ""))
        return (pod for pod in own if pod.namespace == driver.namespace and pod.uid != driver.uid)

    def explain_need_above_minimum(self, workload: observed_gangs.ObservedGang) -> str:
        least = workload.gang.min_pods_to_start if workload.gang and applications.are_executors(workload) else 0
        if least <= max(1, workload.min_member):
            return ""
        return f"; {least} executors start together, by spec.minResources of their PodGroup"
