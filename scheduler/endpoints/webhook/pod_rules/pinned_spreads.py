"""Keep topology spread constraints with `minDomains` satisfiable after a pod is pinned to its planned node.

The pin is a node affinity, so kube-scheduler sees only one eligible domain. With fewer than `minDomains`, it rejects
any domain that already has `maxSkew` pods. `nodeAffinityPolicy: Ignore` makes it count all domains, which is equivalent
for a pod with no node constraints of its own.
"""

from collections.abc import Iterator

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names


def to_ignore(spec: JsonObject) -> Iterator[int]:
    """Yield the indices of a new pod's topology spread constraints that need `nodeAffinityPolicy: Ignore`."""
    required = ((spec.get("affinity") or {}).get("nodeAffinity") or {}).get(
        "requiredDuringSchedulingIgnoredDuringExecution"
    )
    if (
        spec.get("nodeSelector")
        or required
        or any(gate["name"] != names.GATE for gate in spec.get("schedulingGates") or ())
    ):
        return  # the owner of another gate may still add node constraints
    for index, rule in enumerate(spec.get("topologySpreadConstraints") or ()):
        binds = (rule.get("whenUnsatisfiable") or "DoNotSchedule") == "DoNotSchedule"
        if binds and int(rule.get("minDomains") or 1) > 1 and rule.get("nodeAffinityPolicy") is None:
            yield index
