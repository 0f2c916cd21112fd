"""Writes what release 0.2.0 stores; see README.md."""

import asyncio
import contextlib
import datetime
import re
import tempfile
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest
import writers
import yaml
from cryptography.hazmat.primitives import serialization

from muster_gateway.costs import accounts, ledger_stores, ledgers
from muster_gateway.policies import policy_documents
from muster_gateway.workers import certificates
from scheduler import policies
from scheduler.common.apiserver import errors, timestamps
from scheduler.common.certificates import authorities
from scheduler.installation import observer_findings
from scheduler.kubectl import reports
from scheduler.model import names
from simulator.observed import histories
from tests.observer import clusters
from tests.support import clocks, days, live, scenarios, towns

put_json = writers.earlier("write").put_json
earlier = writers.earlier("write_stored")
earlier.POLICY = earlier.POLICY.replace(
    "budget: {gpuHours: 500,", "tokensPerMinute: 6000\n    budget: {tokens: 8000, gpuHours: 500,"
).replace(
    "    issuers:\n",
    f"    apiKeys:\n    - {{name: batch, sha256: {'ab' * 32}, groups: [researchers], expires: 2027-06-30}}\n    issuers:\n",
)

NOW = 1_800_000_000.0
SPACE = "muster-system"
CONFIG_MAPS = f"/api/v1/namespaces/{SPACE}/configmaps"
OBJECTS = {
    "tenants": {
        "lab": {"quotas": [{"nominal": "75%"}], "halfLife": "1h", "gpuWeights": {"H100-SXM5-80GB": 2}},
        "red": {
            "parent": "lab",
            "weight": 3,
            "namespaces": ["default"],
            "quotas": [{"nominal": 4, "borrowingLimit": 16, "lendingLimit": 2}],
            "minRuntime": "10m",
            "softTimeLimit": "12h",
            "timeLimit": "7d",
        },
        "blue": {"parent": "lab", "quotas": [{"gpuModel": "H100-SXM5-80GB", "nominal": 8}]},
        "orphan": {"parent": "missing"},
    },
    "scoringpolicies": {
        "everybody": {"appliesTo": {"cluster": True}, "preset": "training", "expectedPods": [{"count": 3, "gpus": 2}]},
        "spread": {"appliesTo": {"tenants": ["red"]}, "pods": {"rule": "least-allocated"}},
    },
    "reservations": {
        "repair": {
            "start": timestamps.timestamp(NOW + 30),
            "duration": "2h",
            "maintenance": True,
            "domains": ["sim-b00-r00-n03"],
        },
        "demo": {
            "start": "2027-01-16T09:00:00",
            "end": "2027-01-16T17:00:00",
            "timeZone": "Europe/Berlin",
            "tenant": "blue",
            "gpus": 8,
            "gpuModel": "H100-SXM5-80GB",
            "requiredLevel": "rack",
            "drainBefore": "1h",
        },
    },
}
FILES = {
    "quotas": {"kind": "Quotas", "spec": {"tenants": [{"name": "default", "nominal": 8}]}},
    "fabric": {
        "kind": "FabricPaths",
        "levels": ["block", "rack"],
        "nodes": {f"sim-b00-r00-n0{number}": ["b0", f"r{number // 2}"] for number in range(4)},
    },
    "policy": yaml.safe_load(policies.text("best-fit")),
}
WORKLOADS = ("resourceclaimtemplates", "jobs", "pods", "resourceclaims", "gangplacements")


async def create_config_maps(home: live.Cluster, *wanted: str) -> None:
    """Create empty ConfigMaps, as the chart does."""
    for collection, name in (("/api/v1/namespaces", SPACE), *((CONFIG_MAPS, name) for name in wanted)):
        with contextlib.suppress(errors.AlreadyExists):
            await home.api.create(collection, {"metadata": {"name": name}})


async def configure_and_run(out: Path) -> None:
    """Run gangs under every kind of configuration, then break a file and an object, whose last versions stay in force."""
    async with days.lived_in(Path.cwd(), "hgx-h100=4", {}) as town:
        await create_config_maps(town.home, "muster-run-times", "muster-accepted-documents")
        for option, document in FILES.items():
            Path(f"{option}.yaml").write_text(yaml.safe_dump({"apiVersion": "muster.dev/v1alpha1", **document}))
            town.settings[option] = f"./{option}.yaml"
        await town.restart()
        for plural, specs in OBJECTS.items():
            for name, spec in specs.items():
                town.create(f"{plural}.muster.dev", {"metadata": {"name": name}, "spec": spec})
        await asyncio.sleep(5)
        for name, size, gpus, tenant in (("borrows", 2, 8, "red"), ("done", 1, 2, ""), ("overruns", 1, 2, "")):
            town.submit(towns.Gang(name, "job", size, gpus, tenant=tenant))
        town.patch("jobs.batch", "overruns", {"metadata": {"annotations": {names.TIME_LIMIT: "1m"}}})
        await asyncio.sleep(100)
        await days._take(town, ("succeed", "done"))
        town.patch("scoringpolicies.muster.dev", "spread", {"spec": {"pods": {"weights": {"bandwith": 800}}}})
        Path("quotas.yaml").write_text("kind: Quota\n")
        await asyncio.sleep(90)
        assert len(scenarios.running_pods(town)) == scenarios.count_running(town, "borrows") == 2
        await town.home.stop()
        storages = {kind.plural: kind.storage for kind in town.server.objects.served.values()}
        objects = {
            plural: list(town.store.of(storages[plural]).values()) for plural in ("configmaps", *OBJECTS, *WORKLOADS)
        }
        put_json(out / "configured.json", objects | {"settings": town.settings, "stopped": timestamps.timestamp()})


