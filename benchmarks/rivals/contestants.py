"""How each contestant is started, given a gang and stopped. One that is stopped leaves no process and no webhook."""

import abc
from dataclasses import dataclass
from typing import ClassVar

import yaml

from benchmarks.cluster import jobs, product
from scheduler.common.apiserver import client, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims, names
from tests.live import sites
from tests.testbed import build, clusters
from tests.testbed.controllers import controller, kueue, manifests, volcano
from tests.testbed.fleet import nodes, presets

KUBE_SCHEDULER = "kube-scheduler"
QPS = 5000
"""The client-side rate limit that the testbed gives kube-scheduler. Nobody reaches it, and Muster has none."""


@dataclass
class Contestant(abc.ABC):
    """A scheduler on one cluster. Its Jobs are in the namespace of its name.

    Attributes
    ----------
    programs : tuple of str
        Whose processor time and memory count as its own.
    groups : tuple of str
        API version and plural of the objects that the benchmark creates beside the Jobs.
    records : tuple of str
        The same for objects that it creates for each Job and deletes by itself.
    """

    name: ClassVar[str]
    programs: ClassVar[tuple[str, ...]] = (KUBE_SCHEDULER,)
    labels: ClassVar[dict[str, str]] = {}
    groups: ClassVar[tuple[str, str] | None] = None
    records: ClassVar[tuple[str, str] | None] = None

    home: clusters.Cluster
    api: client.Client
    fleet: presets.Fleet

    async def start(self) -> None:
        self.home.control.start_scheduler(self.configuration())

    def configuration(self) -> JsonDict:
        """Return the changes to kube-scheduler's configuration."""
        return {}

    def limit_rate(self) -> None:
        """Restart kube-scheduler, if the contestant has one, with its default rate limit: 50 a second, in bursts of 100."""
        if KUBE_SCHEDULER in self.programs:
            self.home.parts.stop(KUBE_SCHEDULER)
            connection = {"kubeconfig": str(self.home.control.kubeconfig("system:kube-scheduler"))}
            self.home.control.start_scheduler(self.configuration() | {"clientConnection": connection})

    async def stop(self) -> None:
        self.home.parts.stop(KUBE_SCHEDULER)

    @abc.abstractmethod
    def adapt(self, job: JsonDict, gang: jobs.Gang) -> JsonDict | None:
        """Make a Job say that its pods start together in one rack; return the group object that it needs, if any."""


class Stock(Contestant):
    """kube-scheduler, pod by pod. It is no rival, since it knows no gangs."""

    name = "stock"

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> None:
        """Leave the Job as it is."""


class Native(Contestant):
    """kube-scheduler with PodGroups and their topology constraints, tuned as its documentation says."""

    name = "native"
    groups = "scheduling.k8s.io/v1beta1", "podgroups"
    PLUGINS: ClassVar[dict[str, JsonDict]] = {
        # Opportunistic batching reuses no scores while there are default constraints, or while labels count: those of the
        # pods of an indexed Job all differ.
        "PodTopologySpread": {"defaultingType": "List", "defaultConstraints": []},
        "InterPodAffinity": {"ignorePreferredTermsOfExistingPods": True},
        # The default spreads pods, and the benchmark counts the nodes used.
        "NodeResourcesFit": {"scoringStrategy": {"type": "MostAllocated"}},
    }

    def configuration(self) -> JsonDict:
        plugins = [{"name": name, "args": args} for name, args in self.PLUGINS.items()]
        # A PodGroup that did not fit is tried again only after its backoff. By default that grows to 20 s for four pods, and
        # the time of a turnover would depend on how long the queue has waited. This is the least that is accepted.
        return {"profiles": [{"pluginConfig": plugins}], "podMaxBackoffSeconds": 1}

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> JsonDict:
        name = job["metadata"]["name"]
        job["spec"]["template"]["spec"]["schedulingGroup"] = {"podGroupName": name}
        spec = {
            "schedulingPolicy": {"gang": {"minCount": gang.pods}},
            "schedulingConstraints": {"topology": [{"key": nodes.RACK_LABEL}]},
        }
        return {"apiVersion": self.groups[0], "kind": "PodGroup", "metadata": {"name": name}, "spec": spec}


class Muster(Contestant):
    """Muster with webhooks, election and ownership rule, beside a kube-scheduler without the optional extender."""

    name = "muster"
    programs = product.NAME, KUBE_SCHEDULER
    labels: ClassVar[dict[str, str]] = {names.MANAGED: "true"}
    records = "muster.dev/v1alpha1", "gangplacements"
    options: ClassVar[tuple[str, ...]] = ()

    async def start(self) -> None:
        self._product = await product.Product.install(self.home, self.api)
        await self._product.register()
        self._product.start(*self.options)
        await super().start()

    async def stop(self) -> None:
        await self._product.remove()
        await super().stop()

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> None:
        job["spec"]["template"]["metadata"]["annotations"][names.REQUIRED_LEVEL] = "rack"


