"""Evaluates which PodDisruptionBudgets the eviction of a whole gang would violate.

A pod that opts out of eviction by autoscalers, or that YuniKorn evicts last, counts as having a budget of its own.
"""

from collections.abc import Container, Iterable, Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.inputs.objects import node_selection, pods
from scheduler.inputs.workloads import karpenter_protection, operators, well_known


def broken(budgets: Iterable[JsonObject], members: Iterable[pods.Pod]) -> int:
    """Count the budgets that evicting all `members` would violate, plus one if any member opts out of eviction.

    The Eviction API refuses a pod that several budgets select, whatever they allow, so that counts as a violation.
    """
    several, every = list(members), list(budgets)
    selected = [pod.name for budget in every for pod in _covered(budget, several) if not pod.is_finished_or_abandoned]
    violated = sum(counted(budget, several) > allowed(budget) for budget in every)
    return max(violated, len(set(selected)) < len(selected)) + any(map(asks_to_stay, several))


def forbidding(budgets: Mapping[tuple[str, str], JsonObject], members: Sequence[pods.Pod]) -> list[str]:
    """Return the names of the budgets that forbid evicting the running pods among `members`.

    Pending pods are ignored, as in the Eviction API.
    """
    running = [pod for pod in members if pod.node and not pod.deleting and pod.phase != "Pending"]
    own = ((name, budget) for (space, name), budget in budgets.items() if running and space == running[0].namespace)
    return sorted(name for name, budget in own if counted(budget, running) > allowed(budget))


def select_any(budgets: Mapping[tuple[str, str], JsonObject], members: Sequence[pods.Pod]) -> bool:
    """Return whether a budget selects one of the pods of a gang, or one of them opts out of eviction."""
    own = (budget for (space, _), budget in budgets.items() if members and space == members[0].namespace)
    return any(_covered(budget, members) for budget in own) or any(map(asks_to_stay, members))


def select(budgets: Mapping[tuple[str, str], JsonObject], pod: pods.Pod) -> bool:
    return any(_covered(budget, (pod,)) for (space, _), budget in budgets.items() if space == pod.namespace)


def asks_to_stay(pod: pods.Pod) -> bool:
    """Return whether a pod opts out of eviction by autoscalers or another scheduler, or is a sandbox in use."""
    if pod.is_finished_or_abandoned:
        return False
    if karpenter_protection.is_refused_by_user(pod.annotations):
        return True
    if any(each.is_last_resort_victim(pod) for each in operators.registry().schedulers):
        return True
    safe = pod.annotations.get(well_known.SAFE_TO_EVICT, "")
    sandbox = pod.owner.kind == well_known.SANDBOX and pod.owner.api_version.startswith(f"{well_known.SANDBOX_GROUP}/")
    return safe == "false" or (sandbox and not safe and well_known.SANDBOX_POOL not in pod.labels)


def counted(budget: JsonObject, members: Iterable[pods.Pod]) -> int:
    """Count the `members` whose eviction would use one of the budget's allowed disruptions."""
    return sum(_is_protected(pod, budget) for pod in _covered(budget, members) if not pod.is_finished_or_abandoned)


def corrected(budget: JsonObject, present: Iterable[pods.Pod], evicted: Container[str]) -> JsonObject:
    """Return the budget with `disruptionsAllowed` lowered for evictions that its controller has not seen yet.

    `present` has all pods of the namespace, and `evicted` the UIDs of the pods that are being evicted.
    """
    status = budget.get("status") or {}
    most, covered = int(status.get("disruptionsAllowed") or 0), _covered(budget, present)
    stay = [
        pod for pod in covered if pod.ready and not (pod.is_finished_or_abandoned or pod.deleting or pod.uid in evicted)
    ]
    if (desired := status.get("desiredHealthy")) is None:
        left = most - sum(pod.uid in evicted for pod in covered)
    else:
        left = len(stay) - int(desired)
    return budget if left >= most else {**budget, "status": {**status, "disruptionsAllowed": max(0, left)}}


def _covered(budget: JsonObject, members: Iterable[pods.Pod]) -> list[pods.Pod]:
    """Return the `members` that the budget selects, except those already listed in its `status.disruptedPods`."""
    selector = (budget.get("spec") or {}).get("selector")
    if selector is None:
        return []  # a missing selector matches no pod, and an empty selector matches all
    wanted = tuple(node_selection.label_requirements(selector))
    granted = (budget.get("status") or {}).get("disruptedPods") or ()
    selected = (pod for pod in members if all(entry.matches_value(pod.labels.get(entry.key)) for entry in wanted))
    return [pod for pod in selected if pod.name not in granted]


def _is_protected(pod: pods.Pod, budget: JsonObject) -> bool:
    """Return whether evicting the pod counts against the budget. `unhealthyPodEvictionPolicy` can exempt unready pods."""
    status = budget.get("status") or {}
    healthy, desired = int(status.get("currentHealthy") or 0), int(status.get("desiredHealthy") or 0)
    always = (budget.get("spec") or {}).get("unhealthyPodEvictionPolicy") == "AlwaysAllow"
    return pod.ready or not (always or 0 < desired <= healthy)


def allowed(budget: JsonObject) -> int:
    """Return the budget's `disruptionsAllowed`, or 0 if its controller has not observed the current generation."""
    status = budget.get("status") or {}
    seen = int(status.get("observedGeneration") or 0) >= int(budget["metadata"].get("generation") or 0)
    return int(status.get("disruptionsAllowed") or 0) if seen else 0
