"""Topology spreads that kube-scheduler has to understand although the pod is pinned to the node of its plan.

A plan pins a pod by node affinity. kube-scheduler then finds one domain for it. A rule with `minDomains` wants more, and
without them refuses every domain that has `maxSkew` pods already. A rule that ignores node affinity compares all domains, which
is the same for a pod that names no nodes itself.
"""

from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.model import names


def to_ignore(spec: JsonObject) -> Iterator[int]:
    """Yield the places of the rules that have to ignore node affinity, in a pod as it is created."""
    required = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(
        "requiredDuringSchedulingIgnoredDuringExecution"
    )
    if (
        spec.get("nodeSelector")
        or required
        or any(gate["name"] != names.GATE for gate in spec.get("schedulingGates") or ())
    ):
        return  # whoever has put the other gate may still name nodes
    for index, rule in enumerate(spec.get("topologySpreadConstraints") or ()):
        binds = (rule.get("whenUnsatisfiable") or "DoNotSchedule") == "DoNotSchedule"
        if binds and int(rule.get("minDomains") or 1) > 1 and rule.get("nodeAffinityPolicy") is None:
            yield index
