"""Why a gang waits beside less important ones or borrowers although Muster evicts for others."""

import time
from collections.abc import Callable
from dataclasses import replace

from scheduler.common.apiserver import timestamps
from scheduler.gang import decision_machine, run_times
from scheduler.lifecycle import preemptible_gangs
from scheduler.messages import true_reasons
from scheduler.model import gangs, reasons
from scheduler.placement import engine
from scheduler.placement.feasibility import refusals
from scheduler.snapshot import admissions
from scheduler.workloads import observed_gangs, outlines, well_known
from scheduler.workloads.operators import batch_pod_groups

NAMED = 3
"""Gangs that are named."""

LACKS_ROOM = true_reasons.SHORTAGES | {reasons.Reason.DOMAIN}


def text(
    machine: decision_machine.Machine,
    workload: observed_gangs.ObservedGang,
    refusal: reasons.Rejection,
    objects: outlines.Objects,
    ends_at: Callable[[str], float],
) -> str:
    """Name the gangs that stay although a gang needs their room; `ends_at` is as for `_cooling`."""
    gang = workload.gang
    if gang is None:
        return ""
    cooling = _cooling(machine, gang, ends_at) if refusal.reason in LACKS_ROOM and not _has_room(machine, gang) else ""
    staying = _less_important(machine, workload, refusal, objects) or _borrowers(machine, gang, refusal)
    staying += _by_pods_alone(machine, gang, refusal)
    order = _above_minimum(machine, workload, refusal, objects) or _overtaken(machine, gang, refusal)
    return (staying + cooling or _in_vain(machine, gang, refusal)) + order


