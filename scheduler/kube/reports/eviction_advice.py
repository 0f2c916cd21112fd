"""Why a gang waits beside less important ones although Muster evicts for others."""

import time

from scheduler.apiserver import timestamps
from scheduler.gang import decision_machine
from scheduler.kube.gangs import marks, observed_gangs, outlines
from scheduler.kube.gangs.owners import batch_pod_groups
from scheduler.kube.reports import true_reasons
from scheduler.model import gangs, reasons
from scheduler.placement import engine
from scheduler.snapshot import admissions

NAMED = 3
"""Gangs that are named."""


def text(
    machine: decision_machine.Machine,
    workload: observed_gangs.ObservedGang,
    refusal: reasons.Rejection,
    objects: outlines.Objects,
) -> str:
    """Name the less important gangs on the nodes of a gang that may not leave for it; "" where it would wait anyway."""
    gang, lacks_room = workload.gang, refusal.reason in true_reasons.SHORTAGES | {reasons.Reason.DOMAIN}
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
        why += f"; {marks.VOLCANO_PREEMPTABLE} on some pods protects their gang's minimum and all earlier ranks"
    if delayed and not never and any(each.gang.preemptible for each in staying if each.gang.name in names):
        why = f"its preemption delay lasts until {timestamps.timestamp(evicts_from)}"
    return f"; less important gangs stay ({why}): {reasons.some(names, NAMED)}"


def _has_room(machine: decision_machine.Machine, gang: gangs.Gang) -> bool:
    if gang.name not in machine.held or gang.name in machine.short:
        return False
    holding = machine.held[gang.name]
    return holding.gang == gang and len(holding.placement.grants) == gang.size


def _fits_without(machine: decision_machine.Machine, gang: gangs.Gang, names: set[str]) -> bool:
    """Return whether a gang would have room in the place of some others, and in its own."""
    gone = (machine.held[name] for name in sorted(names | {gang.name}) if name in machine.held)
    room = machine.open_to(gang, [grant for each in gone for grant in each.placement.grants])
    return engine.fits(room, gang, machine.scoring, machine.tiers)
