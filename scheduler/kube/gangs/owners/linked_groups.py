"""Groups that Koordinator starts together: each lists all of them in an annotation, on its pods or on its PodGroup.

Those of one namespace are one gang. Its owner's name is their names, joined by `JOINT`.
"""

import re
from collections.abc import Mapping

from scheduler.kube.gangs import marks, outlines
from scheduler.kube.gangs.owners import batch_pod_groups, group_marks
from scheduler.kube.objects import pods

JOINT = "+"
"""No object and no label value has it in its name."""


def of(pod: pods.Pod, objects: outlines.Objects) -> list[str]:
    """Return the groups of a pod's namespace that start together, its own too, sorted; empty if that is only one."""
    own, group = name_of(pod), pod_group(pod, objects)
    if group is None and not group_marks.counted(pod.labels, pod.annotations):
        return []
    others = listed(pod.namespace, own, notes(pod, group))
    near = {name.rpartition("/")[2] for name in others if not is_elsewhere(pod.namespace, name)}
    return sorted({own, *near}) if near and not pod.group else []


def name_of(pod: pods.Pod) -> str:
    """Return the name of the one group that a pod is in."""
    return pod.labels.get(marks.SIGS_GROUP) or group_marks.named(pod.labels, pod.annotations)


def pod_group(pod: pods.Pod, objects: outlines.Objects) -> batch_pod_groups.Group | None:
    """Return the PodGroup that has the minimum of a pod's group; None where there is none to read."""
    if name := pod.labels.get(marks.SIGS_GROUP):
        return sigs(pod.namespace, name, objects)
    return batch_pod_groups.of(pod, objects)


def sigs(namespace: str, name: str, objects: outlines.Objects) -> batch_pod_groups.Group:
    """Return a PodGroup of scheduling.x-k8s.io."""
    return batch_pod_groups.Group(marks.SIGS_POD_GROUP, namespace, name, objects(marks.SIGS_POD_GROUP, namespace, name))


def notes(pod: pods.Pod, group: batch_pod_groups.Group | None) -> Mapping[str, str]:
    """Return the annotations in which the links of a pod's group stand."""
    above = outlines.annotations(group.item or {}) if group is not None else {}
    return above if marks.LINKED_GROUPS in above else pod.annotations


def listed(namespace: str, name: str, annotations: Mapping[str, str]) -> list[str]:
    """Return the other groups with which Koordinator starts a group, as they are written."""
    written = re.findall(r'"([^"]+)"', annotations.get(marks.LINKED_GROUPS, ""))
    return sorted(set(written) - {name, f"{namespace}/{name}"})


def is_elsewhere(namespace: str, written: str) -> bool:
    """Return whether a listed group is of another namespace."""
    return written.rpartition("/")[0] not in ("", namespace)
