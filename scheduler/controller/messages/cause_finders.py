"""The registry of finders: functions that explain a gang's wait with causes the decision machine cannot see.

To add a cause, write a module with a finder and its wording (see `quota_advice`), and list the finder here. If the cause
can decide a wait, also rank it in `deciding_causes`.
"""

from collections.abc import Iterable

from scheduler.controller.messages import (
    activity_messages,
    charge_messages,
    claim_constraints,
    companion_advice,
    cpu_holders,
    device_holders,
    empty_domains,
    eviction_advice,
    gpu_modes,
    longer_job_advice,
    operator_advice,
    plugin_messages,
    pod_rule_advice,
    pod_shapes,
    queue_policy_advice,
    quota_advice,
    reservation_advice,
    retry_advice,
    service_messages,
    share_advice,
    silent_nodes,
    small_domains,
    sweep_advice,
    unavailable_nodes,
    unplanned_holders,
    unschedulable_nodes,
    waits,
)
from scheduler.core.model.causes import Cause

CONSTRAINT_FINDERS: tuple[waits.Finder, ...] = (
    pod_rule_advice.rules,
    companion_advice.started_ahead,
    share_advice.shared_claim,
    operator_advice.group_minimum,
    plugin_messages.unserved,
    silent_nodes.without_devices,
    claim_constraints.without_attribute,
    operator_advice.assignment,
    small_domains.too_small,
    pod_shapes.small_device_groups,
    pod_shapes.incomplete_nodes,
    gpu_modes.in_mig_mode,
    charge_messages.of_gang,
)
"""Finders for constraints that narrow a gang's nodes or enlarge its request, for waiting and rejected gangs."""


def _find_constraint_causes(wait: waits.Wait) -> tuple[Cause, ...]:
    """Return the causes in a gang's own constraints and tenant label.

    An unknown tenant takes the place of the constraints.
    """
    unknown = tuple(quota_advice.explain_unknown_tenant(wait))  # without any quota nothing else helps
    return *(unknown or run_cause_finders(wait, CONSTRAINT_FINDERS)), *quota_advice.explain_ignored_tenant_label(wait)


WAITING_GANG_FINDERS: tuple[waits.Finder, ...] = (
    device_holders.few_suitable,
    device_holders.unused_claims,
    device_holders.reserved,
    device_holders.reserved_slices,
    service_messages.blocked_rollout,
    operator_advice.older_replicas,
    operator_advice.idle_drivers,
    device_holders.never_enough,
    device_holders.published_twice,
    device_holders.own_pods,
    cpu_holders.beside_free_gpus,
    pod_shapes.too_few_nics,
    unplanned_holders.not_preempted,
    unplanned_holders.hold_quota,
    charge_messages.of_tenant,
    share_advice.rounded_up,
    gpu_modes.shared_otherwise,
    empty_domains.counted,
    reservation_advice.not_reserved,
    unavailable_nodes.reserved,
    sweep_advice.behind_later_job,
    unavailable_nodes.booked,
    quota_advice.explain_exceeded_fair_share,
    activity_messages.paused,
    plugin_messages.bypassed,
    eviction_advice.not_preempted,
    longer_job_advice.undisturbed_time,
    queue_policy_advice.forbidden,
    eviction_advice.protected,
    retry_advice.not_moved,
    unschedulable_nodes.of_waiting,
    unavailable_nodes.stuck_pods,
    _find_constraint_causes,
)

REJECTED_GANG_FINDERS: tuple[waits.Finder, ...] = (
    unschedulable_nodes.of_rejected,
    _find_constraint_causes,
    empty_domains.of_rejection,
)


def run_cause_finders(wait: waits.Wait, finders: Iterable[waits.Finder]) -> tuple[Cause, ...]:
    """Run the diagnostic functions `finders`, and return, in order, all causes that they find for a gang being pending."""
    return tuple(cause for finder in finders for cause in finder(wait))
