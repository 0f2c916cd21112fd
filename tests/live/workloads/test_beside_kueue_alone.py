"""Every job that finishes under the real Kueue alone also finishes behind it with Muster.

Both get the same drawn jobs at the same time, each in a namespace with its own three nodes. The test plays the kubelets:
a job succeeds once all its pods have run together for its run time, and continues from there after an eviction.
"""

import asyncio
import random
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field, replace

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import audit, doomed, queued_jobs, queues, sites, teams, work
from tests.patience import patient
from tests.testbed import clusters
from tests.testbed.controllers import kueue, manifests
from tests.testbed.fleet import presets

FLEET = presets.Fleet("sides", presets.blocks(1, 2, "hgx-h100", 3), presets.DEVICE_PLUGIN)
MEMBERS = list(FLEET.members())
SIDECAR = "example.com/sidecar"
INJECTOR = {"apiVersion": "admissionregistration.k8s.io/v1", "metadata": {"name": "sidecar"}}
SLACK_S = 12
"""How much of its execution limit a job can lose."""
HIGH = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1000}


@dataclass(frozen=True)
class Job:
    """An urgent job has a higher priority, and is submitted when Muster runs another."""

    name: str
    pods: int
    gpus: int
    run_s: float
    is_limited: bool = False
    has_sidecar: bool = False
    node: int | None = None
    is_urgent: bool = False


@dataclass(frozen=True)
class Case:
    """`ready_s` is the timeout of ``waitForPodsReady``, which deactivates a Workload the second time.

    Muster must evict the first job of `order`, and complete these jobs in that order.
    """

    jobs: tuple[Job, ...]
    quota: int = 24
    strategy: str = "BestEffortFIFO"
    is_cordoned: bool = True
    ready_s: int = 1800
    order: tuple[str, ...] = ()


BESIDE_IDLE_GPUS = (
    Job("first", 1, 2, 35, node=0),
    Job("second", 1, 2, 35, node=1),
    Job("gang", 2, 8, 2),
    Job("small", 1, 2, 2, is_limited=True),
)
"""A gang waits for the only two nodes, on whose free GPUs a job with a limit fits."""

URGENT = Job("urgent", 2, 8, 25 + patient(SLACK_S), is_urgent=True)
"""It runs for longer than any other job's execution limit."""

PREEMPTED = (Job("low", 2, 8, 20, is_limited=True), URGENT, Job("later", 2, 8, 2))


def drawn(seed: int) -> Case:
    rng = random.Random(seed)
    shapes = [(1, 1), (1, 2), (1, 4), (1, 8), (2, 4), (2, 8), (3, 8)]
    jobs = (
        Job(f"j{number}", *rng.choice(shapes), rng.choice((2, 5, 20)), rng.random() < 0.5, rng.random() < 0.4)
        for number in range(8)
    )
    strategy = rng.choice(("BestEffortFIFO", "StrictFIFO"))
    return Case(tuple(jobs), rng.choice((24, 48)), strategy, rng.random() < 0.5, rng.choice((15, 30)))


def with_evictions(seed: int) -> Case:
    """Draw long jobs with execution limits, an urgent one that needs all nodes, and enough quota to leave it to Muster."""
    case = drawn(seed)
    first = (replace(job, pods=min(job.pods, 2), run_s=20, is_limited=True) for job in case.jobs[:3])
    return replace(case, jobs=(*first, replace(URGENT, pods=2 if case.is_cordoned else 3), *case.jobs[3:5]), quota=96)


CASES = {
    "beside idle GPUs": Case(BESIDE_IDLE_GPUS),
    "beside idle GPUs, in order": Case(BESIDE_IDLE_GPUS, strategy="StrictFIFO", ready_s=15),
    **{f"seed {seed}": drawn(seed) for seed in (1, 2, 3)},
    "preempted with a limit": Case(PREEMPTED, quota=32, ready_s=15, order=("low", "later")),
    **{f"evictions {seed}": with_evictions(seed) for seed in (4, 5)},
}


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        queues.start_kueue(made, frameworks=("batch/job",))
        made.start((), "--preempt=execute")
        yield made
        print(audit.replayed(made.audit))


