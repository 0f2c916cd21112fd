"""Gauges for the cluster, the queue and the tenants, computed from the decision machine at each scrape."""

import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field

import prometheus_client
from prometheus_client import metrics_core, registry
from prometheus_client.metrics_core import GaugeMetricFamily

from scheduler.controller.kueue import workload_gang
from scheduler.core.accounting import accounts
from scheduler.endpoints.explain import explain_free_gpus, unavailable_gpus
from scheduler.inputs.cluster.fleet import Exclusion
from scheduler.inputs.objects import kueue
from scheduler.programs.service.loop import control_loop
from scheduler.programs.service.metrics import fleet, gauges, lost_pods, pod_owners, reservations, tenants, usage, waste


@dataclass(slots=True, eq=False)
class Cluster(registry.Collector):
    """A Prometheus collector for the control loop's state. It runs on the loop's thread, so its values are consistent.

    Parameters
    ----------
    loop : callable
        Returns the current control loop, or None before the first sync.
    leading : callable
        Returns whether this replica is the leader.
    """

    loop: Callable[[], control_loop.ControlLoop | None]
    leading: Callable[[], bool]
    _waste: waste.Waste = field(default_factory=waste.Waste)
    _models: fleet.Models | None = None

    def register(self, own: prometheus_client.CollectorRegistry) -> None:
        own.register(self)

    def collect(self) -> Iterator[metrics_core.Metric]:
        began, loop, leads = time.perf_counter(), self.loop(), self.leading()
        yield GaugeMetricFamily("muster_leader", "1 on the replica that is the leader, otherwise 0.", int(leads))
        term = loop.executor.writer.term if loop is not None and leads else None
        yield GaugeMetricFamily(
            "muster_term", "The number of the leader's term. Standby replicas have no sample.", term
        )
        yield GaugeMetricFamily(
            "muster_webhook_up",
            "1 if the API server got the webhook's answer to the leader's last probe, otherwise 0. There is no sample "
            "on a standby, without a registered webhook or a managed namespace, or if the probe was refused.",
            loop.cache.admission.webhook_up if loop is not None and leads else None,
        )
        rejected = None if loop is None else len(loop.compiled.rejected)
        yield GaugeMetricFamily(
            "muster_rejected_nodes",
            "Nodes that Muster cannot place pods on. The log names each with the reason.",
            rejected,
        )
        if loop is not None:
            yield from self._gauges(loop)
            yield from usage.families(loop.current_account() if leads else accounts.Account())
            yield pod_owners.family(loop.machine.placed_gangs if leads else (), loop.tracked)
        yield GaugeMetricFamily(
            "muster_scrape_duration_seconds",
            "Time taken to compute the cluster, queue and tenant gauges for this scrape. The control loop "
            "pauses meanwhile.",
            time.perf_counter() - began,
        )

    def _gauges(self, loop: control_loop.ControlLoop) -> Iterator[metrics_core.Metric]:
        core = loop.machine
        if self._models is None or self._models.topology is not core.snapshot.topology:
            self._models = fleet.models(core.snapshot.topology)
        unavailable = unavailable_gpus.of(loop.compiled, core.snapshot, core.foreign)
        elsewhere = {"held_by_plugin": unavailable.held_by_plugin, "held_by_driver": unavailable.held_by_driver}
        yield from fleet.families(core.snapshot, self._models, core.placed_gangs, unavailable.failed, elsewhere)
        yield from tenants.families(core, loop.tracked.values(), loop.clock())
        yield from reservations.families(core, loop.clock())
        yield from self._waste.families(core)
        yield lost_pods.awaiting_consent(loop.core.lost.pods_awaiting_removal_consent())
        excluded = explain_free_gpus.excluded(loop)
        yield gauges.gauge(
            "muster_excluded_nodes",
            "GPU nodes that get no new gang, by reason: `Deleted`, `NotReady`, `Cordoned`, `Tainted`, `NoDevices`, "
            "`Unhealthy`, or `Returning` while force-deleted pods are stopping. Only the leader knows the last two.",
            ("reason",),
            ((kind.value, sum(len(each.nodes) for each in excluded if each.kind == kind)) for kind in Exclusion),
        )
        yield GaugeMetricFamily(
            "muster_prometheus_failing",
            "1 if the leader's last poll of --prometheus failed or found no GPU metrics, otherwise 0.",
            int(bool(loop.metrics_problem)),
        )
        cache = loop.core.cache
        yield GaugeMetricFamily(
            "muster_kueue_workloads",
            "Kueue Workloads that have Muster's admission check, finished ones included.",
            sum(bool(workload_gang.own_checks(each, cache)) for each in cache.store[kueue.WORKLOADS].values()),
        )
        yield gauges.gauge(
            "muster_document_accepted",
            "1 if the current version of a configuration file or object is in effect. With 0, the last "
            "accepted version stays in effect.",
            ("kind", "name"),
            loop.documents.verdicts(),
        )
        yield GaugeMetricFamily(
            "muster_shared_devices",
            "Devices that are allocated to two claims although they cannot be shared. Events on the claims name them.",
            sum(map(len, loop.verifier.standing.values())),
        )
        yield GaugeMetricFamily(
            "muster_unowned_devices",
            "Devices of Muster's driver that lack the ownership taint. Always 0 with --no-owned.",
            sum(map(len, loop.verifier.unowned.values())),
        )
