"""Computes the patch that gives a pool's pod its tenant, its priority class and a decision ID.

A pod is of a pool if the selector of the InferencePool means it, or if it says so by the annotation ``muster.dev/pool``. Helm
makes Deployments before InferencePools, so the first pods need the annotation. Its value may have the namespace, as names in
the policy do. Of several pools the first of the policy counts.
What the pod says of its own tenant or class does not count.
"""

from collections.abc import Mapping, Sequence

from muster_gateway.admission.pods import Pod
from muster_gateway.admission.reviews import Operation
from muster_gateway.policies.policy_documents import Pool
from scheduler.core.model import names

type Selectors = Mapping[str, Mapping[str, str]]
"""The labels that each InferencePool selects, by its namespace and name."""


def pool_of(pod: Pod, namespace: str, pools: Sequence[Pool], selectors: Selectors) -> Pool | None:
    """Return the pool of a pod, None where it has none."""
    labels, annotations = pod.metadata.labels or {}, pod.metadata.annotations or {}
    for pool in pools:
        space, _, name = pool.name.partition("/")
        if space != namespace:
            continue
        wanted = selectors.get(pool.name)
        # An empty selector means no pod, as the API has it.
        if annotations.get(names.POOL) in (name, pool.name) or (wanted and wanted.items() <= labels.items()):
            return pool
    return None


def patch(pod: Pod, pool: Pool, decision: str) -> list[Operation]:
    """Return what makes the pod one of the pool; nothing where all is right already."""
    name = pool.name.partition("/")[2]
    annotations = {names.POOL: name, names.DECISION: (pod.metadata.annotations or {}).get(names.DECISION) or decision}
    return [
        *_entries("/metadata/labels", pod.metadata.labels, {names.TENANT: pool.tenant} if pool.tenant else {}),
        *_entries("/metadata/annotations", pod.metadata.annotations, annotations),
        *_priority(pod, pool.priority_class),
    ]


def _entries(path: str, present: Mapping[str, str] | None, wanted: Mapping[str, str]) -> list[Operation]:
    missing = {key: value for key, value in wanted.items() if (present or {}).get(key) != value}
    if missing and not present:
        return [{"op": "add", "path": path, "value": missing}]
    return [
        {"op": "add", "path": f"{path}/{key.replace('~', '~0').replace('/', '~1')}", "value": value}
        for key, value in missing.items()
    ]


def _priority(pod: Pod, priority_class: str) -> list[Operation]:
    """Return how the pod gets a priority class.

    The API server has worked out priority and preemption policy from the former class before it asks webhooks. It does so again
    afterwards, and refuses values that contradict the class: they have to go.
    """
    spec = pod.spec
    if not priority_class or spec.priority_class_name == priority_class:
        return []
    operations: list[Operation] = [{"op": "add", "path": "/spec/priorityClassName", "value": priority_class}]
    if spec.priority is not None:
        operations.append({"op": "remove", "path": "/spec/priority"})
    if spec.preemption_policy is not None:
        operations.append({"op": "remove", "path": "/spec/preemptionPolicy"})
    return operations