@pytest.fixture(params=CASES)
def case(request: pytest.FixtureRequest, site: sites.Site) -> Case:
    chosen, last = CASES[request.param], [MEMBERS[2].name, MEMBERS[5].name]
    requeues = {"backoffLimitCount": 1, "backoffBaseSeconds": 2}
    settings = {"resources": {}, "waitForPodsReady": {"timeout": f"{chosen.ready_s}s", "requeuingStrategy": requeues}}
    site.home.parts.stop("kueue")
    kueue.start(site.home, frameworks=("batch/job",), settings=settings)
    site.home.kubectl("cordon" if chosen.is_cordoned else "uncordon", *last)
    return chosen


def injector() -> list[JsonDict]:
    """Return a policy that gives labelled pods a container of which their Workload knows nothing."""
    requests = 'Object.spec.containers.resources{requests: {"cpu": "2"}}'
    added = f'Object.spec.containers{{name: "sidecar", image: "none", resources: {requests}}}'
    change = {"expression": f"Object{{spec: Object.spec{{containers: [{added}]}}}}"}
    rule = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
    spec = {
        "matchConstraints": {"resourceRules": [rule], "objectSelector": {"matchLabels": {SIDECAR: "true"}}},
        "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": change}],
        "reinvocationPolicy": "Never",
    }
    binding = {"kind": "MutatingAdmissionPolicyBinding", "spec": {"policyName": "sidecar"}}
    return [INJECTOR | {"kind": "MutatingAdmissionPolicy", "spec": spec}, INJECTOR | binding]


@dataclass
class Side:
    """One namespace with its queue and nodes. `outcomes` has the jobs that have succeeded, or can no longer."""

    team: teams.Team
    nodes: list[presets.Member]
    outcomes: dict[str, str] = field(default_factory=dict)
    worked_s: Counter[str] = field(default_factory=Counter)
    _seen_at: dict[frozenset[str], float] = field(default_factory=dict)

    async def create_queue(self, case: Case, check: str) -> None:
        name = self.team.name
        queue = kueue.cluster_queue_of(name, {queues.GPU: case.quota}, check)
        queue["spec"] |= {"queueingStrategy": case.strategy, "preemption": {"withinClusterQueue": "LowerPriority"}}
        flavor = kueue.flavor(name) | {"spec": {"nodeLabels": {work.RACK: self.nodes[0].rack}}}
        await manifests.apply(self.team.api, [flavor, queue, kueue.local_queue(name, queues.QUEUE, name)])

    async def submit(self, job: Job) -> None:
        selector = {} if job.node is None else {"kubernetes.io/hostname": self.nodes[job.node].name}
        priority = {"priorityClassName": "high"} if job.is_urgent else {}
        spec = queued_jobs.job_spec(job.pods, job.gpus, nodeSelector=selector, **priority) | {"backoffLimit": 0}
        spec["template"]["metadata"]["labels"] = {SIDECAR: str(job.has_sidecar).lower()}
        limit = (
            {"kueue.x-k8s.io/max-exec-time-seconds": f"{job.run_s + patient(SLACK_S):.0f}"} if job.is_limited else {}
        )
        await self.team.apply(queued_jobs.job(job.name, queues.QUEUE, spec, labels=limit))

    async def advance(self, jobs: list[Job]) -> None:
        workloads = await queued_jobs.workloads(self.team)
        for job in (each for each in jobs if each.name in workloads and each.name not in self.outcomes):
            if finished := queued_jobs.true(workloads[job.name]).get("Finished"):
                self.outcomes[job.name] = finished["reason"]
            elif workloads[job.name]["spec"].get("active") is False:
                self.outcomes[job.name] = "Deactivated"
            elif "Admitted" in queued_jobs.true(workloads[job.name]):
                await self._run(job)

    async def _run(self, job: Job) -> None:
        pods = await queued_jobs.running(self.team, job.name)
        if len(pods) == job.pods:
            assert all(len(pod["spec"]["containers"]) == 1 + job.has_sidecar for pod in pods)
            uids, now = frozenset(pod["metadata"]["uid"] for pod in pods), time.monotonic()
            self.worked_s[job.name] += now - self._seen_at.get(uids, now)
            self._seen_at[uids] = now
            if self.worked_s[job.name] >= job.run_s:
                await errors.ignore_not_found(queued_jobs.succeed(self.team, pods))

    async def evicted(self) -> set[str]:
        """Return the jobs that Muster has evicted."""
        events = (each for each in await self.team.list("v1", "events") if each["reason"] == "GangEvicted")
        return {each["involvedObject"]["name"] for each in events if each["involvedObject"]["kind"] == "Job"}

    @property
    def succeeded(self) -> set[str]:
        return {name for name, outcome in self.outcomes.items() if outcome == "Succeeded"}


