"""A mock cluster with several tenants, by default those of the guide for 16 nodes."""

from pathlib import Path

import yaml

from scheduler.core.model import names
from tests.scenarios.differential import sites
from tests.scenarios.differential.node_pools import name_of
from tests.support import mock_clusters, operator_manifests, scenarios

TEAMS = Path(__file__).parents[3] / "deploy/scheduler/small-cluster/teams.yaml"
LOW, HIGH = -5, 1000
SETTLE_S = 90
"""Long enough for victims to terminate, for their Jobs to recreate them, and for these pods to preempt in turn."""

JOBS = {
    "pretrain": ("vision", 6, 8, 0),
    "sweep": ("vision", 6, 8, 0),
    "ablation": ("vision", 6, 8, LOW),
    "debug": ("vision", 1, 1, LOW),
    "probe": ("vision", 1, 1, HIGH),
    "finetune": ("speech", 6, 8, 0),
    "check": ("speech", 1, 1, 0),
    "eval": ("speech", 3, 4, LOW),
}
"""Tenant, pods, GPUs per pod and priority."""


class Teams:
    """The workloads of several tenants on a site."""

    def __init__(self, site):
        self.site, self.cluster, self._ran = site, site.cluster, {}

    async def job(self, name, tenant, pods, gpus=8, priority=0, **more):
        labels = {names.TENANT: tenant}
        more = {"ignores_disruptions": True} | more
        await self.site.train(name, pods, gpus, priority=priority, labels=labels, **more)
        self._note_running()

    async def task(self, name, tenant, gpus=8, annotations=None, owners=(), **spec):
        """Create a pod that no controller would recreate."""
        metadata = {"name": name, "labels": {"gang": name, names.TENANT: tenant}, "annotations": annotations or {}}
        spec = operator_manifests.template(gpus, restartPolicy="Never")["spec"] | self.site.gates() | spec
        self.cluster.create("pods", {"metadata": metadata | {"ownerReferences": list(owners)}, "spec": spec})
        await self.site.wait(20)
        self._note_running()

    def reason(self, pod):
        return " ".join(each.get("message", "") for each in self.cluster.get("pods", pod)["status"]["conditions"])

    async def service(self, name, tenant, replicas, gpus, **more):
        service = await self.site.serve(name, replicas, gpus, labels={names.TENANT: tenant}, **more)
        self._note_running()
        return service

    async def submit(self, *jobs):
        for name in jobs:
            await self.job(name, *JOBS[name])

    async def usual_day(self):
        """Start a service, a notebook, and a job that fills the quota of `vision`. Return the service."""
        chat = await self.service("chat", "serving", 3, 4)
        await self.job("notebook", "notebooks", 1, 1, annotations={names.PREEMPTIBLE: "false"})
        await self.submit("pretrain")
        return chat

    async def lost(self, seconds=SETTLE_S):
        """Wait, and return the workloads that have lost a running pod since the last call."""
        await self.site.wait(seconds)
        lost = {self._ran.pop(pod) for pod in self._ran.keys() - scenarios.running_pods(self.cluster)}
        self._note_running()
        return lost

    def running(self, *workloads):
        return [scenarios.count_running(self.cluster, name) for name in workloads]

    def leave_idle(self, nodes):
        """Cordon all idle nodes but so many."""
        for node in sorted(self.site.idle_nodes())[nodes:]:
            self.cluster.taint(node, mock_clusters.CORDONED, True)

    def _note_running(self):
        running = scenarios.running_pods(self.cluster)
        self._ran |= {
            name_of(pod): pod["metadata"]["labels"]["gang"] for pod in self.cluster.pods() if name_of(pod) in running
        }


def run(play, nodes=16, preempt="execute", **nominal):
    """Play with the given nominal quotas, or else with the Tenants of the guide, whose notebooks lend nothing here."""
    specs = {name: {"quotas": [{"nominal": gpus}]} for name, gpus in nominal.items()} or {
        name_of(item): item["spec"] for item in yaml.safe_load_all(TEAMS.read_text()) if item["kind"] == "Tenant"
    }
    if not nominal:
        specs["notebooks"]["quotas"][0]["lendingLimit"] = 0

    async def with_tenants(site):
        for name, spec in specs.items():
            tenant = {"metadata": {"name": name}, "spec": spec | {"namespaces": ["default"]}}
            site.cluster.create("tenants.muster.dev", tenant)
        await site.wait(2)
        await play(Teams(site))
        scenarios.machine(site.cluster).check_invariants()

    sites.run(with_tenants, "a" * nodes, preempt=preempt)
