"""The result of an assessment, as ``-o json`` prints it."""

from typing import Literal

import msgspec

from scheduler.model import devices

Gpus = int | float
"""A number of GPUs; a fraction only where pods hold shares or partitions."""

Verdict = Literal["Starts", "Waits", "NeverFits", "FitsOnceAdmitted", "Unknown"]
Obstacle = Literal["NodeNotEligible", "TooFewOnNode", "OtherResources", "JobDoesNotFit"]


def gpus(milli: int) -> Gpus:
    """Return thousandths of a GPU as GPUs."""
    whole, rest = divmod(milli, devices.WHOLE_GPU_MILLI)
    return milli / devices.WHOLE_GPU_MILLI if rest else whole


class Value(msgspec.Struct, frozen=True, rename="camel"):
    """Part of an assessment."""


class Account(Value, frozen=True):
    """Every GPU of the cluster in exactly one of the fields after `total`."""

    total: Gpus
    partly_started: Gpus
    across_racks: Gpus
    across_busy_racks: Gpus
    other_in_use: Gpus
    stranded: Gpus
    usable_by_pending: Gpus
    idle: Gpus
    unavailable: Gpus


class JobName(Value, frozen=True):
    """The object that describes a job."""

    namespace: str
    kind: str
    name: str


class PartlyStarted(JobName, frozen=True):
    """A job that holds GPUs with fewer pods than it needs; `since` is when its oldest pending pod was created."""

    bound_pods: int
    needed_pods: int
    gpus: Gpus
    since: str


class AcrossRacks(JobName, frozen=True):
    """A running job in several `domains` of a `level`; `fits_now_in` is "" if every domain that is large enough is busy."""

    pods: int
    gpus: Gpus
    level: str
    domains: int
    fits_now_in: str


class Stranded(Value, frozen=True):
    """Free GPUs that no pending job can use for one reason, and the nodes that have them."""

    obstacle: Obstacle
    gpus: Gpus
    nodes: list[str]


class Pending(JobName, frozen=True):
    """A job that waits, and what Muster would do with it.

    Attributes
    ----------
    waits_for : str
        The name of its scheduler, or "Kueue".
    starting_pods, starting_gpus
        What Muster would start of it.
    reason : str
        The reason code of a job that does not fit, as in Muster's Events; else "".
    """

    pods: int
    gpus: Gpus
    priority: int
    since: str
    waits_for: str
    partly_started: bool
    verdict: Verdict
    starting_pods: int = 0
    starting_gpus: Gpus = 0
    reason: str = ""
    message: str = ""


class Assessment(Value, frozen=True):
    """What a cluster loses at the time `at`; of a dump, that is the creation time of its newest pod.

    Attributes
    ----------
    notes : list of str
        What could not be read or counted.
    definitions : dict
        Of each figure, with its assumptions.
    """

    source: str
    at: str
    summary: list[str]
    nodes: int
    pods: int
    levels: list[str]
    gpus: Account
    partly_started: list[PartlyStarted]
    across_racks: list[AcrossRacks]
    stranded: list[Stranded]
    pending: list[Pending]
    notes: list[str]
    definitions: dict[str, str]
