"""Refines the machine's rejection of a gang, step by step, into the causes that really block it.

This runs outside `Machine.handle`, when a rejection is reported, so it does not slow the queue or the simulator.
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import replace

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.gang.diagnosis import closest_domains, growth, probes, relaxations, shortfalls, written_rules
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.passes import scheduling_pass
from scheduler.core.model import causes, gangs
from scheduler.core.model.causes import Cause, Source
from scheduler.core.model.reasons import SHORTAGES, Reason, Rejection

type Step[P: probes.Probe] = tuple[Container[Reason], Callable[[P, Rejection], Rejection]]
"""A set of reasons, and a function that refines a rejection whose current reason is in that set."""

ANY = frozenset(Reason)

BY_LEADERS = frozenset({Reason.SEGMENT, Reason.SPREAD})
"""The reasons that the engine gives when a leader pod finds no domain for itself and its followers."""

NO_PODS = {foreign_pods.COMING: causes.DAEMONS_EXPECTED, foreign_pods.DETACHING: causes.VOLUMES_DETACHING}
"""The cause that replaces `causes.PODS_TERMINATING` for each kind of holder that is not a real pod."""


def _of_holders(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Replace the cause "pods are terminating" if the gang really waits for DaemonSet pods or detaching volumes."""
    staying: set[str] = set()
    for kind, cause in NO_PODS.items() if causes.PODS_TERMINATING in refusal.causes else ():
        own = {holder for holder in probe.machine.foreign.ending if holder.startswith(f"{kind}/")}
        staying |= own
        if own and probe.entry and not scheduling_pass.starts_soon(probe.machine, probe.entry, staying):
            return refusal.replacing(causes.PODS_TERMINATING, cause)
    return refusal


def _with_own_nodes(probe: probes.Probe, refusal: Rejection) -> Rejection:
    """Add to a waiting gang's rejection the nodes that are reserved to keep it from starving.

    The scheduling pass does so itself only in the ``quick`` queue mode.
    """
    own, others_first = probe.machine.reservations.of(Purpose.STARVING).get(refusal.gang), Cause("HigherPriorityFirst")
    if own is None or not own.nodes or others_first in refusal.causes:
        return refusal
    reserved = own.cause
    refusal = refusal if reserved in refusal.causes else refusal.followed_by(reserved)
    return refusal.replacing(reserved, reserved, others_first)


OF_CAPACITY: tuple[Step[probes.Probe], ...] = (
    (ANY, _with_own_nodes),
    (ANY, written_rules.of_selectors),
    ({Reason.SEARCH_LIMIT}, shortfalls.with_later_stages),
    (ANY, shortfalls.in_usable_domain),
    ({Reason.GPUS, Reason.SHAPE, Reason.DOMAIN}, closest_domains.with_prospect),
    ({Reason.DOMAIN}, shortfalls.beside_devices),
    ({Reason.GPUS}, shortfalls.with_any_alternative),
    ({Reason.SEARCH_LIMIT}, shortfalls.on_usable_nodes),
    (SHORTAGES, relaxations.without_idle_rules),
    (SHORTAGES, relaxations.by_node_rules),
    ({Reason.CLOSED}, relaxations.by_spread),
    (SHORTAGES, relaxations.by_unschedulable_nodes),
    (SHORTAGES, shortfalls.with_other_resources),
    ({*SHORTAGES, Reason.QUOTA}, shortfalls.naming_later_stages),
)

OF_TOPOLOGY: tuple[Step[probes.Probe], ...] = (
    (ANY, _with_own_nodes),
    (ANY, shortfalls.in_usable_domain),
    (ANY, written_rules.of_leaders),
    ({Reason.SPREAD}, written_rules.of_spread_level),
)

