"""Applies the preemption policy of a Kueue ClusterQueue between two gangs that Kueue has admitted."""

from scheduler.core.model import gangs


def allows_preemption(preemptor: gangs.Gang, victim: gangs.Gang) -> bool:
    """Return whether the preemptor's ClusterQueue permits the preemption. A policy only restricts Muster's own rules.

    It says nothing about a gang outside Kueue, or about a victim whose Workload has no quota. Kueue orders the Workloads
    of one priority itself, so ``LowerOrNewerEqualPriority`` counts as ``LowerPriority``.
    """
    own, other = preemptor.admitted_by, victim.admitted_by
    if own is None or other is None or not other.queue:
        return True
    priority = victim.priority_for_nominal_quota  # Lowering a gang gives nobody a right to preempt it.
    policy, is_lower = own.policy, priority < preemptor.priority
    if own.queue == other.queue:
        return is_lower and policy.within_queue in ("LowerPriority", "LowerOrNewerEqualPriority")
    if not (own.cohort and own.cohort == other.cohort and other.borrows):
        return False
    if not (policy.reclaim == "Any" or (policy.reclaim == "LowerPriority" and is_lower)):
        return False
    if not own.borrows:
        return True
    within_threshold = policy.max_priority is None or priority <= policy.max_priority
    return policy.borrow == "LowerPriority" and is_lower and within_threshold
