"""Writes the stored formats in this folder with the code of commit f5088670; see `write.py`."""

import asyncio
import base64
import contextlib
import dataclasses
import functools
import hashlib
import inspect
import json
import shutil
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import yaml

sys.path.insert(0, str(Path.cwd()))  # the release, with its tests

from scheduler.gang.forecasts import run_times
from scheduler.kube.cluster import fabric_file
from scheduler.kube.gangs import observed_gangs, plans
from scheduler.kube.objects import pods
from scheduler.kube.writer import gang_placement
from scheduler.replica import run_time_records
from tests.kube import live
from write import put_json

import simulator.cli
from dra_driver.devices import inventories, known_devices
from dra_driver.health import clearing, kept, model, taints
from dra_driver.probe import probes
from muster_gateway.audit import checkpoints, cluster_logs, integrations, journals, logs, records
from muster_gateway.costs import accounts, budgets
from muster_gateway.policies import approvals, policy_documents
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from muster_gateway.workers import approval_files, approval_objects, state_files, tickets
from scheduler import policies
from scheduler.model import names, requests
from scheduler.model.claims import Allocation
from scheduler.model.gangs import Gang, Role
from simulator import settings
from simulator.planning import plan_documents
from simulator.trace import synthetic
from tests.driver import conftest, objects
from tests.gateway.authorisation import setups

SHARED = objects.gpu_config(sharing={"strategy": "MPS", "mpsConfig": {"defaultActiveThreadPercentage": 40}})
SLICED = objects.gpu_config(sharing={"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Long"}})
PLACE = {names.GANG: "gang-train", names.PLANNED_RANK: "1", names.PLANNED_SIZE: "2"}
PREPARED = {
    "whole": objects.claim(1, "gpu-3", "gpu-0", annotations=PLACE),
    "mig": objects.claim(2, "gpu-7-mig-2g20gb-14-4", "gpu-7-mig-1g10gb-19-0"),
    "share-a": objects.claim(3, objects.share("gpu-2", "a", 300)),
    "share-b": objects.claim(4, objects.share("gpu-2", "b", 700)),
    "mps": objects.claim(5, "gpu-4", configs=[objects.config(SHARED)]),
    "time-slices": objects.claim(6, "gpu-5", configs=[objects.config(SLICED)]),
    "nic": objects.claim(7, "nic-0", "gpu-1"),
}


async def write_driver(out: Path) -> None:
    """Prepare a claim of every kind on one node, and keep its folder as a stopped driver leaves it."""
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="m-") as short:
        node = conftest.Node(Path(short) / "n", conftest.host.machine(mig_gpus=(7,)))
        answers = {}
        async with node.driver(), node.kubelet() as calls:
            for kind, claim in PREPARED.items():
                reference = node.claims.add(claim)
                answer = (await calls.prepare(reference))[reference.uid]
                assert not answer.error, f"{kind}: {answer.error}"
                answers[kind] = [
                    [*d.request_names, d.pool_name, d.device_name, *d.cdi_device_ids] for d in answer.devices
                ]
            shutil.copy(node.plugins / "checkpoint.json", out)
        shutil.copy(node.root / "hardware.json", out)
        put_json(out / "claims.json", {"objects": PREPARED, "answers": answers, "boot_id": node.boot_id})

        class Probe:
            def discover(self) -> probes.Discovered:
                return probes.Discovered(node.machine)

        await inventories.Inventory.take(Probe(), known_devices.File(out))
        (out / "devices.lock").unlink()
        uuids = [gpu.uuid for gpu in node.machine.gpus]
        health = {uuid: model.Health(uuid, {}) for uuid in uuids}
        for i, kind in enumerate(("xid", "unavailable", *model.TOLD)):
            uuid = uuids[i % len(uuids)]
            health[uuid] = model.event(health[uuid], probes.Event(uuid, kind, 79), 1_700_000_000 + i)
        health[uuids[7]] = model.event(health[uuids[7]], probes.Event(uuids[7], "xid", 94), 1_700_000_100, (4, 2))
        health[uuids[1]] = dataclasses.replace(
            health[uuids[1]], ecc_uncorrected=3, links=frozenset({0, 5}), fabric=True
        )
        files = kept.Files(kept.Faults(out / kept.FILE, node.boot_id), taints.Times(out / taints.FILE))
        files.keep(health)
        clearing.RequestFolder(out / clearing.FOLDER).ask(uuids[0])