async def test_every_job_that_finishes_under_kueue_alone_finishes_with_muster(
    site: sites.Site, case: Case, api: client.Client
) -> None:
    await manifests.apply(api, [*injector(), HIGH])
    async with teams.Team.open(site, api, managed=False) as unmanaged, teams.Team.open(site, api) as managed:
        alone, muster = sides = Side(unmanaged, MEMBERS[:3]), Side(managed, MEMBERS[3:])
        await alone.create_queue(case, "")
        await muster.create_queue(case, queues.CHECK)
        await asyncio.sleep(2)
        due, submitted, deadline = list(case.jobs), list[Job](), time.monotonic() + patient(240)
        while time.monotonic() < deadline:
            if due and (muster.worked_s or not due[0].is_urgent):
                submitted.append(due.pop(0))
                await asyncio.gather(*(each.submit(submitted[-1]) for each in sides))
            await asyncio.sleep(1)
            await asyncio.gather(*(each.advance(submitted) for each in sides))
            evicted = await muster.evicted()
            if len(alone.outcomes) == len(case.jobs) and alone.succeeded.union(evicted, case.order) <= {
                *muster.outcomes
            }:
                break
        print(f"Kueue alone: {alone.outcomes}; with Muster: {muster.outcomes}")
        assert alone.succeeded and alone.succeeded <= muster.succeeded, await managed.story()
        assert set(muster.outcomes.values()) == {"Succeeded"}
        assert evicted <= muster.succeeded and bool(evicted) == any(job.is_urgent for job in case.jobs)
        assert evicted >= set(case.order[:1])
        assert tuple(name for name in muster.outcomes if name in case.order) == case.order
        workloads = await queued_jobs.workloads(managed)
        assert not any(workloads[name]["status"].get("requeueState") for name in evicted)


async def test_a_job_that_muster_moves_is_requeued_and_gets_its_new_node(site: sites.Site, api: client.Client) -> None:
    site.home.kubectl("cordon", MEMBERS[5].name)
    in_rack = {work.RACK: MEMBERS[3].rack}

    async def run(team: teams.Team, item: JsonDict) -> str:
        await team.apply(item)
        [pod] = await team.until(lambda: queued_jobs.running(team, item["metadata"]["name"]), doomed.PATIENCE_S)
        return str(pod["spec"]["nodeName"])

    def outside_kueue(name: str, gpus: int) -> JsonDict:
        return work.job(name, 1) | {"spec": queued_jobs.job_spec(1, gpus, nodeSelector=in_rack)}

    site.stop_muster()
    site.start_muster("--preempt=execute", "--move-after-s=5")
    async with teams.Team.open(site, api) as team:
        await Side(team, MEMBERS[3:]).create_queue(Case(()), queues.CHECK)
        spec = queued_jobs.job_spec(1, 4) | {"backoffLimit": 0}
        before = await run(team, queued_jobs.job("small", queues.QUEUE, spec, annotations={names.RESUMABLE: "true"}))
        assert await run(team, outside_kueue("filler", 4)) == before
        elsewhere = await run(team, outside_kueue("other", 4))
        await queued_jobs.succeed(team, await queued_jobs.running(team, "filler"))
        assert await run(team, outside_kueue("large", 8)) == before
        [pod] = await team.until(lambda: queued_jobs.running(team, "small"))
        requeued = queued_jobs.true((await queued_jobs.workloads(team))["small"])["Requeued"]
        assert (pod["spec"]["nodeName"], requeued["reason"]) == (elsewhere, "Preempted")
