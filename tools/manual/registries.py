"""The metrics that the programs export, each with at least one sample so that its labels show."""

from pathlib import Path

import prometheus_client
from opentelemetry.sdk.trace.export import in_memory_span_exporter
from prometheus_client import metrics_core

from dra_driver.metrics import dcgm, otel, own, work
from muster_gateway.authorisation import decisions
from muster_gateway.costs import access_logs, gpu_accounts
from muster_gateway.policies import policy_documents
from muster_gateway.principals import trust_sources
from muster_gateway.workers import admission_objects, audit_logs, meters, operations, policy_files
from muster_gateway.workers.spans import exports
from scheduler.core.gang import events
from scheduler.core.model import activities
from scheduler.inputs.objects import pods
from scheduler.programs.service.metrics import lost_pods, reservations
from scheduler.programs.service.tracing import exporter
from tests.programs.service.metrics import quota_file
from tests.support import driver_readings, live, small_core


def shown(family: metrics_core.Metric) -> str:
    """Return the name that a query uses."""
    return f"{family.name}_total" if family.type == "counter" else family.name


def labels(family: metrics_core.Metric) -> frozenset[str] | None:
    """Return the labels of a family's samples, None without samples."""
    found = {frozenset(sample.labels) - {"le"} for sample in family.samples}
    assert len(found) <= 1, f"samples of {family.name} differ in their labels"
    return found.pop() if found else None


async def scheduler(folder: Path) -> list[metrics_core.Metric]:
    """Return the metrics of a scheduler that has an idle gang, a waiting one, one without NVLink, a quota and traces."""
    async with live.cluster(folder) as home:
        await home.start(quotas=quota_file.give(folder / "quotas.yaml", 64))
        await home.create(*(live.pod(f"w-{i}", "g", 3) for i in range(3)))
        await home.bound("w-0", "w-1", "w-2")
        assert home.scheduler is not None and home.scheduler.loop is not None
        [running] = home.scheduler.loop.machine.placed_gangs
        home.scheduler.loop.send(events.ActivityChanged(running.gang.name, activities.Activity.IDLE))
        await home.create(*(live.pod(f"s-{i}", "separate", 2, "one") for i in range(2)))
        await home.bound("s-0", "s-1")
        await home.create(*(live.pod(f"x-{i}", "h", 2) for i in range(2)))
        registry = home.scheduler.meters.registry

        async def is_waiting() -> bool:
            waiting = {"reason": "InsufficientGPUs", "tenant": "default"}
            return registry.get_sample_value("muster_waiting_gangs", waiting) == 1

        await home.until(is_waiting)

        async def is_accounted() -> bool:
            return any(family.samples for family in registry.collect() if family.name == "muster_lost_gpu_seconds")

        await home.until(is_accounted)
        home.scheduler.loop.cache.admission.set_webhook_up(True)
        await exporter.Tracing("manual", registry, in_memory_span_exporter.InMemorySpanExporter()).close()
        stranded = lost_pods.awaiting_consent([pods.Pod("ml", "train-0", "", "", {}, {}, node="gpu-0")])
        return list({each.name: each for each in (*registry.collect(), *behind_a_service(), stranded)}.values())


def behind_a_service() -> list[metrics_core.Metric]:
    """Return the metrics of reservations while a service blocks a starving gang."""
    machine = small_core.core(patience_s=1.0)
    for gang in small_core.gang("chat", 1, serves=True), small_core.gang("train", 6):
        machine.handle(events.GangSubmitted(gang), 0)
    machine.handle(events.QueueAged(), 1)
    return list(reservations.families(machine, 1))


def device_labels(prefix: str) -> list[str]:
    """Return the labels of a MIG device in use, which has them all, for the metrics that start with a prefix."""
    _, part = driver_readings.ill_and_in_use()
    is_dcgm = prefix.startswith("DCGM_")
    return list(dcgm.labels(part, "node-a", "gpu.muster.dev", "580") if is_dcgm else otel.labels(part, "node-a", "580"))


def driver() -> list[metrics_core.Metric]:
    """Return the driver's metrics. Those of devices come from their tables, since no one GPU reports them all."""
    calls, rows = work.WorkMetrics(), driver_readings.ill_and_in_use()
    calls.running.labels("NodePrepareResources")
    families = [*calls.registry.collect(), *own.families(rows, "node-a", own.Driver(0, True, ""))]
    fields = [(field.name, field.text, "unknown", ()) for field in dcgm.FIELDS]
    extra = [(field.name, field.text, field.kind, next(field.values(rows[0]))[0]) for field in otel.FIELDS]
    for name, text, kind, more in (*fields, *extra):
        families.append(metrics_core.Metric(name, text, kind))
        families[-1].add_sample(name, dict.fromkeys(device_labels(name), "") | dict(more), 0)
    return families


def gateway(folder: Path) -> list[metrics_core.Metric]:
    """Return the metrics of a gateway that has decided, charged and missed a report."""
    registry = prometheus_client.CollectorRegistry()
    unserved = decisions.Decision("7", "unavailable", pool="ml/chat", cause="faulty-gpus")
    meters.Meters(registry).decided("evaluation", unserved, 0.001)
    costs = gpu_accounts.GpuAccounts(registry, folder / "budgets.json", lambda value, now: None)
    costs.endpoints = {"pools": {"ml/chat": {"endpoints": [{"uid": "uid", "gpu_milli": 1000}]}}}
    policy = policy_documents.PolicySpec.model_validate(
        {
            "pools": [{"name": "ml/chat", "gpuHourCost": 2}],
            "tenants": [{"name": "research", "budget": {"gpuHours": 4, "tokens": 100}}],
            "rules": [{"name": "all", "when": "true"}],
        }
    )
    costs.used([("uid", "research", "ml/chat", 0.0, 1.0, True, 5, 5, "estimate", ["hint"])])
    costs.allowed([("ml/other", 1, 1)])
    for now in range(0, 100, 10):
        costs.close(now, policy)
    access_logs.OUTSIDE_HINT.labels("documented", "ml/chat")
    audit_logs.watch_disk(registry, folder)
    trust_sources.FAILING.labels("documented")
    registry.register(trust_sources.FAILING)
    operations.ready_gauge(registry)
    exports.counter(registry)
    admission_objects.drift_gauge(registry)
    policy_files.fault_gauge(registry)
    policy_files.rejected_gauge(registry)
    for counter in (access_logs.OUTSIDE_HINT, access_logs.UNDECIDED, access_logs.UNAUTHORISED):
        registry.register(counter)
    families = registry.collect()
    return [family for family in families if not family.name.endswith("_created")]