OF_GROWTH: tuple[Step[growth.GrowthProbe], ...] = (
    (ANY, growth.in_usable_domain),
    ({Reason.QUOTA}, growth.beside_quota),
    (SHORTAGES, growth.of_all_new_pods),
    (SHORTAGES, growth.by_rules),
    ({Reason.TOO_LARGE}, growth.of_too_many),
    (SHORTAGES, written_rules.of_segment),
    (BY_LEADERS, written_rules.of_leaders),
)

OF_REJECTION: tuple[Step[probes.Probe], ...] = (
    (ANY, written_rules.of_selectors),
    (ANY, written_rules.of_skew),
    (BY_LEADERS, written_rules.of_leaders),
)


def diagnose(machine: decision_machine.MachineView, refusal: Rejection) -> Rejection:
    """Refine a waiting gang's rejection with the precise reason and causes that block it."""
    entry = machine.queue.waiting.get(refusal.gang)
    steps = OF_TOPOLOGY if refusal.reason in BY_LEADERS else OF_CAPACITY
    if refusal.fact("Companions", "count"):  # The steps look only at the pods with devices, which fit.
        return refusal
    if _lacks_disks(refusal):
        level = entry.gang.constraint.required if entry else ""
        refusal = replace(refusal, reason=Reason.RESOURCE, level=level)
        steps = ()
    if entry is None:
        return refusal
    probe = probes.Probe(machine, entry.gang, entry)
    return _run(probe, refusal, ((ANY, _of_holders), *steps, (ANY, written_rules.of_skew)))


def why(machine: decision_machine.MachineView, name: str) -> Rejection | None:
    """Return the diagnosed reason why the named gang is waiting now, or None if it is not waiting."""
    refusal = machine.why(name)
    if refusal is None:
        return None
    if refusal.reason not in (Reason.QUOTA, Reason.QUEUED, Reason.SLOW) and not refusal.ends_soon:
        # Otherwise this is only computed during a scheduling pass.
        refusal = scheduling_pass.with_ending_pods(machine, machine.queue.waiting[name], refusal)
    return diagnose(machine, refusal)


def of_rejection(machine: decision_machine.MachineView, gang: gangs.Gang, refusal: Rejection) -> Rejection:
    """Refine the reason why a gang can never start."""
    return _run(probes.Probe(machine, gang), refusal, OF_REJECTION)


def of_effect(
    machine: decision_machine.MachineView, effect: effects.Effect, event: events.Event | None = None
) -> effects.Effect:
    """Refine the reason in a decision that a gang waits or is rejected; return any other decision unchanged.

    `event` caused the effect. For a growing gang it identifies the running pods.
    """
    if not isinstance(effect, effects.Wait | effects.Reject):
        return effect
    gang, refusal = effect.gang, effect.rejection
    if isinstance(effect, effects.Reject):
        refusal = of_rejection(machine, gang, refusal)
    elif isinstance(event, events.GangChanged) and event.gang == gang and gang.name in machine.held:
        refusal = _run(growth.GrowthProbe(machine, gang, stays=event.stays), refusal, OF_GROWTH)
        refusal = diagnose(machine, refusal) if _lacks_disks(refusal) else refusal
    else:
        refusal = diagnose(machine, refusal)
        # The gang started by preemption in the same decision, so its shortage can no longer be computed.
        if (
            gang.name in machine.held
            and shortfalls.in_usable_domain(probes.Probe(machine, gang), refusal) is not refusal
        ):
            refusal = replace(refusal, nearest="")
    return replace(effect, rejection=refusal)


def _lacks_disks(refusal: Rejection) -> bool:
    """Return whether a spread rejection really means a shortage of local disks, which are modelled as a spread."""
    return refusal.reason is Reason.SPREAD and refusal.comes_from(Source.LOCAL_DISKS)


def _run[P: probes.Probe](probe: P, refusal: Rejection, steps: Iterable[Step[P]]) -> Rejection:
    if refusal.fact("NotLentBy", "tenants"):  # The steps look at the nodes, where the gang fits.
        return refusal
    for among, step in steps:
        if refusal.reason in among:
            refusal = step(probe, refusal)
    return refusal
