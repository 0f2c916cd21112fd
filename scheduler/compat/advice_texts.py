"""Adapters for the released functions that each returned one part of a waiting gang's status message.

Each adapter runs the current cause finder and formats its causes. It returns an empty string if no cause applies.
"""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from scheduler.controller.messages import (
    device_holders,
    empty_domains,
    eviction_advice,
    job_advice,
    operator_advice,
    pod_rule_advice,
    share_advice,
    silent_nodes,
    unavailable_nodes,
    wording,
)
from scheduler.controller.writer import kubernetes_events
from scheduler.core.model import causes, reasons
from scheduler.inputs.cluster import caches

UNKNOWN: dict[str, object] = {
    "refusal": reasons.Rejection("", reasons.Reason.GPUS),
    "for_kueue": False,
    "avoids_nodes": False,
    "reserved_until": {},
    "idle": {},
}
"""Defaults for the `Wait` fields that the finders read and the released functions did not take."""


def _found(finder: Any, *gang: Any, **given: Any) -> list[causes.Cause]:
    """Run a function that finds why a gang waits, with defaults for the inputs that are not given.

    Passing a gang skips its check of the rejection reason.
    """
    return list((finder.__wrapped__ if gang else finder)(SimpleNamespace(**UNKNOWN | given), *gang))


def _text(finder: Any, *gang: Any, **given: Any) -> str:
    return wording.suffix(_found(finder, *gang, **given))


def holders_text(known: Any, machine: Any, gang: Any) -> str:
    """Return a message that lists the few GPUs that match a gang's request, and the pods that use them."""
    return _text(device_holders.few_suitable, gang, cache=known, machine=machine)


def too_few(machine: Any, gang: Any) -> str:
    """Return a message if the gang's claims select too few devices for the gang ever to fit."""
    return _text(device_holders.never_enough, gang, machine=machine)


def claims_text(known: Any, machine: Any, gang: Any) -> str:
    """Return a message that lists unused ResourceClaims holding GPUs that the gang could use."""
    return _text(device_holders.unused_claims, gang, cache=known, machine=machine)


def kept_text(machine: Any, gang: Any, kept_until: Mapping[str, float]) -> str:
    """Return a message that lists the gangs that have no pods but still reserve GPUs that this gang could use."""
    return _text(device_holders.reserved, gang, machine=machine, reserved_until=kept_until)


def idle_text(machine: Any, gang: Any, idle: Mapping[str, Any]) -> str:
    """Return a message that lists the gangs that reserve GPUs for their missing pods."""
    return _text(device_holders.reserved, gang, machine=machine, idle=idle)


def ending_text(machine: Any, gang: Any) -> str:
    """Return the note for Kueue's admission check that terminating pods still count as using their GPUs."""
    return _text(device_holders.reserved, gang, machine=machine, for_kueue=True)


def companions_text(machine: Any, gang: Any, companions: Sequence[Any]) -> str:
    """Return a message if one of the gang's own pods without devices occupies a node whose free GPUs the gang needs."""
    return _text(device_holders.own_pods, gang, machine=machine, companions=companions)


def drivers_text(known: Any, fleet: Any, workload: Any, refusal: Any) -> str:
    """Return a message if Spark driver pods use the resources that the waiting executors need."""
    compiled = SimpleNamespace(topology=fleet)
    return _text(operator_advice.idle_drivers, cache=known, compiled=compiled, workload=workload, refusal=refusal)


def rollout_text(known: Any, workload: Any) -> str:
    """Return a message if older replicas of the same LeaderWorkerSet still use GPUs during a rollout."""
    return _text(operator_advice.older_replicas, None, cache=known, workload=workload)


def eviction_text(machine: Any, workload: Any, refusal: Any, objects: Any, ends_at: Callable[[str], float]) -> str:
    """Return a message that lists the running gangs that are not preempted although this gang needs their capacity."""
    given = {"machine": machine, "workload": workload, "refusal": refusal, "objects": objects, "cooldown_end": ends_at}
    return _text(eviction_advice.not_preempted, **given)


def pod_rule_text(fleet: Any, workload: Any, refusal: Any, known: Any = None) -> str:
    """Return a message that lists the pod scheduling constraints that caused the gang's rejection."""
    compiled = SimpleNamespace(topology=fleet)
    return _text(
        pod_rule_advice.rules,
        cache=known or caches.ClusterCache(known),
        compiled=compiled,
        workload=workload,
        refusal=refusal,
    )


def rounding(known: Any, workload: Any, refusal: Any) -> str:
    """Return a message if the gang's request for a fraction of a GPU was rounded up."""
    return _text(share_advice.rounded_up, cache=known, workload=workload, refusal=refusal)


def silent_text(live: Any, topology: Any, gang: Any, refusal: Any) -> str:
    """Return a message that lists the nodes that the gang selects but that publish no GPUs."""
    known, compiled = SimpleNamespace(live=live), SimpleNamespace(topology=topology)
    return _text(silent_nodes.without_devices, gang, cache=known, compiled=compiled, refusal=refusal)


def empty_text(known: Any, machine: Any, gang: Any, refusal: Any, waiting: Container[str] = ()) -> str:
    """Return a message that lists the emptiest domains of the topology spread constraint that blocks the gang."""
    return wording.suffix(filter(None, [empty_domains.emptiest(known, machine, gang, refusal, waiting)]))


def pinned_text(machine: Any, gang: Any) -> str:
    """Return a message about the per-node pod limit that results from pinning pods with a spread constraint to nodes."""
    return wording.suffix(filter(None, [empty_domains.pinned(machine, gang)]))


def kept_nodes(machine: Any, refusal: Any) -> str:
    """Return a message that names the waiting gang for which nodes are reserved."""
    found = _found(unavailable_nodes.reserved, machine=machine, refusal=refusal)
    return wording.suffix(cause for cause in found if cause.reason == "ReservedForGang")


def kept_for_followers(machine: Any, refusal: Any) -> str:
    """Return a message that names the running gangs for whose future worker pods nodes are reserved."""
    found = _found(unavailable_nodes.reserved, machine=machine, refusal=refusal)
    return wording.suffix(cause for cause in found if cause.reason == "ReservedForFollowers")


def job_fields(known: Any, members: Any) -> Iterator[tuple[kubernetes_events.Subject, str]]:
    """Yield an Event subject and advice for each Job that owns one of the pods and lacks a recommended field."""
    for (namespace, _), pod in {(pod.namespace, pod.owner): pod for pod in members}.items():
        for owner, text in job_advice.lacking(known, [pod]):
            yield kubernetes_events.Subject.owner(namespace, owner), text
