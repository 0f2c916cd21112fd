"""Messages about advance reservations: why one is refused, and why a gang cannot use reserved nodes."""

import datetime
from collections.abc import Sequence

from scheduler.controller.messages import wording
from scheduler.core.model import names, reasons

NAMED = 4
"""The maximum number of reservations, nodes or gangs listed in a message."""

PROTECTIONS = {
    "MinRuntime": "within its minimum runtime",
    "Terminating": "its pods are stuck terminating",
}
"""Descriptions of why a gang cannot be evicted from reserved nodes, by `calendars.reason_gang_cannot_be_evicted` code."""


def moment(at_s: float) -> str:
    """Write seconds since 1970 as the API server does.

    >>> moment(1_700_000_000.9)
    '2023-11-14T22:13:20Z'
    """
    return datetime.datetime.fromtimestamp(at_s, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def excluding(name: str, nodes: int, tenant: str, start: float | None, end: float) -> str:
    """Format the message that a Reservation excludes a gang from its nodes. `start` is None once it is active."""
    purpose = "another tenant" if tenant else "maintenance"
    description = f"{wording.called('Reservation', name)} holds {reasons.format_count(nodes, 'node')} for {purpose}"
    if start is None:
        return f"{description} until {moment(end)}: wait until then"
    remedy = f"set {names.EXPECTED_S} or {names.TIME_LIMIT} if it will end earlier"
    return f"{description} from {moment(start)} until {moment(end)} and the gang is not known to end before that starts: {remedy}"


def _reservations(reservations: Sequence[str]) -> str:
    is_hidden = isinstance(reservations[0], wording.Hidden)
    return reservations[0] if is_hidden else f"Reservation {reasons.summarize_names(reservations, NAMED)}"


def _too_few(wanted: int, available: int, level: str, reservations: Sequence[str]) -> str:
    where = f"no {level} has more than" if level else "the cluster has only"
    others = f" outside {_reservations(reservations)}" if reservations else ""
    lack = f"{where} {available} of the {wanted} GPUs on matching schedulable nodes{others}"
    return f"{lack}; request fewer GPUs{', or another time' if reservations else ''}"


wording.define(
    DomainNotFound="the cluster has no node or domain {domain}; `kubectl muster topology` lists them",
    DomainAmbiguous=lambda domain, paths: (
        f"several domains are called {domain}; use one of {reasons.summarize_names(paths, NAMED)}"
    ),
    LevelNotFound=lambda level, levels: f"the cluster has no level {level}; write one of {', '.join(levels)}",
    NoMatchingNodes="no node with GPUs matches; check spec.nodeSelector, spec.domains and spec.gpuModel",
    Overlap=lambda reservations: (
        f"{_reservations(reservations)} already holds some of the nodes at that time; choose another time or other nodes"
    ),
    BookingExceedsQuota="the quotas let the tenant use only {usable} of the {booked} GPUs that it has booked for "
    "that time, so the others would stay idle: raise its quota, or book fewer",
    BookingTakesNominal="the booking leaves {left} GPUs to the other tenants, whose nominal quotas are {others}, and "
    "they cannot reclaim booked nodes: book fewer, or move quota to this tenant",
    BookingHasOtherPods=lambda nodes: (
        f"pods that Muster has not placed use GPUs of {reasons.summarize_names(nodes, NAMED)}, and will not be evicted: stop "
        "them, or restart them in a managed namespace"
    ),
    BookingEvictsServices=lambda nodes: (
        f"the booking will evict replicas of services or protected gangs from "
        f"{reasons.summarize_names(nodes, NAMED)}: book fewer GPUs, or move them before it starts"
    ),
    TooFewGPUs=_too_few,
    NoIdleNodes="only {available} of the {wanted} GPUs are usable; more nodes will be added as soon as enough are idle",
)
