"""``kubectl muster doctor`` before an installation: what the recommended one would change on this cluster. Only reads."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.core.model import claims, names, reasons
from scheduler.kubectl import health_checks, tables
from scheduler.programs.installation import (
    chart_defaults,
    device_protection,
    findings,
    node_findings,
    node_owners,
    ownership_findings,
)
from scheduler.programs.installation.findings import Finding

LISTED = (
    ("v1", "nodes"),
    ("v1", "namespaces"),
    ("v1", "pods"),
    (paths.RESOURCE, "resourceslices"),
    (paths.RESOURCE, "resourceclaims"),
    (paths.RESOURCE, "deviceclasses"),
    (paths.RESOURCE, "devicetaintrules"),
)
"""The resources that the preview needs permission to list."""

POD_SECURITY = "pod-security.kubernetes.io/enforce"

ACTIONS = {"TakeOver": "would take over", "StandBy": "would stand by", "NoPod": "would not run"}


@dataclass(frozen=True, slots=True)
class Cluster:
    """The facts that the installation preview needs about a cluster without Muster.

    `namespace` is the target namespace, and `namespaces` has the labels of all existing ones. `taken_classes` are
    existing DeviceClasses that collide with the chart's and that Helm would not adopt. `driver` is whether the
    installation includes Muster's driver.
    """

    version: str
    namespace: str
    namespaces: Mapping[str, Mapping[str, str]]
    nodes: Mapping[str, node_owners.Node]
    protection: device_protection.Protection
    taken_classes: Sequence[str]
    kueue: bool
    driver: bool

    @property
    def tainting(self) -> bool:
        """Whether the Helm chart would taint Muster's devices against other allocators, which needs DeviceTaintRules in v1."""
        return self.driver and self.protection.rules.version == paths.RESOURCE

    @property
    def gated(self) -> list[str]:
        """Return the namespaces whose pods the webhook would gate."""
        managed = (name for name, labels in self.namespaces.items() if labels.get(names.MANAGED) == "true")
        return sorted(name for name in managed if name not in (chart_defaults.NEVER_GATED, self.namespace))


async def is_not_installed(api: client.Client, namespace: str) -> bool:
    """Return whether the cluster has no Muster. Its CRD proves nothing, because uninstalling keeps that."""
    has_crd = names.GROUP in await device_protection.api_groups(api)
    try:
        selector = f"app.kubernetes.io/name in ({','.join(health_checks.PARTS)})"
        pods, _ = await api.projected(paths.of("v1", "pods"), lambda _: True, labelSelector=selector)
        if pods or not has_crd:
            return not pods
        # An installation whose pods can't be created, or are scaled to zero, still has its Service.
        await api.get(paths.of("v1", "services", namespace, "muster-scheduler"))
    except errors.ApiError as error:
        if error.status not in (403, 404):
            raise
        return error.missing or not has_crd
    return False


async def preview(api: client.Client, namespace: str, driver: bool = False) -> tuple[list[Finding], JsonDict | None]:
    """Preview an installation: return the findings and the machine-readable changes.

    The changes are None if the cluster is unsupported or cannot be read.
    """
    version = str((await api.get("/version")).get("gitVersion", ""))
    if old := health_checks.too_old("kubernetes", version):
        return [old], None
    if obstacles := await _obstacles(api):
        return obstacles, None
    cluster = await _read(api, version, namespace, driver)
    return list(_findings(cluster)), _changes(cluster)


async def _obstacles(api: client.Client) -> list[Finding]:
    """Try listing each required resource, and return a finding for a missing DRA API or for all missing permissions."""
    refused = []
    for api_version, plural in LISTED:
        try:
            await api.get(paths.of(api_version, plural), limit="1")
        except errors.ApiError as error:
            if error.status == 403:
                refused.append(f"{plural}.{api_version.partition('/')[0]}" if "/" in api_version else plural)
            elif not error.missing:
                raise
            elif plural != "devicetaintrules":
                remedy = "enable Dynamic Resource Allocation on the API server"
                return [Finding("kubernetes", "fail", f"the server has no {plural} in {api_version}", remedy)]
    if not refused:
        return []
    remedy = "ask an administrator for these RBAC permissions, or to run this command: docs/reference/kubectl.md"
    return [Finding("permissions", "fail", f"you may not list {', '.join(refused)} in the whole cluster", remedy)]


