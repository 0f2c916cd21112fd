"""Refines the machine's rejection of a gang, step by step, into the causes that really block it.

This runs outside `Machine.handle`, when a rejection is reported, so it does not slow the queue or the simulator.
"""

from collections.abc import Callable, Container, Iterable
from dataclasses import replace

from scheduler.core.gang import decision_machine, effects, events
from scheduler.core.gang.capacity import foreign_pods
from scheduler.core.gang.diagnosis import closest_domains, growth, probes, relaxations, shortfalls, user_constraints
from scheduler.core.gang.parts.reserved_capacity import Purpose
from scheduler.core.gang.passes import scheduling_pass
from scheduler.core.model import causes, gangs
from scheduler.core.model.causes import Cause, Source
from scheduler.core.model.reasons import SHORTAGES, Reason, Rejection

type Step[P: probes.PlacementProbe] = tuple[Container[Reason], Callable[[P, Rejection], Rejection]]
"""A set of reasons, and a function that refines a rejection whose current reason is in that set."""

ALL_REASONS = frozenset(Reason)

LEADER_DOMAIN_REASONS = frozenset({Reason.SEGMENT, Reason.SPREAD})
"""The reasons that the engine gives when a leader pod finds no domain for itself and its followers."""

CAUSE_BY_NON_POD_HOLDER = {
    foreign_pods.EXPECTED_DAEMON: causes.DAEMONS_EXPECTED,
    foreign_pods.DETACHING: causes.VOLUMES_DETACHING,
}
"""The cause that replaces `causes.PODS_TERMINATING` for each kind of holder that is not a real pod."""


