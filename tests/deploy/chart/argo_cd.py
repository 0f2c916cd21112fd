"""A model of an Argo CD Application with pruning, by its user guide on Helm, sync options and compare options."""

import json
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml

from tests.deploy.chart.releases import helm
from tests.testbed import clusters
from tools import manifests

type Item = dict[str, Any]


@dataclass
class Application:
    """Argo CD passes the cluster's kinds to `helm template`. Without `passes_kinds`, the chart was rendered into Git."""

    home: clusters.Cluster
    passes_kinds: bool = True
    tracked: dict[tuple[str, str], Item] = field(default_factory=dict)

    def sync(self, chart: Path, *values: str) -> None:
        """Apply what the chart renders, without hooks, and prune the rest. The Application must then be in sync."""
        kinds = self.home.kubectl(
            "get", "crd", "-o", "jsonpath={.items[?(@.spec.group=='muster.dev')].spec.names.kind}"
        )
        served = [f"--api-versions=muster.dev/v1alpha1/{kind}" for kind in kinds.split() if self.passes_kinds]
        if self.passes_kinds and self.home.kubernetes.minor >= 36:
            served.append(f"--api-versions={manifests.GATE_POLICY_API}")
        version = f"--kube-version={self.home.kubernetes.version}"
        text = helm(self.home, "template", "muster", str(chart), "--no-hooks", version, *served, *values)
        self.home.kubectl("apply", "-f", "-", stdin=text)
        wanted = {_key(item): item for item in yaml.load_all(text, yaml.CSafeLoader) if item}
        extraneous = self._live([item for key, item in self.tracked.items() if key not in wanted])
        kept = [item for item in extraneous if _has(item, "sync-options", "Prune=false")]
        self._delete([item for item in extraneous if item not in kept])
        assert [_key(item) for item in kept if not _has(item, "compare-options", "IgnoreExtraneous")] == []
        self.tracked = wanted | {_key(item): item for item in kept}

    def delete(self) -> None:
        live, self.tracked = self._live(list(self.tracked.values())), {}
        self._delete([item for item in live if not _has(item, "sync-options", "Delete=false")])

    def _live(self, items: list[Item]) -> list[Item]:
        found = (
            json.loads(self.home.kubectl("get", "-o=json", "-f", "-", stdin=_list(items))) if items else {"items": []}
        )
        return found.get("items", [found])

    def _delete(self, items: list[Item]) -> None:
        if items:
            self.home.kubectl("delete", "-f", "-", stdin=_list(items))


def _list(items: list[Item]) -> str:
    return json.dumps({"apiVersion": "v1", "kind": "List", "items": items})


def _key(item: Item) -> tuple[str, str]:
    return item["kind"], item["metadata"]["name"]


def _has(item: Item, annotation: str, option: str) -> bool:
    return option in item["metadata"].get("annotations", {}).get(f"argocd.argoproj.io/{annotation}", "").split(",")
