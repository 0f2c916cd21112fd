"""The functions that returned a part of a waiting gang's message. Each runs today's finder and words its causes."""

from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from scheduler.cluster import world
from scheduler.messages import (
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
from scheduler.model import causes, reasons
from scheduler.writer import kubernetes_events

UNKNOWN: dict[str, object] = {
    "refusal": reasons.Rejection("", reasons.Reason.GPUS),
    "for_kueue": False,
    "avoids_nodes": False,
    "reserved_until": {},
    "idle": {},
}
"""What a finder reads and a former function was not given."""


def _found(finder: Any, *gang: Any, **given: Any) -> list[causes.Cause]:
    """Run a finder on the part of a `Wait` that is given; with a gang, whatever the reason of the refusal is."""
    return list((finder.__wrapped__ if gang else finder)(SimpleNamespace(**UNKNOWN | given), *gang))


def _text(finder: Any, *gang: Any, **given: Any) -> str:
    return wording.suffix(_found(finder, *gang, **given))


def holders_text(known: Any, machine: Any, gang: Any) -> str:
    """Name the few GPUs that suit a gang, and the pods that have them."""
    return _text(device_holders.few_suitable, gang, known=known, machine=machine)


def too_few(machine: Any, gang: Any) -> str:
    """Say that the devices which the claims of a gang select could never hold it."""
    return _text(device_holders.never_enough, gang, machine=machine)


def claims_text(known: Any, machine: Any, gang: Any) -> str:
    """Name the unused claims with GPUs that suit a gang."""
    return _text(device_holders.unused_claims, gang, known=known, machine=machine)


def kept_text(machine: Any, gang: Any, kept_until: Mapping[str, float]) -> str:
    """Name the gangs without pods that have GPUs which suit a gang."""
    return _text(device_holders.reserved, gang, machine=machine, reserved_until=kept_until)


def idle_text(machine: Any, gang: Any, idle: Mapping[str, Any]) -> str:
    """Name the gangs that hold GPUs for missing pods."""
    return _text(device_holders.reserved, gang, machine=machine, idle=idle)


def ending_text(machine: Any, gang: Any) -> str:
    """Say that an answer to Kueue counts terminating pods."""
    return _text(device_holders.reserved, gang, machine=machine, for_kueue=True)


def companions_text(machine: Any, gang: Any, companions: Sequence[Any]) -> str:
    """Name a member without devices on a node that has free GPUs for the gang."""
    return _text(device_holders.own_pods, gang, machine=machine, companions=companions)


def drivers_text(known: Any, fleet: Any, workload: Any, refusal: Any) -> str:
    """Say that drivers of Spark hold what executors lack."""
    compiled = SimpleNamespace(topology=fleet)
    return _text(operator_advice.idle_drivers, known=known, compiled=compiled, workload=workload, refusal=refusal)


def rollout_text(known: Any, workload: Any) -> str:
    """Say that older replicas of a LeaderWorkerSet have GPUs."""
    return _text(operator_advice.older_replicas, None, known=known, workload=workload)


def eviction_text(machine: Any, workload: Any, refusal: Any, objects: Any, ends_at: Callable[[str], float]) -> str:
    """Name the gangs that stay although a gang needs their capacity."""
    given = {"machine": machine, "workload": workload, "refusal": refusal, "objects": objects, "cooldown_end": ends_at}
    return _text(eviction_advice.not_preempted, **given)


def pod_rule_text(fleet: Any, workload: Any, refusal: Any, known: Any = None) -> str:
    """Name the rules of a gang that its refusal comes from."""
    compiled = SimpleNamespace(topology=fleet)
    return _text(
        pod_rule_advice.rules, known=known or world.World(known), compiled=compiled, workload=workload, refusal=refusal
    )


def rounding(known: Any, workload: Any, refusal: Any) -> str:
    """Say that a share is rounded up."""
    return _text(share_advice.rounded_up, known=known, workload=workload, refusal=refusal)


def silent_text(live: Any, topology: Any, gang: Any, refusal: Any) -> str:
    """Name the nodes that a gang selects and that publish no GPUs."""
    known, compiled = SimpleNamespace(live=live), SimpleNamespace(topology=topology)
    return _text(silent_nodes.without_devices, gang, known=known, compiled=compiled, refusal=refusal)


def empty_text(known: Any, machine: Any, gang: Any, refusal: Any, waiting: Container[str] = ()) -> str:
    """Name the emptiest domains of a spread that holds a gang back."""
    return wording.suffix(filter(None, [empty_domains.emptiest(known, machine, gang, refusal, waiting)]))


def pinned_text(machine: Any, gang: Any) -> str:
    """Name the limit for each node that a pin adds to a spread."""
    return wording.suffix(filter(None, [empty_domains.pinned(machine, gang)]))


def kept_nodes(machine: Any, refusal: Any) -> str:
    """Say for whom nodes are reserved."""
    found = _found(unavailable_nodes.reserved, machine=machine, refusal=refusal)
    return wording.suffix(cause for cause in found if cause.reason == "ReservedForGang")


def kept_for_followers(machine: Any, refusal: Any) -> str:
    """Name the gangs for whose followers nodes are reserved."""
    found = _found(unavailable_nodes.reserved, machine=machine, refusal=refusal)
    return wording.suffix(cause for cause in found if cause.reason == "ReservedForFollowers")


def job_fields(known: Any, members: Any) -> Iterator[tuple[kubernetes_events.Subject, str]]:
    """Yield each Job of some pods that lacks a field, with what to write."""
    for (namespace, _), pod in {(pod.namespace, pod.owner): pod for pod in members}.items():
        for owner, text in job_advice.lacking(known, [pod]):
            yield kubernetes_events.Subject.owner(namespace, owner), text