def _by_pods_alone(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Say that pods without devices would leave for a gang if its pods had the priority of their group; "" else."""
    if refusal.reason not in (reasons.Reason.CPU, reasons.Reason.MEMORY) or not gang.preempts or refusal.permanent:
        return ""
    if gang.priority <= max(gang.in_pods, machine.foreign.least) or true_reasons.says_soon(refusal.detail):
        return ""
    nodes = (node.name for node in machine.scoring.topology.nodes)
    room = machine.foreign.without(machine.snapshot, machine.foreign.pressed(nodes, gang.priority))
    if gang.name in machine.held or not engine.fits(room, gang, machine.scoring, machine.tiers):
        return ""
    return "; kube-scheduler evicts other pods only by the priority of its own: write a priorityClassName on them too"


def _overtaken(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Say for how long less important gangs may go first, where some run on the nodes of a gang that evicts nobody; "" else."""
    entry, config = machine.queue.waiting.get(gang.name), machine.config
    if (
        entry is None
        or refusal.reason not in LACKS_ROOM
        or config.mode != "quick"
        or (config.preempt and gang.preempts)
    ):
        return ""
    lower = [each for each in machine.held if each.gang.priority < gang.priority]
    due = entry.key[1]
    if not lower or machine.now >= due:
        return ""
    usable = admissions.of_any_pod(machine.scoring.topology, gang).both
    if not any(usable[grant.node] for each in lower for grant in each.placement.grants):
        return ""
    waits = run_times.span(due - machine.submitted.get(gang.name, entry.since))
    kept = f"nodes are kept for it after {waits} of waiting, or after --patience-s"
    return f"; less important gangs that fit may go before it: {kept}"


def _in_vain(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Say what a gang that lacks GPUs would still lack of other things if all had left that may; "" for nothing."""
    if (
        refusal.reason is not reasons.Reason.GPUS
        or not (machine.config.preempt and gang.preempts)
        or gang.name in machine.held
    ):
        return ""
    if not preemptible_gangs.names(machine, gang):
        return ""
    room = preemptible_gangs.room_without(machine, gang, gang.in_pods)
    left = refusals.refuse(room, gang, [machine.scoring.demand(role.request) for role in gang.roles])
    if left.reason not in (reasons.Reason.CPU, reasons.Reason.MEMORY) or not left.missing:
        return ""
    lacks = f"{left.nearest} would still lack {reasons.amount(left.missing, left.resource)}"
    return f"; nobody is evicted for it: {lacks}, which other pods keep"


def _above_minimum(
    machine: decision_machine.Machine,
    workload: observed_gangs.ObservedGang,
    refusal: reasons.Rejection,
    objects: outlines.Objects,
) -> str:
    """Say why the next pod of an elastic gang waits where the refusal is of all that wait; "" for another gang."""
    gang, lacks_quota = workload.gang, refusal.reason is reasons.Reason.QUOTA
    if gang is None or gang.name not in machine.held or not (lacks_quota or refusal.reason in LACKS_ROOM):
        return ""
    runs = len(machine.held[gang.name].placement.grants)
    if not gang.minimum <= runs < gang.size:
        return ""
    if not lacks_quota and machine.never(replace(gang, min_member=0)) is not None:
        return f"; all {gang.size} pods can never run together, even if nothing else does"
    ledger, said = machine.ledger, ""
    more = ledger.need(gangs.first(gang, runs + 1)) - ledger.need(gangs.first(gang, runs))
    if lacks_quota and not any(role.segment for role in gang.roles) and ledger.allows_more(gang.tenant, more):
        said = "; that is for all pods that wait: the next one has quota, and lacks room"
    elif lacks_quota:
        return ""
    would_evict = machine.config.preempt and any(member.pod.place for member in workload.members)
    if not (would_evict and batch_pod_groups.is_of_volcano((each.pod for each in workload.members[:1]), objects)):
        return said
    larger = replace(gangs.first(gang, runs + 1), min_member=0)
    if (weaker := preemptible_gangs.names(machine, larger)) and _fits_without(machine, larger, weaker):
        said += "; above its minimum a PodGroup of Volcano evicts nobody, not even a borrower: raise its minMember"
    return said


def _less_important(
    machine: decision_machine.Machine,
    workload: observed_gangs.ObservedGang,
    refusal: reasons.Rejection,
    objects: outlines.Objects,
) -> str:
    """Name the less important gangs on the nodes of a gang that may not leave for it; "" where it would wait anyway."""
    gang, lacks_room = workload.gang, refusal.reason in LACKS_ROOM
    if gang is None or not (machine.config.preempt and lacks_room):
        return ""
    if _has_room(machine, gang):  # others have made it since the refusal
        return ""
    own = not all(member.pod.preempts for member in workload.members)
    never = own or not batch_pod_groups.preempts((member.pod for member in workload.members), objects)
    evicts_from = batch_pod_groups.evicts_from((member.pod for member in workload.members), objects)
    delayed = evicts_from > time.time()
    leaving = [each for each in machine.held if each.gang.as_victim < gang.priority or each.ending]
    staying = [
        each
        for each in leaving
        if (never or delayed or not each.gang.preemptible) and not each.ending and each.gang.name != gang.name
    ]
    if not staying:
        return ""
    usable = admissions.of_any_pod(machine.scoring.topology, gang).both & machine.snapshot.up
    names = sorted(each.gang.name for each in staying if any(usable[grant.node] for grant in each.placement.grants))
    if not names or not _fits_without(machine, gang, {each.gang.name for each in leaving}):
        return ""
    who = "it" if own else "the priority class of its PodGroup"
    why = f"{who} has preemptionPolicy: Never" if never else "they are not preemptible"
    if not never and any(each.gang.protected_pods for each in staying if each.gang.name in names):
        why += f"; a mark such as {well_known.VOLCANO_PREEMPTABLE} on some pods protects their gang's minimum"
        why += " and all earlier ranks"
    if delayed and not never and any(each.gang.preemptible for each in staying if each.gang.name in names):
        why = f"its preemption delay lasts until {timestamps.timestamp(evicts_from)}"
    return f"; less important gangs stay ({why}): {reasons.some(names, NAMED)}"


def _borrowers(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> str:
    """Name the gangs that keep what they borrow from one within its own quota; "" where it would wait anyway."""
    lacks_quota = refusal.reason is reasons.Reason.QUOTA
    if not machine.config.preempt or not (lacks_quota or refusal.reason in LACKS_ROOM) or gang.name in machine.held:
        return ""
    if refusal.permanent or not (gang.preempts and machine.ledger.entitled(gang)):
        return ""

    def stays(other: gangs.Gang) -> bool:
        return other.as_victim > gang.priority or not other.preemptible

    others = (each.counted() for each in sorted(machine.held, key=lambda each: -each.decision))
    # As where victims are chosen, the gangs that stay are the first to count for their tenant's own quota.
    borrowed = machine.ledger.borrowed(sorted(others, key=lambda other: (stays(other), other.priority)))
    names = {other.name for other in borrowed if stays(other) and not machine.held[other.name].ending}
    every = {other.name for other in borrowed} | {each.gang.name for each in machine.held if each.ending}
    if not names or not _fits_without(machine, gang, every):
        return ""
    if every - names if lacks_quota else _fits_without(machine, gang, every - names):
        return ""
    listed = reasons.some(sorted(names), NAMED)
    return f"; gangs that borrow quota stay (they are more important, or not preemptible): {listed}"


def _cooling(machine: decision_machine.Machine, gang: gangs.Gang, ends_at: Callable[[str], float]) -> str:
    """Name the gangs that may leave for one when their cooldown ends; "" where it would wait anyway.

    Parameters
    ----------
    ends_at : callable
        Returns by the name of a gang the time of the wall clock at which its cooldown ends.
    """
    if not (machine.config.preempt and gang.preempts) or not any(each.hangs for each in machine.held):
        return ""
    usable, names = admissions.of_any_pod(machine.scoring.topology, gang).both, preemptible_gangs.names(machine, gang)
    leaving = [each for each in machine.held if each.gang.name in names]
    near = (each for each in leaving if each.hangs and any(usable[grant.node] for grant in each.placement.grants))
    ends = {name: at for name in (each.gang.name for each in near) if (at := ends_at(name)) > time.time()}
    if not ends or not _fits_without(machine, gang, names):
        return ""
    listed = [f"{name} until {timestamps.timestamp(at)}" for name, at in sorted(ends.items())]
    return f"; gangs stay for their cooldown: {reasons.some(listed, NAMED)}"


def _has_room(machine: decision_machine.Machine, gang: gangs.Gang) -> bool:
    if gang.name not in machine.held or machine.lacks_pods(gang.name):
        return False
    holding = machine.held[gang.name]
    return holding.gang == gang and len(holding.placement.grants) == gang.size


def _fits_without(machine: decision_machine.Machine, gang: gangs.Gang, names: set[str]) -> bool:
    """Return whether a gang would have room in the place of some others, and in its own."""
    gone = (machine.held[name] for name in sorted(names | {gang.name}) if name in machine.held)
    room = machine.open_to(gang, [grant for each in gone for grant in each.placement.grants])
    return engine.fits(room, gang, machine.scoring, machine.tiers)
