"""Drawn queues and workloads: a real Kueue admits the same ones in the same order, in the same flavors."""

import asyncio
import json
import os
import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from simulator.planning.kueue import admissions, documents, objects, quota_trees
from tests.patience import patient
from tests.simulator.planning import kueue_cases
from tests.testbed import clusters, fixtures
from tests.testbed.controllers import controller, kueue

pytestmark = [pytest.mark.slow, pytest.mark.testbed, pytest.mark.timeout(1800), pytest.mark.xdist_group("kueue-order")]

BATCHES = int(os.environ.get("MUSTER_KUEUE_BATCHES", "1"))
"""Of 20 cases each, a minute or more apiece: 10 for the 200 cases whose answers `test_kueue_orders` has."""

ASSUMED = "Workload assumed in the cache"
REFUSED = "Could not admit Workload"
ATTEMPT = "Attempting to schedule workload"
HEADS = "Obtained heads"
RETRY = "Attempting to move workloads"
IDLE_CYCLES = 20
QUIET_S = 2.5
"""Kueue looks again at what did not fit a second after the last change."""


@pytest.fixture(scope="module")
def kueued(kubernetes_version: str) -> Iterator[clusters.Cluster]:
    """A cluster whose Kueue writes down what it admits."""
    fixtures.require(real_nodes=False)
    plain = controller.start

    def started(home: controller.Cluster, wanted: controller.Controller) -> controller.Running:
        return plain(home, replace(wanted, flags=(*wanted.flags, "--zap-log-level=2")))

    with clusters.Cluster(clusters.Options(version=kubernetes_version)).start() as home:
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(controller, "start", started)
            kueue.start(home, frameworks=["batch/job"])
        asyncio.run(made(home, [kueue_cases.named("ResourceFlavor", name, {}) for name in kueue_cases.FLAVORS]))
        yield home


async def made(home: clusters.Cluster, objects: list[dict[str, Any]]) -> None:
    async with await client.Client.connect(home.kubeconfig) as api:
        await make(api, objects)


def path(item: dict[str, Any]) -> str:
    plural = "clusterqueues" if item["kind"] == "ClusterQueue" else f"{item['kind'].lower()}s"
    return paths.of(kueue.VERSION, plural, item["metadata"].get("namespace", ""))


async def make(api: client.Client, objects: list[dict[str, Any]]) -> None:
    """Create objects, a few at a time."""
    some = asyncio.Semaphore(16)

    async def create(item: dict[str, Any]) -> None:
        async with some:
            await api.create(path(item), item)

    await asyncio.gather(*map(create, objects))


async def fill(home: clusters.Cluster, number: int, batch: str) -> list[dict[str, Any]]:
    """Make everything, the flavor of the batch last; return it as the cluster has it."""
    cases = [
        kueue_cases.drawn(case, batch) for case in range(number * kueue_cases.CASES, (number + 1) * kueue_cases.CASES)
    ]
    queues = [item for objects, _ in cases for item in objects]
    gate = kueue_cases.named("ResourceFlavor", batch, {})
    async with await client.Client.connect(home.kubeconfig) as api:
        await make(api, queues)
        for wave in range(kueue_cases.WAVES):
            await make(api, [workloads[wave] for _, workloads in cases])
            ended = int(time.time())
            while int(time.time()) == ended:  # creation times have whole seconds
                await asyncio.sleep(0.05)
        listed = await workloads_of(api, batch)
        await make(api, [gate])
    return [*(kueue_cases.named("ResourceFlavor", name, {}) for name in kueue_cases.FLAVORS), gate, *queues, *listed]


async def workloads_of(api: client.Client, batch: str) -> list[dict[str, Any]]:
    listed, _ = await api.list(paths.of(kueue.VERSION, "workloads", batch))
    return [{"kind": "Workload", **item} for item in listed]


@dataclass(frozen=True)
class Log:
    """What Kueue wrote down: a JSON object for each event, by its message."""

    lines: list[dict[str, Any]]

    def said(self, message: str, batch: str = "") -> list[dict[str, Any]]:
        """Return the events with a message; of one namespace, if it is named."""
        events = [line for line in self.lines if line["msg"].startswith(message)]
        return [event for event in events if not batch or event["workload"]["namespace"] == batch]

    def names(self, message: str, batch: str) -> list[str]:
        """Return the workloads that events are about."""
        return [f"{batch}/{event['workload']['name']}" for event in self.said(message, batch)]


def logged(file: Path) -> Log:
    """Read the events that matter here."""
    kept = (ASSUMED, REFUSED, ATTEMPT, HEADS, RETRY)
    lines = file.read_text(errors="replace").splitlines()
    return Log([json.loads(line) for line in lines if any(f'"msg":"{message}' in line for message in kept)])


