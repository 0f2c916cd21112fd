"""Which gangs are made in the same way: the names of their owners differ only in what was counted or made up.

A CronJob's Jobs, pods of one ReplicaSet and runs that a person has numbered are of one template. What is taken for made up
though a person wrote it only makes templates coarser.
"""

import re

from scheduler.workloads import observed_gangs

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
