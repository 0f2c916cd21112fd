"""YuniKorn support: applications, task groups and queues, all declared on pods."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import orjson

from scheduler.common import bad_input
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_specs, interfaces, observed_gangs, operators
from scheduler.inputs.workloads.groups import batch_pod_groups, group_labels, group_objects, task_minimums
from scheduler.inputs.workloads.operators import ray
from scheduler.inputs.workloads.operators.spark import applications

# Annotations of pods.
TASK_GROUP = "yunikorn.apache.org/task-group-name"
TASK_GROUPS = "yunikorn.apache.org/task-groups"
PREEMPTION = "yunikorn.apache.org/allow-preemption"
"""With the value "false", a pod is preempted only as a last resort."""

APPLICATIONS = ("yunikorn.apache.org/app-id", "applicationId", applications.APPLICATION)
"""The keys for a pod's application ID, in order of precedence. An application's task groups start together."""
OWN_APPLICATION = "-uniqueautogen"
"""An application ID with this suffix makes each pod a separate application."""

QUEUE = "yunikorn.apache.org/queue"
SHORT_QUEUE = "queue"
"""The legacy queue label. It has no prefix, so it is only honored on pods with an application ID."""


class YuniKorn(interfaces.BatchScheduler):
    """Reads YuniKorn's pod labels and annotations."""

    scheduler_names, domain = ("yunikorn",), "yunikorn.apache.org"
    grouping_keys = (TASK_GROUP, TASK_GROUPS)
    known_keys = (*grouping_keys, *APPLICATIONS, PREEMPTION, QUEUE)

    def read_declared_pod_group(
        self, labels: Mapping[str, str], notes: Mapping[str, str]
    ) -> group_objects.GroupLabel | None:
        if not (notes.get(TASK_GROUP) or notes.get(TASK_GROUPS)):
            return None
        name = next(filter(None, (entries.get(key) for key in APPLICATIONS for entries in (labels, notes))), "")
        return group_objects.GroupLabel(
            TASK_GROUP, name or notes.get(TASK_GROUP, ""), bool(name), name.endswith(OWN_APPLICATION)
        )

    def group_minimum_of_pod(self, pod: pods.Pod) -> int:
        return sum(task_groups(pod).values())

    def group_start_requirements(
        self,
        identity: observed_gangs.Identity,
        members: Sequence[pods.Pod],
        beside: Sequence[pods.Pod],
        objects: gang_specs.Objects,
    ) -> task_minimums.Needs | None:
        everyone = [*members, *beside]
        if not any(key in pod.annotations for pod in everyone for key in self.grouping_keys):
            return None
        if batch_pod_groups.all_named_by(members, objects) or (
            members and batch_pod_groups.linked(members[0], objects)
        ):
            return None
        awaited = f"a pod of group {identity.namespace}/{identity.owner} with the annotation {TASK_GROUPS}"
        least = group_labels.needed(members, beside) or 0
        return task_minimums.Needs(least, awaited, _task_groups(everyone, least), beside)

    def find_queue_key_and_name(self, items: Sequence[JsonObject]) -> tuple[str, str | None]:
        labels, notes = gang_specs.labels(items[-1]), gang_specs.annotations(items[-1])
        queue = labels.get(QUEUE) or notes.get(QUEUE)
        if queue or not any(key in labels or key in notes for key in APPLICATIONS):
            return QUEUE, queue
        return f"the label {SHORT_QUEUE}", labels.get(SHORT_QUEUE)

    def is_last_resort_victim(self, pod: pods.Pod) -> bool:
        return pod.annotations.get(PREEMPTION) == "false"

    def warnings_for_ignored_keys(
        self,
        workload: observed_gangs.ObservedGang,
        sources: Sequence[group_objects.Source],
        objects: gang_specs.Objects,
    ) -> Iterable[str]:
        return (
            _unlisted([source.pod for source in sources]) if operators.of(workload.identity).of_batch_scheduler else ()
        )


def task_groups(pod: pods.Pod) -> dict[str, int]:
    """Parse a pod's YuniKorn task-groups annotation into the minimum of each group.

    Raise `BadInput` if it is malformed.

    YuniKorn reserves capacity for pods that do not exist yet, but Muster waits for them. So a Spark driver with devices
    omits the executors, which it creates only once it runs. Ray pods omit the submitter, which is created once the
    cluster is ready.
    """
    where, place = f"pod {pod.key}", group_labels.field(pod, TASK_GROUPS)
    try:
        listed = [(each["name"], each["minMember"]) for each in orjson.loads(pod.annotations.get(TASK_GROUPS) or "[]")]
    except ValueError, LookupError, TypeError:
        remedy = "write a JSON list of objects, each with name and minMember"
        raise bad_input.BadInput("is not a list of task groups", file=where, field=place, remedy=remedy) from None
    if pod.has_devices and applications.is_driver(pod):
        listed = [(name, count) for name, count in listed if name == pod.annotations.get(TASK_GROUP)]
        listed = listed or [(pod.annotations.get(TASK_GROUP, ""), 1)]
    if ray.NODE_TYPE in pod.labels and pod.annotations.get(TASK_GROUP) != ray.SUBMITTER:
        listed = [(name, count) for name, count in listed if name != ray.SUBMITTER]
    return {str(name): gang_specs.amount(count, 0, where, place) for name, count in listed}


def _task_groups(members: Sequence[pods.Pod], least: int) -> task_minimums.Tasks | None:
    """Return the minimums of the pods' YuniKorn task groups, or None unless there are several.

    Once the gang has started, the minimums are waived if they add up to more than `least`.
    """
    minimums, named = _listed(members), set(map(_task_group, members)) - {""}
    # YuniKorn treats a pod of an unlisted task group as an ordinary pod, and the listed groups may never get pods.
    if len({*minimums, *named}) < 2 or (named and named.isdisjoint(minimums)):
        return None
    if sum(minimums.values()) > least and any(pod.ungated for pod in members if not pod.is_finished_or_abandoned):
        minimums = dict.fromkeys(minimums, 0)
    return task_minimums.Tasks("task group", minimums, _task_group, plain=True)


def _listed(members: Sequence[pods.Pod]) -> dict[str, int]:
    """Return, for each task group, the largest minimum that any of the pods declares."""
    minimums: dict[str, int] = {}
    for pod in members:
        for name, count in task_groups(pod).items() if not pod.finished or pod.ended else ():
            minimums[name] = max(count, minimums.get(name, 0))
    return minimums


def _unlisted(members: Sequence[pods.Pod]) -> Iterator[str]:
    """Yield a warning if pods belong to a task group that no pod's task-groups annotation lists.

    Gangs with a Spark driver that has devices are skipped, because `task_groups` filters its list.
    """
    if any(pod.has_devices and applications.is_driver(pod) for pod in members):
        return
    try:
        listed = _listed(members)
    except ValueError:
        return  # the gang is rejected for this error elsewhere
    if listed and (others := sorted(set(map(_task_group, members)) - {"", *listed})):
        yield (
            f"{TASK_GROUP} is {others[0]}, but {TASK_GROUPS} lists only {', '.join(sorted(listed))}; "
            "such pods count for no task group's minimum: write the same name in both"
        )


def _task_group(pod: pods.Pod) -> str:
    return pod.annotations.get(TASK_GROUP, "")
