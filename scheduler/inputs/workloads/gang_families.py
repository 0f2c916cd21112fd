"""Recognizes gangs and pods that come from the same template.

Such gangs' owner names differ only in counters or generated suffixes, like a CronJob's Jobs, a ReplicaSet's pods or
hand-numbered runs. Mistaking part of a name for a generated suffix only makes the grouping coarser.
"""

import re
from collections.abc import Mapping, Sequence

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, well_known

_OF_ONE_POD = frozenset(
    (well_known.COMPLETION_INDEX, well_known.ORDINAL, names.PLANNED_RANK, names.PLANNED_DEVICES, names.PLANNED_NODE)
)
"""Per-pod labels and annotations, such as indexes and placements, that are ignored when comparing templates."""

_SEPARATORS = re.compile(r"[-.]+")
_COUNTED = re.compile(r"[0-9]+$")

_MADE_UP = re.compile(r"[bcdfghjklmnpqrstvwxz2456789]{5,10}|(?=.*[0-9])[0-9a-f]{6,64}")
"""Matches Kubernetes' generated name suffixes, which have no vowels, and hexadecimal digests."""


def of(identity: observed_gangs.Identity) -> str:
    """Return ``Kind/name`` of a gang's owner with counters and generated suffixes removed, or "" if it has no name.

    >>> of(observed_gangs.Identity("ml", "job-nightly-29384400", "Job", "nightly-29384400"))
    'Job/nightly'
    >>> of(observed_gangs.Identity("ml", "pod-web-7d4b9c6f5d-x2k4p", "Pod", "web-7d4b9c6f5d-x2k4p"))
    'Pod/web'
    """
    return of_name(identity.kind, identity.owner)


def of_name(kind: str, owner: str) -> str:
    """Return the template of an object of some kind that is called `owner`."""
    first, *others = _SEPARATORS.split(owner)
    kept = (_COUNTED.sub("", part) for part in others if not _MADE_UP.fullmatch(part))
    name = "-".join((_COUNTED.sub("", first) or first, *filter(None, kept)))
    return f"{kind}/{name}" if name else ""


def one_of_each(members: Sequence[pods.Pod]) -> Sequence[pods.Pod]:
    """Return the newest pod of each template, as a sample for code that reads only owner, group, labels and annotations."""
    if len(members) < 2:
        return members
    by_age = sorted(members, key=lambda pod: (pod.created, pod.name))
    newest = {(pod.owner, pod.group, pod.ungated, _shared(pod.labels), _shared(pod.annotations)): pod for pod in by_age}
    return list(newest.values())


def _shared(entries: Mapping[str, str]) -> frozenset[tuple[str, str]]:
    return frozenset([entry for entry in entries.items() if entry[0] not in _OF_ONE_POD])
