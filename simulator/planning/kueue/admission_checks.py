"""Models admission checks. A workload with quota starts once they pass, and an inactive one stops its ClusterQueue."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

type Item = Mapping[str, Any]

MULTIKUEUE = "kueue.x-k8s.io/multikueue"
PROVISIONING = "kueue.x-k8s.io/provisioning-request"


@dataclass(slots=True, eq=False)
class Checks:
    """The cluster's AdmissionChecks. If the input has none, those that queues name are assumed to be active."""

    items: Sequence[Item]

    def named(self, spec: Item) -> dict[str, tuple[str, ...]]:
        """Return the checks of a ClusterQueue, each with the flavors for which it is; () for all of them."""
        rules = (spec.get("admissionChecksStrategy") or {}).get("admissionChecks") or ()
        own = {str(rule["name"]): tuple(map(str, rule.get("onFlavors") or ())) for rule in rules}
        return own | {str(name): () for name in spec.get("admissionChecks") or ()}  # v1beta1

    def why_closed(self, spec: Item) -> Iterator[str]:
        """Yield why the checks of a ClusterQueue close it, in Kueue's words."""
        if not self.items:
            return
        own, known = self.named(spec), {str(item["metadata"]["name"]): item for item in self.items}
        yield from _sentence("references missing AdmissionCheck(s): {}", own.keys() - known.keys())
        yield from _sentence(
            "references inactive AdmissionCheck(s): {}", {n for n in own if n in known and not _is_active(known[n])}
        )
        multikueue = self._of(own, MULTIKUEUE)
        flavors = {str(flavor["name"]) for group in spec.get("resourceGroups") or () for flavor in group["flavors"]}
        if len(multikueue) > 1:
            yield from _sentence(
                "Cannot use multiple MultiKueue AdmissionChecks on the same ClusterQueue, found: {}", multikueue
            )
        yield from _sentence(
            "Cannot specify MultiKueue AdmissionCheck per flavor, found: {}",
            {name for name in multikueue if own[name] and set(own[name]) != flavors},
        )
        provisioning = self._of(own, PROVISIONING)
        if multikueue and provisioning:
            yield from _sentence(
                "Cannot use both MultiKueue and ProvisioningRequest AdmissionChecks together, found: {}",
                multikueue | provisioning,
            )

    def has_late_nodes(self, spec: Item) -> bool:
        """Return whether nodes are chosen after the quota is reserved: in another cluster, or once they are there."""
        own = self.named(spec)
        return bool(self._of(own, MULTIKUEUE) | self._of(own, PROVISIONING))

    def notes(self, queues: Sequence[tuple[str, Item]]) -> Iterator[str]:
        """Yield what is not shown: that workloads with quota wait for the checks."""
        for name, spec in queues:
            if own := self.named(spec):
                which = f"admission check{'s' * (len(own) > 1)} {', '.join(own)}"
                yield f"{name}: workloads get quota as shown and start when the {which} agree{'s' * (len(own) == 1)}"

    def _of(self, names: Mapping[str, tuple[str, ...]], controller: str) -> set[str]:
        """Return the checks of a controller."""
        own = {str(each["metadata"]["name"]) for each in self.items if each["spec"].get("controllerName") == controller}
        return own & names.keys()


def _sentence(words: str, names: set[str]) -> Iterator[str]:
    if names:
        yield words.format(",".join(sorted(names)))


def _is_active(check: Item) -> bool:
    conditions = (check.get("status") or {}).get("conditions") or ()
    return all(each.get("status") == "True" for each in conditions if each.get("type") == "Active")
