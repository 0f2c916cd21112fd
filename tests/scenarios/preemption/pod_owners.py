"""Mocks of controllers that recreate their pods, for a site of device plugin nodes."""

import copy
from dataclasses import dataclass, field

from scheduler.core.model import levels
from scheduler.inputs.workloads.operators import grove, jobsets, ray, ray_clusters
from tests.scenarios.differential import job_controllers, sites
from tests.support import custom_resources, operator_manifests
from tests.support.mock_clusters import Item
from tests.support.operator_manifests import template


@dataclass
class Owner:
    """Keeps one pod for each of `wanted`, unless it has no controller. `lost` has the keys of deleted pods."""

    site: sites.Site
    wanted: dict[str, Item] = field(default_factory=dict)
    lost: list[str] = field(default_factory=list)
    _names: dict[str, str] = field(default_factory=dict)

    def add(self, key: str, pod: Item, labels: Item, controller: Item | None = None, **annotations: str) -> None:
        metadata = {"labels": labels | {"gang": key}, "annotations": annotations}
        self.wanted[key] = {"metadata": metadata | (job_controllers.owned_by(controller) if controller else {}), **pod}
        self.site.services[str(id(self))] = self

    def step(self) -> None:
        for key, wanted in self.wanted.items():
            if key in self._names:
                if not self._names[key] or self._pod(key):
                    continue
                self.lost.append(key)
                self._names[key] = ""
                if "ownerReferences" not in wanted["metadata"]:
                    continue
            pod = copy.deepcopy(wanted)
            self._names[key] = pod["metadata"]["name"] = f"{key}-{len(self.lost)}"
            self.site.cluster.create("pods", pod | {"spec": pod["spec"] | self.site.gates()})

    def nodes(self) -> dict[str, str]:
        """Return the node of each running pod, by its key."""
        return {key: node for key in self._names if (pod := self._pod(key)) and (node := pod["spec"].get("nodeName"))}

    def end(self) -> None:
        self.wanted.clear()
        for name in self._names.values():
            self.site.cluster.delete("pods", name)

    def _pod(self, key: str) -> Item | None:
        pod = self.site.cluster.store.get("pods", "default", self._names[key])
        return pod if pod and "deletionTimestamp" not in pod["metadata"] else None


def urgent(site: sites.Site, gpus: int, node: str = "", name: str = "urgent", cpus: int = 1) -> Owner:
    pod, owner = with_cpus(template(gpus, priority=1000), cpus), Owner(site)
    pod["spec"] |= {"nodeSelector": {levels.HOSTNAME: node}} if node else {}
    owner.add(name, pod, {})
    return owner


def with_cpus(pod: Item, cpus: int) -> Item:
    pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = str(cpus)
    return pod


async def custom(site: sites.Site, api_version: str, kind: str, item: Item) -> Item:
    await custom_resources.install(site.cluster.home, api_version, kind)
    await site.cluster.restart()
    return site.cluster.create(f"{kind.lower()}s.{api_version.partition('/')[0]}", item)


def job_spec(pods: int, gpus: int, command: str = "work", **fields: object) -> Item:
    pod = template(gpus, restartPolicy="Never")
    pod["spec"]["containers"][0]["command"] = command.split()
    return {
        "completionMode": "Indexed",
        "parallelism": pods,
        "completions": pods,
        "backoffLimit": 6,
        "template": pod,
    } | fields


async def job(site: sites.Site, pods: int, gpus: int, annotations: Item | None = None, **fields: object) -> Owner:
    spec, owner = job_spec(pods, gpus, **fields), Owner(site)
    made = site.cluster.create(
        "jobs.batch", {"metadata": {"name": "low", "annotations": annotations or {}}, "spec": spec}
    )
    for index in range(pods):
        owner.add(f"w{index}", spec["template"], {job_controllers.INDEX: str(index)}, made)
    return owner


async def jobset(site: sites.Site, jobs: int, gpus: int, policy: Item) -> Owner:
    each, owner = job_spec(1, gpus, backoffLimit=0), Owner(site)
    spec = {"replicatedJobs": [{"name": "w", "replicas": jobs, "template": {"spec": each}}], "failurePolicy": policy}
    made = await custom(site, jobsets.API, jobsets.KIND, {"metadata": {"name": "low"}, "spec": spec})
    for index in range(jobs):
        labels = {jobsets.NAME: "low", jobsets.REPLICATED_JOB: "w", jobsets.JOB_INDEX: str(index), jobsets.ATTEMPT: "0"}
        metadata = {"name": f"low-w-{index}", "labels": labels} | job_controllers.owned_by(made)
        child = site.cluster.create("jobs.batch", {"metadata": metadata, "spec": each})
        owner.add(f"w{index}", each["template"], labels | {job_controllers.INDEX: "0"}, child)
    return owner


async def ray_cluster(site: sites.Site, *groups: Item, of: str = "RayService", **spec: object) -> Owner:
    item, owner = operator_manifests.ray_cluster("low", *groups, **spec), Owner(site)
    item["metadata"]["labels"] = {ray.OWNER: of}
    made, shared = await custom(site, "ray.io/v1", "RayCluster", item), {ray_clusters.CLUSTER: "low"}
    owner.add("head", template(), shared | {ray.GROUP: ray_clusters.HEAD, ray.NODE_TYPE: "head"}, made)
    for group in groups:
        name, hosts = group["groupName"], group.get("numOfHosts", 1)
        for index in range(group["replicas"] * hosts):
            labels = shared | {ray.GROUP: name, ray.NODE_TYPE: "worker"}
            if hosts > 1:
                labels |= {ray_clusters.REPLICA_INDEX: str(index // hosts), ray.HOST: str(index % hosts)}
            owner.add(f"{name}{index}", group["template"], labels, made)
    return owner


async def pod_gang(site: sites.Site, gpus: int, across: bool = False, unequal: bool = False) -> Owner:
    """Create a frontend, two prefill and two decode workers, each with a minimum of one.

    `across` mixes them on two nodes. `unequal` gives each role a toleration of its own, so that they are placed apart.
    """
    cliques, owner = {"frontend": (1, 0), "prefill": (2, gpus), "decode": (2, gpus)}, Owner(site)
    item = {"metadata": {"name": "low"}, "spec": {"podgroups": [{"name": name, "minReplicas": 1} for name in cliques]}}
    made = await custom(site, grove.POD_GANGS.api_version, grove.KIND, item)
    for name, (pods, each) in cliques.items():
        for index in range(pods):
            labels = {grove.POD_GANG: "low", grove.CLIQUE: name}
            own = {"tolerations": [{"key": name, "operator": "Exists"}]} if unequal else {}
            pod = template(each, nodeSelector={levels.HOSTNAME: f"a{index}"} if across and each else {}, **own)
            owner.add(
                f"{name}{index}",
                pod,
                labels,
                made | {"apiVersion": "grove.io/v1alpha1", "kind": "PodClique"},
            )
    return owner


async def spark(site: sites.Site) -> Owner:
    group, owner = {"metadata": {"name": "low"}, "spec": {"minMember": 1}}, Owner(site)
    await custom(site, "scheduling.volcano.sh/v1beta1", "PodGroup", group)
    for role, gpus in (("driver", 0), ("executor", 8)):
        labels = {"spark-role": role, "spark-app-selector": "spark-1"}
        owner.add(role, template(gpus), labels, **{"scheduling.k8s.io/group-name": "low"})
    return owner
