"""Fills in the Event messages of the table `effects.Eviction`."""

import string
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.messages import (
    audiences,
    event_messages,
    gang_messages,
    report_messages,
    risk_messages,
    wording,
    workload_names,
)
from scheduler.core.gang import effects
from scheduler.core.model import divisions, names, reasons, time_limits
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects.pods import Pod


@dataclass(frozen=True, slots=True)
class EvictionFacts:
    """The facts from which the Event message about an eviction is formatted.

    Attributes
    ----------
    lost_gpu_s : int
        The GPU-seconds of work lost since the gang's last checkpoint or its start.
    stopped : bool
        Whether the gang will not start again.
    nodes_gone : bool
        Whether the nodes of all `pods` have left the cluster.
    new_nodes : collection of str
        The nodes that are reserved for a gang that is moved.
    may_fail : bool
        Whether the deletion of the `pods` can make their owner fail.
    """

    gang: TrackedGang
    reason: effects.Eviction
    pods: Sequence[Pod] = ()
    detail: str = ""
    lost_gpu_s: int = 0
    stopped: bool = False
    nodes_gone: bool = False
    by: effects.Claimant | None = None
    new_nodes: Collection[str] = ()
    lookup: workload_names.Lookup = lambda _: None
    may_fail: bool = False

    @property
    def audience(self) -> audiences.Audience:
        """The users of the evicted gang. They know its tenant, and that of a claimant in their namespace."""
        workload, by = self.gang.workload, self.by
        namespace, tenants = workload.identity.namespace, [workload.gang.tenant] if workload.gang else []
        if by and by.gang.startswith(f"{namespace}/"):
            tenants.append(by.tenant)
        return audiences.Audience(namespace, tenants, self.lookup)


def of_gang(facts: EvictionFacts) -> str:
    """Format the message for the eviction of a whole gang."""
    return _fill(facts.reason.rule.gang_message, facts)


def of_resumed(gang: TrackedGang, reason: str) -> str:
    """Format the message for an eviction that an earlier leader began. Only its reason is on record."""
    workload = workload_names.of(gang.workload)
    return f"{workload} is being evicted ({reason}). The eviction began before Muster restarted or changed its leader."


def of_pods(facts: EvictionFacts) -> str:
    """Format the message for the eviction of some pods of a gang."""
    return _fill(facts.reason.rule.pods_message, facts)


def of_shrinking(facts: EvictionFacts, lacks_retries: bool) -> str:
    """Format the message that some pods of a gang are preempted, and what becomes of the others."""
    gang = facts.gang
    division = gang.placement.gang.division if gang.placement else divisions.DEFAULT
    if lacks_retries:
        outlook = "but its job has too few retries for these deletions, and is expected to fail"
    elif problem := _problem(facts):
        outlook = f"and may fail or lose work, because {problem}"
    elif division.is_guess and len(gang.ranked) < gang.workload.needed:
        outlook = "so that its job uses fewer retries, but probably cannot work until the replacements start"
    else:
        outlook = "and will grow again when capacity is free"
    loss = _fill("{workload} loses {pods}{for_whom}, because {why}.", facts)
    return f"{loss} It is left with {reasons.format_count(len(gang.ranked), 'pod')}, {outlook}."


def of_notice(facts: EvictionFacts, left_s: float) -> str:
    """Format the message that a gang has notice of an eviction."""
    when = _fill(f"{{workload}} will be evicted in {time_limits.format_duration(left_s)}{{for_whom}}", facts)
    report = f", and report it in the annotation {names.CHECKPOINT}" if facts.by else ""
    return f"{when} ({facts.reason.value}). Save a checkpoint{report}."


def of_untracked(reason: effects.Eviction, pods: Sequence[Pod]) -> str:
    """Format the message for the eviction of pods that belong to no tracked gang."""
    return reason.rule.pods_message.format(names=_names(pods), why=reason.rule.why)


def of_lost_pod(pod: Pod) -> str:
    """Format the message for the removal of a pod on an unreachable node, if its gang is no longer tracked."""
    return f"Muster is deleting pod {pod.name} by force, because node {pod.node} is unreachable."


def _fill(template: str, facts: EvictionFacts) -> str:
    used = (name for _, name, _, _ in string.Formatter().parse(template) if name)
    values = {name: PLACEHOLDERS[name](facts) for name in used}
    sentences = (part.format_map(values) for part in template.split(". "))
    return ". ".join(each[:1].upper() + each[1:] for each in sentences)


def _names(pods: Sequence[Pod]) -> str:
    return reasons.abbreviate_names([pod.name for pod in pods], event_messages.NAMED)


