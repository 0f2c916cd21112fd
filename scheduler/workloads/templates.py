"""Which gangs and pods are made in the same way.

The names of such gangs' owners differ only in what was counted or made up. A CronJob's Jobs, pods of one ReplicaSet and runs
that a person has numbered are of one template. What is taken for made up though a person wrote it only makes templates coarser.
"""

import re
from collections.abc import Mapping, Sequence

from scheduler.model import names
from scheduler.objects import pods
from scheduler.workloads import observed_gangs, well_known

_OF_ONE_POD = frozenset(
    (well_known.COMPLETION_INDEX, well_known.ORDINAL, names.PLANNED_RANK, names.PLANNED_DEVICES, names.PLANNED_NODE)
)
"""Labels and annotations that only number or place a pod among those of its template."""

_SEPARATORS = re.compile(r"[-.]+")
_COUNTED = re.compile(r"[0-9]+$")

_MADE_UP = re.compile(r"[bcdfghjklmnpqrstvwxz2456789]{5,10}|(?=.*[0-9])[0-9a-f]{6,64}")
"""Suffixes as the API server and controllers draw them, without vowels; and digests."""


def of(identity: observed_gangs.Identity) -> str:
    """Return kind and name of what a gang's owner was made from; "" where it has no owner with a name.

    >>> of(observed_gangs.Identity("ml", "job-nightly-29384400", "Job", "nightly-29384400"))
    'Job/nightly'
    >>> of(observed_gangs.Identity("ml", "pod-web-7d4b9c6f5d-x2k4p", "Pod", "web-7d4b9c6f5d-x2k4p"))
    'Pod/web'
    """
    first, *others = _SEPARATORS.split(identity.owner)
    kept = (_COUNTED.sub("", part) for part in others if not _MADE_UP.fullmatch(part))
    name = "-".join((_COUNTED.sub("", first) or first, *filter(None, kept)))
    return f"{identity.kind}/{name}" if name else ""


def one_of_each(members: Sequence[pods.Pod]) -> Sequence[pods.Pod]:
    """Return the newest pod of each template, for questions that read only a pod's owner, group, labels and annotations."""
    if len(members) < 2:
        return members
    by_age = sorted(members, key=lambda pod: (pod.created, pod.name))
    newest = {
        (pod.owner, pod.group, pod.released, _shared(pod.labels), _shared(pod.annotations)): pod for pod in by_age
    }
    return list(newest.values())


def _shared(entries: Mapping[str, str]) -> frozenset[tuple[str, str]]:
    return frozenset([entry for entry in entries.items() if entry[0] not in _OF_ONE_POD])