async def _read(api: client.Client, version: str, namespace: str, driver: bool) -> Cluster:
    def taken(item: JsonObject) -> str | None:
        name: str = item["metadata"]["name"]
        release = (item["metadata"].get("annotations") or {}).get("meta.helm.sh/release-namespace")
        return name if name in chart_defaults.DEVICE_CLASSES and release != namespace else None

    spaces, _ = await api.projected(
        paths.of("v1", "namespaces"), lambda item: (item["metadata"]["name"], item["metadata"].get("labels") or {})
    )
    nodes = await node_owners.survey(api, lambda node: chart_defaults.runs_driver(node.labels))
    protection = device_protection.Protection(
        await device_protection.rules(api), schedulers=await device_protection.other_schedulers(api)
    )
    classes, _ = await api.projected(paths.of(paths.RESOURCE, "deviceclasses"), taken)
    kueue = "v1beta2" in (await device_protection.api_groups(api)).get("kueue.x-k8s.io", ())
    return Cluster(version, namespace, dict(spaces), nodes, protection, classes if driver else (), kueue, driver)


def _action(node: node_owners.Node) -> str:
    """Return what Muster's DRA driver would do on a node: take over its GPUs, leave them to another program, or not run."""
    if not chart_defaults.runs_driver(node.labels):
        return "NoPod"
    return "StandBy" if node.others else "TakeOver"


def _findings(cluster: Cluster) -> Iterator[Finding]:
    if not cluster.driver:
        yield Finding("kubernetes", "ok", cluster.version)
    elif cluster.tainting:
        protection = (
            f"a DeviceTaintRule and an admission policy would keep other allocators off the devices of {claims.DRIVER}"
        )
        yield Finding("kubernetes", "ok", f"{cluster.version}: {protection}")
    else:
        observation = (
            f"{cluster.version} has no DeviceTaintRules in {paths.RESOURCE}: no device would be tainted, "
            "so kube-scheduler could allocate Muster's devices too"
        )
        yield Finding(
            "kubernetes",
            "warn",
            observation,
            f"label every namespace that will use them as managed: {node_findings.MANUAL}",
        )
    if plugins := sum(node.has_planned_plugin for node in cluster.nodes.values()):
        observation = f"gangs would be planned on the device plugins of {reasons.format_count(plugins, 'node')}"
        yield Finding("device plugins", "ok", observation)
    yield from _driver(cluster) if cluster.driver else _unserved(cluster)
    others = ownership_findings.by_driver(cluster.nodes.values(), cluster.protection.rules)
    others.pop(claims.DRIVER, None)
    yield from ownership_findings.other_devices(others, cluster.gated, cluster.protection.rules)
    if cluster.gated:
        yield Finding(
            "namespaces", "ok", f"new pods that request GPUs would be gated in {findings.some(cluster.gated)}"
        )
    else:
        yield Finding(
            "namespaces", "ok", f"no pod would be gated, since no namespace has the label {names.MANAGED}=true"
        )
    if cluster.driver:
        yield ownership_findings.other_schedulers(cluster.protection.schedulers, cluster.tainting)
    if cluster.taken_classes:
        observation = (
            "the Helm installation would fail, because these DeviceClasses already exist: "
            f"{findings.some(cluster.taken_classes)}"
        )
        yield Finding("classes", "fail", observation, "delete them, or uninstall the release that they belong to")
    if cluster.driver:
        yield _pod_security(cluster)


def _unserved(cluster: Cluster) -> Iterator[Finding]:
    if nodes := [node.name for node in cluster.nodes.values() if _action(node) == "TakeOver"]:
        remedy = "install a device plugin, or Muster's driver, which kubectl muster doctor --driver previews"
        yield Finding(
            "driver", "warn", f"no device plugin or DRA driver serves the GPUs of {findings.some(nodes)}", remedy
        )


