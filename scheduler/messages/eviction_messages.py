"""Fills in the Event messages of the table `effects.Eviction`."""

import string
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from scheduler.gang import effects
from scheduler.lifecycle.tracked_gangs import TrackedGang
from scheduler.messages import event_messages, gang_messages, report_messages
from scheduler.model import reasons
from scheduler.objects.pods import Pod


@dataclass(frozen=True, slots=True)
class EvictionFacts:
    """The facts from which the Event message about an eviction is formatted.

    Attributes
    ----------
    lost_gpu_s : int
        The GPU-seconds of work lost since the gang's last checkpoint or its start.
    spared : str
        Why cheaper victims were not chosen, as a key of `gang_messages.SPARED`.
    stopped : bool
        Whether the gang will not start again.
    nodes_gone : bool
        Whether the nodes of all `pods` have left the cluster.
    new_nodes : collection of str
        The nodes that are reserved for a gang that is moved.
    """

    gang: TrackedGang
    reason: effects.Eviction
    pods: Sequence[Pod] = ()
    detail: str = ""
    lost_gpu_s: int = 0
    spared: str = ""
    stopped: bool = False
    nodes_gone: bool = False
    by: effects.Claimant | None = None
    new_nodes: Collection[str] = ()


def of_gang(facts: EvictionFacts) -> str:
    """Format the message for the eviction of a whole gang."""
    return _fill(facts.reason.rule.gang_message, facts) + gang_messages.for_whom(facts.by)


def of_pods(facts: EvictionFacts) -> str:
    """Format the message for the eviction of some pods of a gang."""
    return _fill(facts.reason.rule.pods_message, facts) + gang_messages.for_whom(facts.by)


def of_untracked(reason: effects.Eviction, pods: Sequence[Pod]) -> str:
    """Format the message for the eviction of pods that belong to no tracked gang."""
    return reason.rule.pods_message.format(names=_names(pods), why=reason.rule.why)


def _fill(template: str, facts: EvictionFacts) -> str:
    used = (name for _, name, _, _ in string.Formatter().parse(template) if name)
    return template.format_map({name: PLACEHOLDERS[name](facts) for name in used})


def _names(pods: Sequence[Pod]) -> str:
    return reasons.first([pod.name for pod in pods], event_messages.NAMED)


def _outlook(facts: EvictionFacts) -> str:
    if facts.stopped:
        return _requeued(facts)
    if gang_messages.is_one_pod(facts.gang):
        return gang_messages.ONE_NOT_REMADE if facts.gang.bare else "its controller has to recreate it"
    return gang_messages.NOT_REMADE if facts.gang.bare else "the gang waits for its pods to be recreated"


def _restart(facts: EvictionFacts) -> str:
    if not facts.new_nodes:
        return _outlook(facts)
    return f"it restarts on {reasons.first(sorted(set(facts.new_nodes)), event_messages.NAMED)}"


def _requeued(facts: EvictionFacts) -> str:
    if facts.stopped:
        return f"{facts.gang.workload.identity.where} does not start again"
    return gang_messages.NOT_REMADE if facts.gang.bare else "recreated pods are queued again"


def _new_place(facts: EvictionFacts) -> str:
    if any(pod.owner.uid for pod in facts.pods):
        return gang_messages.where(facts.gang)
    return gang_messages.ONE_NOT_REMADE if len(facts.pods) == 1 else gang_messages.NOT_REMADE


PLACEHOLDERS: dict[str, Callable[[EvictionFacts], str]] = {
    "why": lambda facts: gang_messages.why_evicted(facts.reason, facts.lost_gpu_s, facts.spared),
    "detail": lambda facts: facts.detail,
    "names": lambda facts: _names(facts.pods),
    "nodes": lambda facts: ", ".join(sorted({pod.place or "a node that is gone" for pod in facts.pods})),
    "all_deleted": lambda facts: (
        "the pod is deleted" if gang_messages.is_one_pod(facts.gang) else "the pods are deleted"
    ),
    "some_deleted": lambda facts: gang_messages.deleted(facts.gang, facts.pods),
    "given_up": lambda facts: gang_messages.given_up(facts.gang, facts.pods),
    "outlook": _outlook,
    "restart": _restart,
    "requeued": _requeued,
    "new_place": _new_place,
    "left_or_closed": lambda facts: "left the cluster" if facts.nodes_gone else "cannot start new pods",
    "claim_replaced": lambda facts: report_messages.claim_replaced(list(facts.pods)),
}
"""What the messages of an `EvictionRule` may contain in braces."""


def _check_message(code: str, template: str, allowed: Collection[str]) -> None:
    try:
        template.format_map(dict.fromkeys(allowed, ""))
    except (LookupError, AttributeError, TypeError, ValueError) as error:
        known = ", ".join(sorted(allowed))
        raise ValueError(f"eviction {code}: cannot fill in {template!r} ({error}); use only {known}") from error


def _check_messages() -> None:
    """Refuse at import a message that would otherwise stop the control loop at the first eviction."""
    for reason in effects.Eviction:
        rule = reason.rule
        _check_message(reason.value, rule.gang_message, PLACEHOLDERS)
        _check_message(reason.value, rule.pods_message, ("names", "why") if rule.untracked else PLACEHOLDERS)


_check_messages()