def write_configured(out: Path) -> None:
    """Write a configured cluster as a stopped leader leaves it."""
    out = out.resolve()
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        patched.setattr(clocks, "START", NOW)
        towns.quiet_scheduler(patched)
        clocks.run(configure_and_run(out), patched)


async def write_run_times(out: Path) -> None:
    """Keep what a leader writes into its ConfigMap after some gangs have ended."""
    with pytest.MonkeyPatch.context() as patched, tempfile.TemporaryDirectory() as folder:
        patched.setattr(earlier.run_time_records, "REST_S", 0.05)
        async with live.cluster(Path(folder), "hgx-h100=1") as home:
            await create_config_maps(home, "muster-run-times")
            await home.start()
            await asyncio.sleep(0.5)
            workers = earlier.Role("worker", 2, earlier.requests.PodRequest(gpus=8))
            gang = earlier.Gang("g", (workers,), tenant="red", template="Job/nightly")
            for seconds in (600, 900, 7200):
                home.scheduler.loop.machine.runs.learn(gang, seconds)
            path = f"{CONFIG_MAPS}/muster-run-times"
            put_json(out / "run_times.json", {"path": path, "data": (await filled(home, path))["data"]})


async def filled(home: live.Cluster, path: str) -> dict:
    """Return a ConfigMap once it has data."""
    async with asyncio.timeout(30):
        while not (item := await home.api.get(path)).get("data"):
            await asyncio.sleep(0.05)
    return item


async def write_accounts(out: Path) -> None:
    """Write the gateway's two ConfigMaps. Every field of the ledger has a value."""
    tenants = policy_documents.read(out / "policy.yaml").spec.tenants
    ledger, servers = ledgers.Ledger(), {"pod": accounts.Server("ml/chat", 2000)}
    ledger.import_days("replica-0", earlier.budgets.Budgets.read(out / "budgets.json").days)
    for number, now in enumerate((NOW, NOW + 10, NOW + 60)):
        uses = [accounts.Use("pod", "research", now - 4, now + 15)]
        ledger.add(ledgers.Batch("", uses, Counter(research=7000), {"ml/prefill"}), servers, tenants, now)
        ledger.sign(f"replica-{number % 2}", f"batch-{number}", now)
    ledger.charge(NOW + 20, now)
    authority = authorities._authority(datetime.datetime.fromtimestamp(NOW, datetime.UTC))
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "ca.crt").write_bytes(authority.certificate.public_bytes(serialization.Encoding.PEM))
        async with live.cluster(Path(folder), "") as home:
            await create_config_maps(home, "muster-gateway-accounts", "muster-gateway-ca")
            store = ledger_stores.ConfigMap(home.api, SPACE, "muster-gateway-accounts")
            await store.read()
            assert await store.write(ledgers.encode(ledger))
            config = SimpleNamespace(namespace=SPACE, ca_config_map="muster-gateway-ca", tls_certificate=f"{folder}/t")
            publisher = asyncio.create_task(certificates.publish_ca(config, home.api))
            put_json(out / "ca.json", await filled(home, f"{CONFIG_MAPS}/muster-gateway-ca"))
            publisher.cancel()
            item = await home.api.get(f"{CONFIG_MAPS}/muster-gateway-accounts")
    read = {"ledger": msgspec.to_builtins(ledger), "now": now, "budgets": ledger.view(tenants, now)}
    put_json(out / "accounts.json", {"object": item, **read})


def write_config_maps(out: Path) -> None:
    """Write the names of all ConfigMaps, including those that the chart fills from its values."""
    text = "".join(path.read_text() for path in Path("deploy/chart/templates").rglob("*.yaml"))
    put_json(
        out / "config_maps.json", {"names": sorted(re.findall(r"kind: ConfigMap\nmetadata:\n  name: (\S+)", text))}
    )


def write_observer(out: Path) -> None:
    """Write the observer's volume and an export of it, with a gap, a removed node, Kueue, and jobs in every state."""
    (out / "volume").mkdir(parents=True)
    cluster = clusters.busy_hour(out / "volume").stop().at(4000).start().delete("nodes", "n3")
    cluster.job("admitted", 2, {names.EXPECTED_S: "7200"}, suspended=True).workload("admitted")
    cluster.job("suspended", 3, suspended=True).workload("suspended")
    cluster.at(4100).admit("admitted").at(4103).bind(admitted_0="n1", admitted_1="n2").job("waits", 1).at(4500)
    reports.save(files := cluster.files(), out / "export")
    history = histories.read(files)
    read = {name: getattr(history, name) for name in ("began_s", "ended_s", "gaps", "trimmed", "in_service")}
    objects = [[plural.lstrip("/"), item] for (plural, _, _), item in cluster.objects.items()]
    routes = {"health": ["/healthz", "/readyz"], "record": [observer_findings.RECORD_PATH]}
    put_json(out / "read.json", {"history": read, "jobs": cluster.jobs(), "objects": objects, "routes": routes})


PARTS = earlier.PARTS | {
    "run-times": (write_run_times, "cluster"),
    "configured": (write_configured, "cluster"),
    "config-maps": (write_config_maps, ""),
    "accounts": (write_accounts, "gateway"),
    "observer": (write_observer, "observer"),
}

if __name__ == "__main__":
    writers.main(PARTS)