def is_over(log: Log, batch: str, count: int) -> bool:
    """Return whether Kueue has admitted as many as are expected, or nobody in many cycles."""
    admitted = log.said(ASSUMED, batch)
    last = max((event["schedulingCycle"] for event in log.said(HEADS)), default=0)
    since = max((event["schedulingCycle"] for event in admitted), default=last)
    return len(admitted) >= count or last - since > IDLE_CYCLES


def decided(log: Log, batch: str, ours: admissions.Scheduler) -> list[objects.Admitted]:
    """Run as many cycles as Kueue did.

    Kueue looks again at what did not fit a second after some changes. On a busy machine that is in the middle of a cycle, so
    these moments are taken from its log. So are the ClusterQueues that became active while the first cycle had begun.
    """
    heads = {event["schedulingCycle"]: event["ts"] for event in log.said(HEADS)}
    first = log.said(ATTEMPT, batch)[0]["schedulingCycle"]
    present = {e["clusterQueue"]["name"] for e in log.said(ATTEMPT, batch) if e["schedulingCycle"] == first}
    late = {name: dict(line.waiting) for name, line in ours.pending_queues.items() if name not in present}
    for name in late:
        ours.pending_queues[name].waiting.clear()
    admitted = []
    for cycle in range(first, max(heads) + 1):
        admitted += [decision.admitted for decision in ours.cycle()]
        while late:
            name, waiting = late.popitem()
            ours.pending_queues[name].waiting |= waiting
        again = [e for e in log.said(RETRY) if heads[cycle] <= e["ts"] < heads.get(cycle + 1, "9")]
        for line in ours.pending_queues.values():
            if line.node.root.name in {event["rootCohort"] for event in again}:
                line.retry()
    return admitted + [decision.admitted for decision in ours.settle()]


@pytest.mark.parametrize("number", range(BATCHES))
def test_a_real_kueue_admits_the_same_workloads_in_the_same_order(
    kueued: clusters.Cluster, tmp_path: Path, number: int
) -> None:
    batch = f"batch-{number}"
    kueued.kubectl("create", "namespace", batch)
    dump = asyncio.run(fill(kueued, number, batch))
    (tmp_path / "dump.json").write_text(json.dumps({"kind": "List", "items": dump}))
    setup = documents.read([tmp_path / "dump.json"])
    ours = admissions.Scheduler(setup)
    for workload in setup.workloads:
        ours.add(workload)
    file = kueued.parts.parts["kueue"].log
    soon = admissions.Scheduler(setup)
    for workload in setup.workloads:
        soon.add(workload)
    count = len(list(soon.settle()))
    deadline = time.monotonic() + patient(60)
    while not is_over(logged(file), batch, count) and time.monotonic() < deadline:
        time.sleep(1)
    time.sleep(QUIET_S)  # nothing more may come

    log = logged(file)
    expected = decided(log, batch, ours)
    roots = {node.name: node.root.name for node in quota_trees.build(setup)}
    queues = {workload.name: roots[workload.queue] for workload in setup.workloads}
    refused = {queues[name] for name in log.names(REFUSED, batch)}  # the API server did not take it in time

    def by_root(names: list[str]) -> dict[str, list[str]]:
        """Return the order within each tree of Cohorts; between two of them there is none."""
        return {root: [name for name in names if queues[name] == root] for root in set(queues.values()) - refused}

    real, simulated = by_root(log.names(ASSUMED, batch)), by_root([held.workload.name for held in expected])
    assert {root: names for root, names in real.items() if names != simulated[root]} == {}, simulated
    assert len(refused) <= len(real) // 4, "the machine is too busy for a comparison"
    assert sum(map(len, real.values())) > kueue_cases.CASES
    compared = {held.workload.name: held.flavors for held in expected if queues[held.workload.name] in real}
    assert asyncio.run(flavors(kueued, batch, compared)) == compared
    kueued.kubectl("delete", "namespace", batch, "--wait=false")  # those that wait would be looked at again and again


async def flavors(home: clusters.Cluster, batch: str, names: Iterable[str]) -> dict[str, Any]:
    """Return the flavors that workloads got; Kueue writes them a moment after its decision."""
    deadline = time.monotonic() + patient(20)
    async with await client.Client.connect(home.kubeconfig) as api:
        while True:
            got = {
                f"{batch}/{item['metadata']['name']}": tuple(
                    each["flavors"] for each in item["status"]["admission"]["podSetAssignments"]
                )
                for item in await workloads_of(api, batch)
                if "admission" in item.get("status", {})
            }
            if set(names) <= set(got) or time.monotonic() > deadline:
                return {name: got.get(name) for name in names}
            await asyncio.sleep(0.5)
