"""Why a gang waits beside less important ones although Muster evicts for others."""

import numpy as np

from scheduler.gang import decision_machine
from scheduler.kube.gangs import observed_gangs
from scheduler.kube.reports import true_reasons
from scheduler.model import reasons
from scheduler.snapshot import admissions

NAMED = 3
"""Gangs that are named."""


def text(machine: decision_machine.Machine, workload: observed_gangs.ObservedGang, refusal: reasons.Rejection) -> str:
    """Name the less important gangs on the nodes of a gang that may not leave for it; "" for none."""
    gang, lacks_room = workload.gang, refusal.reason in true_reasons.SHORTAGES | {reasons.Reason.DOMAIN}
    if gang is None or not (machine.config.preempt and lacks_room):
        return ""
    never = not all(member.pod.preempts for member in workload.members)
    weaker = (each for each in machine.held if each.importance < gang.priority and not each.ending)
    staying = [each for each in weaker if (never or not each.gang.preemptible) and each.gang.name != gang.name]
    if not staying:
        return ""
    masks = (admissions.admitted(machine.scoring.topology, role.request.nodes) for role in gang.roles)
    usable = np.logical_or.reduce([mask.both for mask in masks]) & machine.snapshot.up
    names = sorted(each.gang.name for each in staying if any(usable[grant.node] for grant in each.placement.grants))
    some = ", ".join(names[:NAMED]) + " and others" * (len(names) > NAMED)
    why = "it has preemptionPolicy: Never" if never else "they are not preemptible"
    return f"; less important gangs stay ({why}): {some}" if names else ""