def _for_whom(facts: EvictionFacts) -> str:
    return f" for {facts.audience.claimant(facts.by)}" if facts.by else ""


def _reservation(facts: EvictionFacts) -> str:
    is_hidden = facts.by is not None and facts.audience.tenant(facts.by.tenant) is audiences.ANOTHER_TENANT
    return "a Reservation" if is_hidden else f"Reservation {facts.detail}"


def _why(facts: EvictionFacts) -> str:
    gang, by = facts.gang.workload.gang, facts.by
    if by and by.lost_stages and gang and gang.replica:
        return gang_messages.loses_roles(gang.replica.unit_name, by.lost_stages)
    is_exchanged = by and by.in_exchange and facts.reason is effects.Eviction.RECLAIMED
    because = gang_messages.EXCHANGED if is_exchanged else facts.reason.rule.because
    tenant = f"tenant {gang.tenant}" if gang else "its tenant"
    other = wording.tenant(facts.audience.tenant(by.tenant) if by else audiences.ANOTHER_TENANT)
    return because.format(tenant=tenant, other=other) or facts.reason.rule.why


def _after_loss(facts: EvictionFacts, outlook: str) -> str:
    asked = facts.gang.workload.gang
    if not facts.lost_gpu_s or (asked and asked.serves):
        return outlook
    return f"it loses up to {gang_messages.work(facts.lost_gpu_s)} of work, and {outlook}"


def _problem(facts: EvictionFacts) -> str:
    """Return why the workload may not survive the eviction of these pods although a controller recreates them, or ""."""
    gang = facts.gang.workload.gang or (facts.gang.placement.gang if facts.gang.placement else None)
    if gang is None or not gang.movable or not any(pod.node for pod in facts.pods):
        return ""
    # Whether the retries of a Job suffice for this one eviction is known exactly.
    return (
        "" if gang.eviction_risk in (Risk.NONE, Risk.JOB_RETRIES) else risk_messages.ADVICE[gang.eviction_risk].problem
    )


def _outlook(facts: EvictionFacts) -> str:
    if facts.stopped:
        return "it will not start again"
    if problem := _problem(facts):
        outlook = f"it may fail or lose work, because {problem}"
    elif facts.may_fail:
        outlook = "it may fail instead of starting again, because its failure policy or retry limit counts evicted pods"
    elif gang_messages.is_one_pod(facts.gang):
        outlook = gang_messages.ONE_NOT_REMADE if facts.gang.bare else "its controller has to recreate it"
    elif facts.gang.bare:
        outlook = "no controller will recreate its pods: apply them again, or run them in a Job"
    elif (asked := facts.gang.workload.gang) and not asked.movable and any(pod.node for pod in facts.pods):
        outlook = "its controller may not start it again"
    else:
        outlook = "its pods will be recreated and queued again"
    return _after_loss(facts, outlook)


def _restart(facts: EvictionFacts) -> str:
    if not facts.new_nodes or _problem(facts):
        return _outlook(facts)
    return _after_loss(
        facts,
        f"it will restart on {reasons.abbreviate_names(sorted(set(facts.new_nodes)), event_messages.NAMED)}",
    )


def _new_place(facts: EvictionFacts) -> str:
    if any(pod.owner.uid for pod in facts.pods):
        return (
            f"its new placement has {gang_messages.where(facts.gang)}"
            if facts.gang.placement
            else "it will be placed again"
        )
    return gang_messages.ONE_NOT_REMADE if len(facts.pods) == 1 else gang_messages.NOT_REMADE


def _recreation(facts: EvictionFacts) -> str:
    them = "the pod" if len(facts.pods) == 1 else "the pods"
    purpose = ", so that a controller can create a replacement" * any(pod.owner.uid for pod in facts.pods)
    return f"Muster is deleting {them} by force{purpose}"


PLACEHOLDERS: dict[str, Callable[[EvictionFacts], str]] = {
    "workload": lambda facts: workload_names.of(facts.gang.workload),
    "for_whom": _for_whom,
    "why": _why,
    "pods": lambda facts: f"{reasons.format_count(len(facts.pods), 'pod')} ({_names(facts.pods)})",
    "detail": lambda facts: facts.detail,
    "reservation": _reservation,
    "names": lambda facts: _names(facts.pods),
    "nodes": lambda facts: ", ".join(sorted({pod.place or "a node that is gone" for pod in facts.pods})),
    "some_deleted": lambda facts: gang_messages.deleted(facts.gang, facts.pods),
    "given_up": lambda facts: gang_messages.given_up(facts.gang, facts.pods),
    "outlook": _outlook,
    "restart": _restart,
    "new_place": _new_place,
    "recreation": _recreation,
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
