"""Muster as it is deployed, on and off: TLS, leader election, webhook by URL, extender, ownership rule, its own account.

Off is stock: no process of ours, no taint rule, no webhook, and kube-scheduler with its default configuration.
"""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
from prometheus_client import parser

from benchmarks import figure
from benchmarks.cluster import stock
from scheduler.common.apiserver import client, watch
from scheduler.inputs.cluster import informer_store
from tests.live import sites
from tests.support import live
from tests.testbed import clusters
from tests.testbed.controllers import manifests, webhooks
from tests.testbed.fleet import presets
from tests.testbed.machine import process

NAME = sites.NAME
PODS = "/api/v1/pods"
SYNC_S = 240.0
NOBODY = presets.Fleet("none", ())
"""The bench has made the nodes already."""

COMPILED = {"PYTHONDONTWRITEBYTECODE": ""}
"""Programs that are installed have their bytecode; without it each start compiles for seconds."""

type Labels = tuple[tuple[str, str], ...]
type Metrics = Mapping[tuple[str, Labels], float]


@dataclass(slots=True, eq=False)
class Product:
    """One replica of Muster beside the control plane of one cluster; `name` is that of its process."""

    site: sites.Site
    api: client.Client
    name: str = NAME

    @classmethod
    async def install(cls, made: clusters.Cluster, api: client.Client) -> Product:
        """Apply what users apply, but for the webhooks and the rule that owns the devices."""
        site = sites.of(made, NOBODY)
        classes = [live.device_class(), live.device_class("mig.muster.dev", "mig")]
        files = ("namespace.yaml", "crd.yaml", "rbac.yaml", "readers.yaml", "extended-resources.yaml")
        objects = [obj for name in files for obj in sites.manifest(name)]
        await manifests.apply(api, [*objects, *classes])
        return cls(site, api)

    async def on(self) -> float:
        """Run Muster and have kube-scheduler ask it; return the seconds from the start of its process until it leads."""
        await self.register()
        sync_s = self.start()
        self.site.schedule()
        return sync_s

    async def off(self) -> None:
        """Leave kube-scheduler alone with its own allocation."""
        await self.remove()
        self.schedule_alone()

    async def register(self) -> None:
        """Apply the ownership rule, and point the webhooks at this replica."""
        await manifests.apply(self.api, self._rules())

    def start(self, *options: str) -> float:
        """Start the process, and return the seconds until it leads."""
        argv, began = self.site.argv("--identity", self.name, *options), time.monotonic()
        self.site.home.parts.start(self.name, argv, COMPILED, self.leads, SYNC_S, sites.ROOT)
        return time.monotonic() - began

    async def start_standby(self) -> None:
        """Start the process while another replica leads, and let other tasks run until it is ready."""
        self.site.home.parts.start(self.name, self.site.argv("--identity", self.name), COMPILED, cwd=sites.ROOT)
        await asyncio.to_thread(self.site.home.parts.wait, self.part, self.site.ready, SYNC_S)

    async def remove(self) -> None:
        """Stop the process, and delete the webhooks and the ownership rule."""
        self.site.home.parts.stop(self.name)
        await manifests.delete(self.api, self._rules())

    @contextlib.asynccontextmanager
    async def idle(self) -> AsyncIterator[None]:
        """Cost the control plane what Muster does, without its process: webhooks, extender, a watch of all pods."""
        await self.register()
        self.site.schedule()
        dropping = asyncio.create_task(_drop_pods(self.api))
        try:
            yield
            if dropping.done():
                raise figure.Missing(f"the watch of all pods failed: {dropping.exception()!r}")
        finally:
            dropping.cancel()
            await asyncio.gather(dropping, return_exceptions=True)

    @property
    def part(self) -> process.Process:
        """Return the program, while it is on."""
        return self.site.home.parts.parts[self.name]

    def watched(self) -> psutil.Process:
        return psutil.Process(self.part.pid)

    def memory(self) -> tuple[float, float]:
        """Return the resident memory now and the most that it was, MiB."""
        status = Path(f"/proc/{self.part.pid}/status").read_text().splitlines()
        values = {name: value for name, _, value in (line.partition(":") for line in status)}
        return int(values["VmRSS"].split()[0]) / 1024, int(values["VmHWM"].split()[0]) / 1024

    def metrics(self) -> Metrics:
        """Return all samples that Muster's own server gives."""
        families = parser.text_string_to_metric_families(self.site.get("/metrics"))
        return {
            (sample.name, tuple(sorted(sample.labels.items()))): sample.value
            for each in families
            for sample in each.samples
        }

    def schedule_alone(self) -> None:
        """Start kube-scheduler anew, without an extender."""
        self.site.home.parts.stop("kube-scheduler")
        self.site.home.control.start_scheduler()

    def _rules(self) -> list[dict[str, Any]]:
        """Return the objects that change what the control plane does: the webhooks, and the rule that owns the devices."""
        authority = self.site.home.authority.ca.read_bytes()
        hooks = webhooks.by_url(sites.manifest("webhook.yaml"), self.site.webhook_port, authority)
        return [*hooks, *(sites.manifest("ownership.yaml") if self.site.tainted else ())]

    def leads(self) -> bool:
        """Return whether the replica is ready and leads; while it starts or takes over it may not answer."""
        with contextlib.suppress(OSError):
            return self.site.ready() and self.metrics()["muster_leader", ()] == 1.0
        return False


async def _drop_pods(api: client.Client) -> None:
    """Take the bytes of a watch of all pods without reading them; the server ends a watch that falls behind."""
    while True:
        version = (await api.get(PODS, limit="1"))["metadata"]["resourceVersion"]
        async with await api.open("GET", PODS, params={"watch": "1", "resourceVersion": version}) as response:
            while chunk := await response.content.readany():
                if len(chunk) < watch.BACKLOG:
                    await watch.gather(response, informer_store.GATHER_S)
        stock.say("the watch of all pods has ended, and is begun anew")


def grown(before: Metrics, after: Metrics, name: str, **labels: str) -> float:
    """Return by how much a counter grew."""
    key = name, tuple(sorted(labels.items()))
    return after.get(key, 0.0) - before.get(key, 0.0)


def quantile(spans: Iterable[tuple[Metrics, Metrics]], name: str, share: float, **labels: str) -> float | None:
    """Return a quantile of a histogram over some spans of time, as Prometheus has it: linear within a bucket.

    None where nothing was observed, or where the quantile is above the last bucket.
    """
    counts: dict[float, float] = {}
    for before, after in spans:
        for sample, own in after:
            rest = dict(own)
            if sample == f"{name}_bucket" and (bound := rest.pop("le")) and rest == labels:
                counts[float(bound)] = counts.get(float(bound), 0.0) + grown(before, after, sample, **dict(own))
    whole, lower, below = counts.get(float("inf"), 0.0), 0.0, 0.0
    for upper, count in sorted(counts.items()):
        if whole and count >= share * whole:
            return (
                None if upper == float("inf") else lower + (upper - lower) * (share * whole - below) / (count - below)
            )
        lower, below = upper, count
    return None