def _driver(cluster: Cluster) -> Iterator[Finding]:
    selected = [node for node in cluster.nodes.values() if _action(node) != "NoPod"]
    if not selected:
        remedy = "kubectl label node NODE muster.dev/gpu=true, for each node that Muster's driver is to serve"
        yield Finding("driver", "warn", "would run on no node: no node has a label that marks it as a GPU node", remedy)
        return
    standing_by = [node for node in selected if node.others]
    observation = (
        f"a privileged pod would run on {reasons.format_count(len(selected), 'node')}: it would stand by on {len(standing_by)}, "
        f"and take over the GPUs of {len(selected) - len(standing_by)}"
    )
    yield Finding(
        "driver", "ok", observation, node_findings.hand_over(selected[0]) if len(standing_by) == len(selected) else ""
    )
    if old := {node.name: found for node in selected if (found := health_checks.too_old("kubelets", node.kubelet))}:
        yield Finding("kubelets", "warn", f"too old for Muster's driver on {findings.some(old)}", old[min(old)].remedy)


def _pod_security(cluster: Cluster) -> Finding:
    level = cluster.namespaces.get(cluster.namespace, {}).get(POD_SECURITY)
    label = f"kubectl label namespace {cluster.namespace} {POD_SECURITY}=privileged --overwrite"
    if level == "privileged":
        return Finding("pod security", "ok", f"namespace {cluster.namespace} admits privileged pods")
    if level:
        return Finding(
            "pod security",
            "fail",
            f"namespace {cluster.namespace} enforces {level}, which refuses the driver's pods",
            label,
        )
    # The cluster's default is in a file of the API server. Only a dry run would show it, and that needs write permission.
    create = "" if cluster.namespace in cluster.namespaces else f"kubectl create namespace {cluster.namespace}; "
    remedy = f"if the cluster's default refuses privileged pods: {create}{label}"
    return Finding(
        "pod security", "ok", f"no label sets a Pod Security level for namespace {cluster.namespace}", remedy
    )


def _changes(cluster: Cluster) -> JsonDict:
    drivers = ownership_findings.by_driver(cluster.nodes.values(), cluster.protection.rules)
    own = {claims.DRIVER} if cluster.driver else set()
    return {
        "driver": cluster.driver,
        "kubernetes": cluster.version,
        "namespace": cluster.namespace,
        "nodes": [
            {
                "name": node.name,
                "driver": _action(node) if cluster.driver else "NoPod",
                "why": node.served_by,
                "servedBy": [{"kind": each.kind, "name": each.name, "holder": each.holder} for each in node.others],
            }
            for node in cluster.nodes.values()
            if node.others or _action(node) != "NoPod"
        ],
        "taintedDrivers": [claims.DRIVER] if cluster.tainting else [],
        "untaintedDrivers": sorted({*drivers, *own} - (own if cluster.tainting else set())),
        "gatedNamespaces": cluster.gated,
        "otherSchedulers": [
            {"name": name, "podsWithClaims": pods} for name, pods in cluster.protection.schedulers.items()
        ],
        "webhooks": [{"name": name, "does": does} for name, does in chart_defaults.WEBHOOKS.items()],
        "clusterObjects": chart_defaults.cluster_objects(
            cluster.version, cluster.driver, cluster.tainting, cluster.kueue
        ),
    }


def table(paper: tables.Paper, changes: Mapping[str, Any]) -> None:
    """Print the previewed changes as tables: the driver's action by node, the webhooks, and cluster-scoped objects."""
    groups: dict[tuple[str, str], list[str]] = {}
    for node in changes["nodes"]:
        groups.setdefault((node["driver"], node["why"]), []).append(node["name"])
    if groups and changes["driver"]:
        rows = [
            [ACTIONS[action], len(nodes), findings.some(nodes), why or "nothing else serves the GPUs"]
            for (action, why), nodes in sorted(groups.items(), reverse=True)
        ]
        paper.line()
        paper.table(["DRIVER", "NODES", "NAMES", "TODAY"], rows)
    paper.line()
    paper.table(
        ["WEBHOOK", "WHAT IT DOES (REQUESTS ARE ALLOWED WHILE MUSTER IS DOWN)"],
        [[hook["name"], hook["does"]] for hook in changes["webhooks"]],
    )
    if "MutatingAdmissionPolicy" in changes["clusterObjects"]:
        paper.line("While Muster is down, an admission policy still gates the new jobs of managed namespaces.")
    paper.line()
    paper.table(
        ["CLUSTER-WIDE KIND", "NAMES"],
        [[kind, ", ".join(listed)] for kind, listed in changes["clusterObjects"].items()],
    )
