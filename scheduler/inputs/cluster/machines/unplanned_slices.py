"""Tracks the ResourceSlice devices that kube-scheduler, rather than Muster, allocates."""

from collections import Counter
from collections.abc import Container, Iterator
from dataclasses import dataclass, field, replace

from scheduler.core.model import claims
from scheduler.core.model.resource_slices import fields
from scheduler.inputs.cluster.machines import gpu_sources, node_facts
from scheduler.inputs.objects import resource_slices, taint_rules, vendor_slices

type _Part = tuple[resource_slices.ResourceSlice, resource_slices.ResourceSlice]
"""A published slice, paired with a copy that omits the devices that Muster allocates."""


@dataclass(slots=True, eq=False)
class UnplannedSlices:
    """A per-node cache of the ResourceSlices whose devices Muster does not allocate. `outdate` invalidates a node."""

    facts: node_facts.NodeFacts
    _outdated: set[str] = field(default_factory=set)
    _left: dict[str, list[_Part]] = field(default_factory=dict)

    def outdate(self, node: str) -> None:
        """Invalidate a node's entry, because its slices or its GPU source may have changed."""
        self._outdated.add(node)

    def current(self) -> Iterator[resource_slices.ResourceSlice]:
        """Yield the slices that kube-scheduler allocates from, in node order, with DeviceTaintRules applied.

        Incomplete pools are skipped.
        """
        for node in self._outdated:
            self._left.pop(node, None)
            if left := self._read(node):
                self._left[node] = left
        self._outdated.clear()
        if not self._left:
            return
        every = (part for parts in self.facts.slices.values() for part in parts.values())
        published = Counter((part.driver, part.pool, part.generation) for part in every)
        for part, left_over in (each for node in sorted(self._left) for each in self._left[node]):
            if published[part.driver, part.pool, part.generation] >= part.count:
                yield _with_rules(left_over, list(self._rules(part)))

    def _rules(self, part: resource_slices.ResourceSlice) -> Iterator[taint_rules.Rule]:
        every = self.facts.rules.values()
        return (rule for rule in every if rule.driver in ("", part.driver) and rule.pool in ("", part.pool))

    def _read(self, node: str) -> list[_Part]:
        """Return the node's newest-generation slices that contain devices which Muster does not allocate."""
        pools: dict[tuple[str, str], list[resource_slices.ResourceSlice]] = {}
        for part in self.facts.slices_of(node):
            if part.driver != claims.DRIVER or part.driver not in self.facts.drivers:
                pools.setdefault((part.driver, part.pool), []).append(part)
        newest = {pool: max(part.generation for part in parts) for pool, parts in pools.items()}
        current = (part for pool, parts in pools.items() for part in parts if part.generation == newest[pool])
        features = self.facts.nodes[node].features if node in self.facts.nodes else (resource_slices.CAN_SKIP,)
        return [(part, left) for part in current if _is_usable(part, features) and (left := self._unplanned(part))]

    def _unplanned(self, part: resource_slices.ResourceSlice) -> resource_slices.ResourceSlice | None:
        """Return the slice without the devices that Muster allocates, or None if no device remains."""
        if part.driver not in self.facts.drivers:
            return part
        if gpu_sources.has_dedicated_slice_reader(part.driver):
            return resource_slices.passthrough(part)
        return (
            vendor_slices.rest(part)
            if part.driver in gpu_sources.choose_gpu_source(self.facts, part.node).pools
            else part
        )


def _is_usable(part: resource_slices.ResourceSlice, features: Container[str]) -> bool:
    """Return whether a kubelet with these `features` can prepare the devices of a slice."""
    try:
        resource_slices.check_skipped([part], features)
    except fields.SliceError:
        return False
    return True


def _with_rules(part: resource_slices.ResourceSlice, rules: list[taint_rules.Rule]) -> resource_slices.ResourceSlice:
    """Return the slice with the taints of all matching DeviceTaintRules added to its devices."""
    if not rules:
        return part
    devices = [entry["name"] for entry in part.content.entries()]
    added = ((name, rule.taint) for rule in rules for name in devices if rule.selects(part.driver, part.pool, name))
    return replace(part, taints=(*part.taints, *((name, taint) for name, taint in added if taint)))