def _name_daemons_or_volumes_as_cause(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Replace the cause "pods are terminating" if the gang really waits for DaemonSet pods or detaching volumes."""
    staying: set[str] = set()
    for kind, cause in CAUSE_BY_NON_POD_HOLDER.items() if causes.PODS_TERMINATING in refusal.causes else ():
        own = {holder for holder in probe.machine.foreign.terminating if holder.startswith(f"{kind}/")}
        staying |= own
        if own and probe.entry and not scheduling_pass.fits_after_pods_terminate(probe.machine, probe.entry, staying):
            return refusal.with_cause_replaced(causes.PODS_TERMINATING, cause)
    return refusal


def _add_reserved_nodes_cause(probe: probes.PlacementProbe, refusal: Rejection) -> Rejection:
    """Add to a waiting gang's rejection the nodes that are reserved to keep it from starving.

    The scheduling pass does so itself only in the ``quick`` queue mode.
    """
    own, others_first = (
        probe.machine.reservations.with_purpose(Purpose.STARVING).get(probe.gang.name),
        Cause("HigherPriorityFirst"),
    )
    if own is None or not own.nodes or others_first in refusal.causes:
        return refusal
    reserved = own.nodes_reserved_cause
    refusal = refusal if reserved in refusal.causes else refusal.with_causes_appended(reserved)
    return refusal.with_cause_replaced(reserved, reserved, others_first)


CAPACITY_STEPS: tuple[Step[probes.PlacementProbe], ...] = (
    (ALL_REASONS, _add_reserved_nodes_cause),
    (ALL_REASONS, user_constraints.blame_selectors_or_taints),
    ({Reason.SEARCH_LIMIT}, shortfalls.recount_shortage_including_followers),
    (ALL_REASONS, shortfalls.correct_unusable_closest_domain),
    ({Reason.GPUS, Reason.SHAPE, Reason.DOMAIN}, closest_domains.with_domain_that_frees_sooner),
    ({Reason.DOMAIN}, shortfalls.add_non_device_shortages_in_domain),
    ({Reason.GPUS}, shortfalls.recount_shortage_over_all_alternatives),
    ({Reason.SEARCH_LIMIT}, shortfalls.recount_shortage_on_usable_nodes),
    (SHORTAGES, relaxations.remove_irrelevant_spread_causes),
    (SHORTAGES, relaxations.blame_node_exclusions),
    ({Reason.CLOSED}, relaxations.blame_topology_spread),
    (SHORTAGES, relaxations.blame_taints_or_unschedulable_nodes),
    (SHORTAGES, shortfalls.add_other_lacking_resources),
    ({*SHORTAGES, Reason.QUOTA}, shortfalls.add_cause_if_future_pods_counted),
)

TOPOLOGY_STEPS: tuple[Step[probes.PlacementProbe], ...] = (
    (ALL_REASONS, _add_reserved_nodes_cause),
    (ALL_REASONS, shortfalls.correct_unusable_closest_domain),
    (ALL_REASONS, user_constraints.restate_as_too_few_leader_domains),
    ({Reason.SPREAD}, user_constraints.move_spread_level_into_cause),
)

GROWTH_STEPS: tuple[Step[growth.GrowthProbe], ...] = (
    (ALL_REASONS, growth.correct_unusable_closest_domain),
    ({Reason.QUOTA}, growth.add_oversized_pod_cause),
    (SHORTAGES, growth.recount_shortage_for_all_new_pods),
    (SHORTAGES, growth.replace_shortage_with_blocking_rule),
    ({Reason.TOO_LARGE}, growth.restate_too_large_as_shortage),
    (SHORTAGES, user_constraints.add_segment_size_cause),
    (LEADER_DOMAIN_REASONS, user_constraints.restate_as_too_few_leader_domains),
)

PERMANENT_REJECTION_STEPS: tuple[Step[probes.PlacementProbe], ...] = (
    (ALL_REASONS, user_constraints.blame_selectors_or_taints),
    (ALL_REASONS, user_constraints.omit_closest_domain_for_spread),
    (LEADER_DOMAIN_REASONS, user_constraints.restate_as_too_few_leader_domains),
)


def refine_waiting_reason(machine: decision_machine.MachineView, refusal: Rejection) -> Rejection:
    """Refine a waiting gang's rejection with the precise reason and causes that block it."""
    entry = machine.queue.find_deciding_entry(refusal.gang)
    steps = TOPOLOGY_STEPS if refusal.reason in LEADER_DOMAIN_REASONS else CAPACITY_STEPS
    if refusal.message_argument_of_cause(
        "Companions", "count"
    ):  # The steps look only at the pods with devices, which fit.
        return refusal
    if _is_local_disk_shortage(refusal):
        level = entry.gang.constraint.required if entry else ""
        refusal = replace(refusal, reason=Reason.RESOURCE, level=level)
        steps = ()
    if entry is None:
        return refusal
    return _apply_refinement_steps(
        probes.PlacementProbe(machine, entry.gang, entry),
        refusal,
        (
            (ALL_REASONS, _name_daemons_or_volumes_as_cause),
            *steps,
            (ALL_REASONS, user_constraints.omit_closest_domain_for_spread),
        ),
    )


def diagnose_why_gang_waits(machine: decision_machine.MachineView, gang_name: str) -> Rejection | None:
    """Return the diagnosed reason why the named gang is waiting now, or None if it is not waiting."""
    refusal = machine.wait_reason(gang_name)
    if refusal is None:
        return None
    if refusal.reason not in (Reason.QUOTA, Reason.QUEUED, Reason.SLOW) and not refusal.is_capacity_free_soon:
        # Otherwise this is only computed during a scheduling pass.
        entry = machine.queue.entry_tried_for(machine.queue.waiting[gang_name])
        refusal = scheduling_pass.add_terminating_pods_cause(machine, entry, refusal)
    return refine_waiting_reason(machine, refusal)


def refine_permanent_rejection(
    machine: decision_machine.MachineView, gang: gangs.Gang, refusal: Rejection
) -> Rejection:
    """Refine the reason why a gang can never start."""
    return _apply_refinement_steps(probes.PlacementProbe(machine, gang), refusal, PERMANENT_REJECTION_STEPS)


def refine_rejection_in_effect(
    machine: decision_machine.MachineView, effect: effects.Effect, event: events.Event | None = None
) -> effects.Effect:
    """Refine the reason in a decision that a gang waits or is rejected; return any other decision unchanged.

    `event` caused the effect. For a growing gang it identifies the running pods.
    """
    if not isinstance(effect, effects.Wait | effects.Reject):
        return effect
    gang, refusal = effect.gang, effect.rejection
    if refusal.is_about_unit and gang.name not in machine.queue.waiting:
        return effect  # The joint gang has started or was rejected, and one replica does not stand for it.
    if isinstance(effect, effects.Reject):
        refusal = refine_permanent_rejection(machine, gang, refusal)
    elif isinstance(event, events.GangChanged) and event.gang == gang and gang.name in machine.placed_gangs:
        refusal = _apply_refinement_steps(growth.GrowthProbe(machine, gang, stays=event.stays), refusal, GROWTH_STEPS)
        refusal = refine_waiting_reason(machine, refusal) if _is_local_disk_shortage(refusal) else refusal
    else:
        refusal = refine_waiting_reason(machine, refusal)
        # The gang started by preemption in the same decision, so its shortage can no longer be computed.
        if (
            gang.name in machine.placed_gangs
            and shortfalls.correct_unusable_closest_domain(probes.PlacementProbe(machine, gang), refusal) is not refusal
        ):
            refusal = replace(refusal, nearest="")
    return replace(effect, rejection=refusal)


def _is_local_disk_shortage(refusal: Rejection) -> bool:
    """Return whether a spread rejection really means a shortage of local disks, which are modelled as a spread."""
    return refusal.reason is Reason.SPREAD and refusal.has_cause_from_source(Source.LOCAL_DISKS)


def _apply_refinement_steps[P: probes.PlacementProbe](
    probe: P, refusal: Rejection, steps: Iterable[Step[P]]
) -> Rejection:
    """Pass a rejection through each of `steps` that applies to its current reason, and return the result.

    A rejection for GPUs that other tenants do not lend is returned unchanged.
    """
    if refusal.message_argument_of_cause("NotLentBy", "tenants"):  # The steps look at the nodes, where the gang fits.
        return refusal
    refined = refusal
    for among, step in steps:
        if refined.reason in among:
            refined = step(probe, refined)
    return refined.with_subject_of(refusal)