class MusterBinds(Muster):
    """The same with `bindPods`, and with `schedulerName: muster` in the Jobs. kube-scheduler runs, as in any cluster."""

    name = "muster-binds"
    options = ("--bind-pods",)

    async def start(self) -> None:
        await manifests.apply(self.api, sites.manifest("binding.yaml"))
        await super().start()

    async def stop(self) -> None:
        await super().stop()
        await manifests.delete(self.api, sites.manifest("binding.yaml"))

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> None:
        super().adapt(job, gang)
        job["spec"]["template"]["spec"]["schedulerName"] = names.SCHEDULER


class Kueue(Contestant):
    """Kueue's topology-aware scheduling down to hosts, with as many workers as its own manifests give it."""

    name = "kueue"
    programs = "kueue", KUBE_SCHEDULER
    records = kueue.VERSION, "workloads"
    DEVICES = kueue.Devices(claims.DRIVER, "muster.dev/gpu")

    async def start(self) -> None:
        shipped = build.module_folder("kueue") / "config" / "components" / "manager" / "controller_manager_config.yaml"
        workers = yaml.safe_load(shipped.read_text())["controller"]
        settings = {"controller": workers, "clientConnection": {"qps": QPS, "burst": QPS}}
        await controller.started(self.home, kueue.program(self.DEVICES, ("batch/job",), settings))
        await manifests.apply(self.api, self._queues())
        await super().start()

    async def stop(self) -> None:
        # While objects of Kueue's exist, the API server keeps calling its conversion webhook.
        await manifests.delete(self.api, self._queues())
        hooks = [
            {
                "apiVersion": "admissionregistration.k8s.io/v1",
                "kind": f"{kind}WebhookConfiguration",
                "metadata": {"name": f"kueue-{kind.lower()}-webhook-configuration"},
            }
            for kind in ("Mutating", "Validating")
        ]
        await manifests.delete(self.api, hooks)
        self.home.parts.stop("kueue")
        await super().stop()

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> None:
        job["metadata"]["labels"] = {"kueue.x-k8s.io/queue-name": "main"}
        annotations = job["spec"]["template"]["metadata"]["annotations"]
        annotations["kueue.x-k8s.io/podset-required-topology"] = nodes.RACK_LABEL

    def _queues(self) -> list[JsonDict]:
        """Return a topology and a queue whose quota is the whole fleet."""
        levels = [{"nodeLabel": label} for label in (nodes.RACK_LABEL, "kubernetes.io/hostname")]
        topology = {"apiVersion": kueue.VERSION, "kind": "Topology", "metadata": {"name": "all"}}
        flavor = {"nodeLabels": {nodes.FLEET_LABEL: self.fleet.name}, "topologyName": "all"}
        gpus = jobs.NODE_GPUS * len(self.fleet)
        quota = jobs.Gang(gpus, 1, claims=False).requests(gpus) | {self.DEVICES.resource: str(gpus)}
        return [
            topology | {"spec": {"levels": levels}},
            kueue.flavor("all") | {"spec": flavor},
            kueue.cluster_queue_of("all", quota),
            kueue.local_queue(self.name, "main", "all"),
        ]


class Volcano(Contestant):
    """Volcano's scheduler, which binds pods itself."""

    name = "volcano"
    programs = (volcano.NAME,)
    groups = volcano.VERSION, "podgroups"

    async def start(self) -> None:
        await volcano.install(self.api, nodes.RACK_LABEL, sorted({member.rack for member in self.fleet.members()}))
        volcano.start(self.home, QPS)

    async def stop(self) -> None:
        self.home.parts.stop(volcano.NAME)
        await self.api.delete(paths.of(volcano.TOPOLOGY, "hypernodes"))

    def adapt(self, job: JsonDict, gang: jobs.Gang) -> JsonDict:
        name, template = job["metadata"]["name"], job["spec"]["template"]
        template["spec"]["schedulerName"] = volcano.NAME
        template["metadata"]["annotations"][volcano.GROUP_NAME] = name
        return volcano.pod_group(name, gang.pods, gang.requests(gang.pods))


RIVALS = Kueue.name, Native.name, Volcano.name
ALL: dict[str, type[Contestant]] = {kind.name: kind for kind in (Muster, MusterBinds, Kueue, Native, Volcano, Stock)}