async def write_cluster(out: Path) -> None:
    """Let a whole scheduler start a gang and two lone pods and refuse two gangs; keep what the API server has then."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=3") as home:
            await home.start()
            await home.create(*(live.pod(f"run-{i}", "run", 2, rank=str(i), expected_seconds="600") for i in range(2)))
            await home.create(live.pod("lone", claim="two"))
            await home.bound("run-0", "run-1", "lone")
            await home.create(*(live.pod(f"wait-{i}", "wait", 2, required_level="rack") for i in range(2)))
            await home.create(*(live.pod(f"never-{i}", "never", 9) for i in range(9)))
            for name, phase in (("run", "Running"), ("wait", "Waiting"), ("never", "Rejected")):
                await home.until(lambda name=name, phase=phase: has_phase(home, name, phase))
            kinds = ("pods", "resourceclaims", "gangplacements")
            store = {
                kind: [
                    item
                    for storage, some in home.server.store.objects.items()
                    if kind in storage
                    for item in some.values()
                ]
                for kind in kinds
            }
            put_json(out / "cluster.json", store)


async def has_phase(home: live.Cluster, name: str, phase: str) -> bool:
    """Return whether a gang's record says so."""
    found = await home.placement(f"gang-{name}")
    return found is not None and found.get("status", {}).get("phase") == phase


