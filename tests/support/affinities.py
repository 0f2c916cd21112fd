"""Pods with affinity, anti-affinity and topology spread constraints."""

from typing import Any

from scheduler.core.model import levels
from tests.support import live

PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
APART = {"labelSelector": {"matchLabels": {"gang": "web"}}, "topologyKey": levels.HOSTNAME}
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"


def labelled(app: str, claim: str = "one") -> dict[str, Any]:
    pod = live.pod(app, claim=claim)
    pod["metadata"]["labels"] = {"app": app}
    return pod


def apart(pod: dict[str, Any], key: str, app: str, **more: Any) -> dict[str, Any]:
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}, **more}
    pod["spec"]["affinity"] = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod


async def running(home: live.Cluster, name: str, node: str) -> None:
    pod = live.pod(name, gated=False)
    del pod["spec"]["resourceClaims"]
    pod["metadata"]["labels"], pod["spec"]["nodeName"] = {"app": "web"}, node
    await home.create(pod)


def spread(pod: dict[str, Any], key: str, app: str = "web", **fields: Any) -> dict[str, Any]:
    pod["metadata"]["labels"] = {"app": app}
    rule = {"maxSkew": 1, "topologyKey": key, "whenUnsatisfiable": "DoNotSchedule", **fields}
    rules = pod["spec"].setdefault("topologySpreadConstraints", [])
    rules.append({**rule, "labelSelector": {"matchLabels": {"app": app}}})
    return pod


def beside_itself(pod: dict[str, Any], key: str) -> dict[str, Any]:
    """Have a pod run beside pods with its own label: the first of them needs a node with a domain."""
    pod["metadata"]["labels"] = {"app": "web"}
    term = {"topologyKey": key, "labelSelector": {"matchLabels": {"app": "web"}}}
    pod["spec"]["affinity"] = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod


def on_one_node(pod: dict[str, Any], gang: str) -> dict[str, Any]:
    """Return a pod that has to run on the node of those with its label."""
    term = {"labelSelector": {"matchLabels": {"gang": gang}}, "topologyKey": levels.HOSTNAME}
    pod["metadata"].setdefault("labels", {})["gang"] = gang
    pod["spec"]["affinity"] = {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    return pod
