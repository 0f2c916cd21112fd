"""How many PodDisruptionBudgets the eviction of a whole gang would break now.

A pod that autoscalers let stay, or that YuniKorn evicts last, counts as if it had a budget of its own.
"""

from collections.abc import Container, Iterable, Mapping, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.objects import node_selection, pods
from scheduler.workloads import operators, well_known


def broken(budgets: Iterable[JsonObject], members: Iterable[pods.Pod]) -> int:
    """Return how many budgets of a namespace allow fewer disruptions than there are pods to go."""
    several = list(members)
    return sum(counted(budget, several) > allowed(budget) for budget in budgets) + any(map(asks_to_stay, several))


def forbidding(budgets: Mapping[tuple[str, str], JsonObject], members: Sequence[pods.Pod]) -> list[str]:
    """Return the names of the budgets, of all by namespace and name, that do not let the running ones of some pods go.

    The Eviction API asks no budget about a pod that is Pending.
    """
    running = [pod for pod in members if pod.node and not pod.deleting and pod.phase != "Pending"]
    own = ((name, budget) for (space, name), budget in budgets.items() if running and space == running[0].namespace)
    return sorted(name for name, budget in own if counted(budget, running) > allowed(budget))


def asks_to_stay(pod: pods.Pod) -> bool:
    """Return whether a pod asks autoscalers or another scheduler to let it stay, or is a sandbox that somebody uses."""
    if pod.gone:
        return False
    if pod.annotations.get(well_known.DO_NOT_DISRUPT, "false") != "false":
        return True
    if any(each.prefers_to_stay(pod) for each in operators.registry().schedulers):
        return True
    safe = pod.annotations.get(well_known.SAFE_TO_EVICT, "")
    sandbox = pod.owner.kind == well_known.SANDBOX and pod.owner.api_version.startswith(f"{well_known.SANDBOX_GROUP}/")
    return safe == "false" or (sandbox and not safe and well_known.SANDBOX_POOL not in pod.labels)


def counted(budget: JsonObject, members: Iterable[pods.Pod]) -> int:
    """Return how many of some pods use up a budget when they are evicted."""
    return sum(_is_protected(pod, budget) for pod in _covered(budget, members) if not pod.gone)


def corrected(budget: JsonObject, present: Iterable[pods.Pod], evicted: Container[str]) -> JsonObject:
    """Return a budget as its controller will write it, once that has seen which pods have to leave.

    Parameters
    ----------
    present : iterable of Pod
        All pods of the namespace.
    evicted : container of str
        UIDs of those that are evicted now.
    """
    status = budget.get("status") or {}
    most, covered = int(status.get("disruptionsAllowed") or 0), _covered(budget, present)
    stay = [pod for pod in covered if pod.ready and not (pod.gone or pod.deleting or pod.uid in evicted)]
    if (desired := status.get("desiredHealthy")) is None:
        left = most - sum(pod.uid in evicted for pod in covered)
    else:
        left = len(stay) - int(desired)
    return budget if left >= most else {**budget, "status": {**status, "disruptionsAllowed": max(0, left)}}


def _covered(budget: JsonObject, members: Iterable[pods.Pod]) -> list[pods.Pod]:
    """Return the pods that a budget is about, less those whose eviction the API server has taken from it already."""
    selector = (budget.get("spec") or {}).get("selector")
    if selector is None:
        return []  # one without a selector is about no pod, an empty selector about all
    wanted = tuple(node_selection.label_requirements(selector))
    granted = (budget.get("status") or {}).get("disruptedPods") or ()
    selected = (pod for pod in members if all(entry.holds(pod.labels.get(entry.key)) for entry in wanted))
    return [pod for pod in selected if pod.name not in granted]


def _is_protected(pod: pods.Pod, budget: JsonObject) -> bool:
    """Return whether the eviction of a pod uses up a budget; one that is not ready may always go if the budget says so."""
    status = budget.get("status") or {}
    healthy, desired = int(status.get("currentHealthy") or 0), int(status.get("desiredHealthy") or 0)
    always = (budget.get("spec") or {}).get("unhealthyPodEvictionPolicy") == "AlwaysAllow"
    return pod.ready or not (always or 0 < desired <= healthy)


def allowed(budget: JsonObject) -> int:
    """Return the disruptions that are left; none before the controller has looked at the budget as it is now."""
    status = budget.get("status") or {}
    seen = int(status.get("observedGeneration") or 0) >= int(budget["metadata"].get("generation") or 0)
    return int(status.get("disruptionsAllowed") or 0) if seen else 0