def write_placement(out: Path) -> None:
    """Write the record of a plan with a whole GPU, a share, a partition, and a device of another pool."""
    rows = {
        "whole": (Allocation("gpu.muster.dev", "n0", "gpu-0", "gpus"),),
        "share": (Allocation("gpu.muster.dev", "n0", "gpu-1", "gpus", "share-1", (("milli", 250),)),),
        "mig": (Allocation("gpu.muster.dev", "n0", "gpu-7-mig-1g10gb-19-0", "gpus"),),
        "other": (Allocation("net.example.com", "fabric", "port-1", "nics"),),
    }
    planned = tuple(
        plans.PlannedPod(
            i, "worker", f"w-{i}", f"pod-uid-{i}", "n0", (plans.PlannedClaim(f"c-{kind}", f"uid-{i}", some),)
        )
        for i, (kind, some) in enumerate(rows.items())
    )
    identity = observed_gangs.Identity("ml", "jobset-train", "JobSet")
    owner = pods.Owner("jobset.x-k8s.io/v1alpha2", "JobSet", "train", "owner-uid")
    role = Role("worker", 4, requests.PodRequest(gpus=1))
    gang = observed_gangs.ObservedGang(identity, owner, Gang(identity.key, (role,), tenant="red", priority=7))
    made = plans.Plan(
        identity,
        planned,
        12,
        "decision-12",
        "r0",
        "rack",
        400_000,
        (("waste", 3), ("span", 1)),
        ("r1: 4 more",),
        "asked",
    )
    item = gang_placement.body(gang, made, 5, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", 1.7e9, 600.0)
    item["status"] = gang_placement.status(item, gang_placement.Phase.RUNNING, "", "runs in rack r0")
    read = gang_placement.read_plan(item)
    put_json(out / "placement.json", {"object": item, "plan": dataclasses.asdict(read)})


def run(*arguments: object) -> None:
    """Run ``muster-sim``."""
    assert simulator.cli.main([str(argument) for argument in arguments]) == 0


DOCUMENTS = {
    "quotas": {
        "tenants": [
            {"name": "a", "nominal": 24, "borrow": 8},
            {"name": "b", "nominal": 8},
            {"name": "chat", "nominal": 8},
        ]
    },
    "faults": {
        "gpuMtbfS": 9e5,
        "nodeMtbfS": 4e6,
        "domainMtbfS": 2e7,
        "domainLevel": "rack",
        "repairS": 1800.0,
        "checkpointS": 600.0,
        "restartS": 60.0,
        "maintenance": [{"domain": "training", "startS": 50_000.0, "noticeS": 3600.0, "durationS": 7200.0}],
    },
}


def write_documents(out: Path) -> None:
    """Write documents of every kind, each with what this release reads in it."""
    out.mkdir()
    for name in policies.names():
        (out / f"policy-{name}.yaml").write_text(policies.text(name))
    run("fleet", "export", "demo", "--output", out / "fleet.yaml")
    run("fleet", "export", "demo", "--format", "json", "--output", out / "fleet.json")
    shutil.copy("tests/data/workload.yaml", out)
    for name, spec in DOCUMENTS.items():
        document = {"apiVersion": "muster.dev/v1alpha1", "kind": name.title(), "spec": spec}
        (out / f"{name}.yaml").write_text(yaml.safe_dump(document, sort_keys=False))
    paths = {"levels": ["block", "rack"], "nodes": {"node-1": ["b0", "r3"], "node-2": ["b0", ""]}}
    text = yaml.safe_dump({"apiVersion": "muster.dev/v1alpha1", "kind": "FabricPaths", **paths}, sort_keys=False)
    (out / "fabric.yaml").write_text(text)
    drawn = synthetic.generate(synthetic.read(out / "workload.yaml"), np.random.default_rng(3))
    read = {
        **{f"policy-{name}": policies.load(name).model_dump(mode="json", by_alias=True) for name in policies.names()},
        "quotas": [dataclasses.asdict(quota) for quota in settings.quotas(out / "quotas.yaml")],
        "faults": dataclasses.asdict(settings.broken(out / "faults.yaml")),
        "workload": synthetic.read(out / "workload.yaml").model_dump(mode="json", by_alias=True),
        "drawn": {"sha256": drawn.sha256},
        "fabric": dataclasses.asdict(fabric_file.read(out / "fabric.yaml")),
    }
    put_json(out / "read.json", read)


def write_simulator(out: Path) -> None:
    """Write traces in our own columns, and the folder of a replay."""
    out.mkdir()
    documents = out.parent / "documents"
    run("trace", "generate", documents / "workload.yaml", out / "all.csv", "--seed", 3)
    run("trace", "convert", out / "all.csv", out / "jobs.csv", "--head", 120)
    (out / "all.csv").unlink()
    run("trace", "convert", "tests/data/jobs.csv", out / "roles.csv")
    options = ("--fleet", documents / "fleet.yaml", "--load", 40, "--queue", "easy", "--preempt")
    files = ("--quota", documents / "quotas.yaml", "--faults", documents / "faults.yaml")
    run("replay", out / "jobs.csv", *options, *files, "--out", out / "replay")
    shutil.rmtree(out / "replay/plots")
    (out / "replay/report.html").unlink()
    for binary in out.glob("replay/*.parquet"):
        binary.unlink()


PLAN = """\
apiVersion: muster.dev/v1alpha1
kind: Plan
spec:
  trace: ../simulator/jobs.csv
  fleet: ../documents/fleet.yaml
  queue: easy
  policy: muster
  cases:
  - {name: more machines, add: {hgx-h100: 4}, leastBandwidth: 80, patienceS: 3600}
  - {name: more jobs, load: 1.4, faults: ../documents/faults.yaml}
  - {name: quotas, quota: ../documents/quotas.yaml, preempt: true}
  - {name: an outage, outages: [{domain: training, start: 2h, duration: 1d}]}
  goal: wait p90 < 30min
  grow: hgx-h100
  growthPercent: 5
  price: 2.5
"""
TABLE = """\
Ticket,Crew,Queued,Duration (h),Cards
a,vision,2026-01-05 08:00:00,2,8
b,speech,2026-01-05 08:30:00,0.5,16
"""


def write_planner(out: Path) -> None:
    """Write a plan with every setting, and the column mapping of a table that is in no known format."""
    out.mkdir()
    (out / "plan.yaml").write_text(PLAN)
    (out / "table.csv").write_text(TABLE)
    given = "name=Ticket,tenant=Crew,submit=Queued,gpus=Cards"
    run("trace", "columns", out / "table.csv", "--columns", given, "--output", out / "columns.yaml")
    with contextlib.chdir(out):
        put_json(
            Path("read.json"), {"plan": plan_documents.read(Path("plan.yaml")).model_dump(mode="json", by_alias=True)}
        )


async def write_run_times(out: Path) -> None:
    """Keep what a leader writes into its ConfigMap after some gangs have ended."""
    runs, written = run_times.RunTimes(), asyncio.Queue()
    api = SimpleNamespace(patch=lambda path, body: written.put((path, body)))
    run_time_records.REST_S = 0.01
    keeper = asyncio.create_task(
        run_time_records.keep(api, "muster-system", SimpleNamespace(machine=SimpleNamespace(runs=runs)))
    )
    await asyncio.sleep(0)
    gang = Gang("g", (Role("worker", 2, requests.PodRequest(gpus=8)),), tenant="red", template="Job/nightly")
    for seconds in (600, 900, 7200):
        runs.learn(gang, seconds)
    path, body = await written.get()
    keeper.cancel()
    put_json(out / "run_times.json", {"path": path, **body})


POLICY = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust:
    gateways: ["spiffe://example.org/gateway"]
    trustDomains:
    - {name: example.org, bundle: {workloadApi: "unix:/run/spire/agent.sock"}}
    issuers:
    - {issuer: "https://kubernetes.default.svc", kind: ServiceAccount, keys: {apiServer: true}, audiences: [muster]}
    - {issuer: "https://login.example.org", kind: User, keys: {configMap: ml/keys/jwks}, audiences: [muster]}
  tenants:
  - name: research
    principals: ["spiffe://example.org/ns/research/**"]
    budget: {gpuHours: 500, period: week, over: refuse}
  rules:
  - {name: pay, when: request.tool == "pay", approval: {validS: 600, uses: 2}}
  - {name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}
  - name: chat
    when: principal.tenant == "research" && request.path.startsWith("/v1/")
    objective: interactive
    priority: -5
    rate: {requests: 50, perS: 10, burst: 60, each: tenant}
  pools:
  - {name: ml/chat, tenant: research, priorityClass: high, gpuHourCost: 2.5, partner: {pool: ml/prefill, level: rack}}
  - {name: ml/prefill}
  requirements:
  - {namespaces: ["ml-*"], knownIdentity: true, runtimeClasses: [kata]}
  degradation: {log: read-only, apiServerS: 300, identityProviderS: 7200, schedulerS: 120}
"""
EXAMPLES = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicyExamples
spec:
  examples:
  - name: research may chat
    principal: {id: "spiffe://example.org/ns/research/planner"}
    request: {path: /v1/chat, pool: ml/chat, model: llama}
    expect: {effect: allow, rule: chat, tenant: research}
  - name: nobody gets drafts
    request: {model: llama-draft}
    expect: {effect: deny, rule: no-drafts}
  - name: payments have their own rule
    request: {tool: pay}
    expect: {effect: allow, rule: pay}
"""


async def write_gateway(out: Path) -> None:
    """Decide requests by a policy, with an approval, and keep the audit log of that and of the cluster's objects."""
    out.mkdir()
    (out / "policy.yaml").write_text(POLICY)
    (out / "examples.yaml").write_text(EXAMPLES)
    now, policy = setups.NOW, policy_documents.read(out / "policy.yaml")
    planner = Credentials(authorization="Bearer planner")
    payment = GatewayRequest("POST", "tools", "/mcp", tool="pay", arguments='{"amount": 5}', credentials=planner)
    with tempfile.TemporaryDirectory() as temporary:
        folder, place = Path(temporary), Path(temporary, "log")
        integrator = integrations.Integrator(place, checkpoints.signing_key(folder / "key.pem"))
        journal = journals.Journal.open(place, "worker", durable=False)
        cluster = cluster_logs.ClusterLog(integrator, journal, now)
        for plural, items in json.loads((out.parent / "cluster/cluster.json").read_text()).items():
            kind = {"pods": "Pod", "resourceclaims": "ResourceClaim", "gangplacements": names.KIND}[plural]
            for item in items:
                await cluster.observe(item | {"kind": kind}, now)
        await journal.append(records.policy(hashlib.sha256(POLICY.encode()).hexdigest(), POLICY, now))
        (out / "run" / tickets.FOLDER).mkdir(parents=True)
        decider = setups.decider(folder, POLICY)
        decider.journal, decider.ask = journal, tickets.Tickets(out / "run" / tickets.FOLDER).ask
        for name in ("llama", "llama-draft"):
            await decider.decide(GatewayRequest("POST", "chat", "/v1/chat", model=name, credentials=planner), now)
        ticket = (await decider.decide(payment, now)).ticket
        item = approval_files.write_answer(out / "run", ticket, {"state": "Approved", "by": "ada"}, now + 5)
        answers = approval_objects.Answers(functools.partial(state_files.publish, out / "run"), journal)
        await answers.update({ticket: item}, now + 6)
        decider.knowledge.approvals = approvals.Approvals.load(answers.published)
        assert (await decider.decide(payment, now + 7)).outcome == "allowed"
        integrator.step(now + 8)
        cluster.save()
        journal.close()
        left = packed(path for path in (place / journals.FOLDER).glob(f"*{journals.SUFFIX}"))
        integrator.step(now + 9)
        integrator.close()
        (log,) = logs.open_logs(str(place))
        entries = [log.record(entry) for _, entry in log.all()]
        files = {str(path.relative_to(place)): packed([path])[path.name] for path in place.rglob("*") if path.is_file()}
        put_json(out / "audit.json", {"files": files, "journals": left, "records": entries})
        (out / "public.pem").write_bytes(checkpoints.write_public_key(checkpoints.public_key(folder / "key.pem")))
    spent = budgets.Budgets()
    for day in range(2):
        spent.add([accounts.Booking("ml/chat", "research", 3 * budgets.GPU_HOUR)], now + day * 86_400)
    spent.write(out / "budgets.json")
    put_json(out / "read.json", {"policy": policy.model_dump(mode="json", by_alias=True), "approval": item})


def packed(paths: Iterable[Path]) -> dict[str, str]:
    """Return binary files as text, by their names."""
    return {path.name: base64.b64encode(path.read_bytes()).decode() for path in paths}


PARTS = {
    "driver": (write_driver, "driver"),
    "cluster": (write_cluster, "cluster"),
    "placement": (write_placement, "cluster"),
    "run-times": (write_run_times, "cluster"),
    "documents": (write_documents, "documents"),
    "simulator": (write_simulator, "simulator"),
    "planner": (write_planner, "planner"),
    "gateway": (write_gateway, "gateway"),
}

if __name__ == "__main__":
    for chosen in sys.argv[2:] or PARTS:
        write, name = PARTS[chosen]
        if inspect.iscoroutine(started := write(Path(sys.argv[1], name))):
            asyncio.run(started)
