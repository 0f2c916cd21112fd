"""The admission check against the real Kueue: what a scripted planner answers becomes of Jobs."""

import asyncio
import contextlib
import dataclasses
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.controller.kueue import admission_check, check_controller
from scheduler.controller.messages import reservation_answer
from scheduler.controller.writer import fenced_client
from scheduler.core.model import names
from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.caches import KUEUE_KINDS
from scheduler.inputs.objects.kueue import Workload
from tests.patience import patient
from tests.testbed import clusters
from tests.testbed.assumptions import world
from tests.testbed.controllers import kueue, manifests

pytestmark = pytest.mark.timeout(1800)

DEPLOY = Path(__file__).resolve().parents[3] / "deploy" / "scheduler"
ACCOUNT = "system:serviceaccount:muster-system:muster-scheduler"  # with the rights of deploy/ and no others
RACK, HOST = "example.com/rack", "kubernetes.io/hostname"
START = reservation_answer.Start("job-ring", "7f3a", "rack r3, 2 nodes", "rack r3")


@dataclass
class Planner:
    """Answers what the script says, question after question; the last answer stands."""

    script: list[reservation_answer.Answer | None]
    asked: list[Workload] = field(default_factory=list)
    cancelled: list[str] = field(default_factory=list)
    controller: check_controller.Controller | None = None
    namespace: str = ""

    def reserve(self, workload: Workload) -> None:
        if workload.namespace != self.namespace:
            return  # left by another test
        answer = self.script[min(len(self.asked), len(self.script) - 1)]
        self.asked.append(workload)
        if answer is not None:
            assert self.controller is not None
            asyncio.get_running_loop().call_soon(self.controller.answer, workload.uid, answer)

    def cancel(self, uid: str) -> None:
        if uid in {request.uid for request in self.asked}:
            self.cancelled.append(uid)


@dataclass(frozen=True)
class Queue:
    """A namespace with a LocalQueue whose ClusterQueue requires our check."""

    here: world.World
    check: str
    muster: client.Client

    async def job(self, name: str = "ring", pods: int = 2, **metadata: Any) -> str:
        """Create a Job; returns its path."""
        container = {"name": "main", "image": "none", "resources": {"requests": {"cpu": "1"}}}
        spec = {"restartPolicy": "Never", "containers": [container], "schedulingGates": [{"name": names.GATE}]}
        template = {"metadata": metadata, "spec": spec}
        body = {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": name, "labels": {"kueue.x-k8s.io/queue-name": "main"}},
            "spec": {"parallelism": pods, "completions": pods, "suspend": True, "template": template},
        }
        path = paths.of("batch/v1", "jobs", self.here.namespace)
        await self.here.api.create(path, body)
        return f"{path}/{name}"

    async def workload(self) -> dict[str, Any]:
        path = paths.of(kueue.VERSION, "workloads", self.here.namespace)
        [item] = (await self.here.api.list(path))[0]
        return item

    async def active(self) -> bool:
        cluster_queue = await self.here.api.get(paths.of(kueue.VERSION, "clusterqueues", "", self.here.namespace))
        conditions = cluster_queue.get("status", {}).get("conditions", ())
        return any((condition["type"], condition["status"]) == ("Active", "True") for condition in conditions)

    async def pods(self) -> list[dict[str, Any]]:
        return (await self.here.api.list(self.here.path("pods")))[0]

    async def until(self, what: Callable[[], Awaitable[Any]], deadline_s: float = 20.0) -> Any:
        return await self.here.until(what, deadline_s)

    async def state(self, wanted: str, deadline_s: float = 20.0) -> dict[str, Any]:
        """Wait for a state of our check, and return its entry."""

        async def ask() -> Any:
            with contextlib.suppress(ValueError):  # no Workload yet
                for check in (await self.workload()).get("status", {}).get("admissionChecks", ()):
                    if check["name"] == self.check and check["state"] == wanted:
                        return check
            return None

        return await self.until(ask, deadline_s)

    async def condition(self, kind: str, status: str = "True", deadline_s: float = 20.0) -> Any:
        async def ask() -> Any:
            with contextlib.suppress(ValueError):
                conditions = (await self.workload()).get("status", {}).get("conditions", ())
                return [
                    condition for condition in conditions if (condition["type"], condition["status"]) == (kind, status)
                ]
            return None

        return await self.until(ask, deadline_s)


@pytest.fixture(scope="module")
def kueued(controlled: clusters.Cluster) -> clusters.Cluster:
    for file in ("namespace.yaml", "rbac.yaml", "kueue.yaml"):
        controlled.kubectl("apply", "--server-side", "-f", str(DEPLOY / file))
    return controlled


@pytest.fixture
async def queue(kueued: clusters.Cluster) -> AsyncIterator[Queue]:
    async with (
        await client.Client.connect(kueued.kubeconfig, acting_as=ACCOUNT) as muster,
        await client.Client.connect(kueued.kubeconfig) as api,
        world.World.open(kueued, api) as here,
    ):
        check = f"check-{here.namespace}"
        await asyncio.to_thread(kueue.queue, kueued, here.namespace, {"cpu": 4, "memory": "4Gi"}, check=check)
        made = Queue(here, check, muster)
        yield made
        await api.delete(paths.of("batch/v1", "jobs", here.namespace))

        async def empty() -> bool:
            """Delete what is left; the Job controller and Kueue do the same at the same time."""
            left = await made.pods()
            for pod in left:
                with contextlib.suppress(errors.ApiError):
                    await api.delete(here.path("pods", pod["metadata"]["name"]), grace_s=0)
            return not left

        await made.until(empty)


@contextlib.asynccontextmanager
async def checking(queue: Queue, planner: Planner, **desk: float) -> AsyncIterator[check_controller.Controller]:
    """Run the controller until the end of the block."""
    watched = informer_store.InformerStore(queue.muster, KUEUE_KINDS, lambda change: controller.changed(change))
    pen = fenced_client.FencedClient(queue.muster, 1, retry_timeout_s=0.0)
    controller = check_controller.Controller(pen, watched.served, planner, admission_check.CheckedWorkloads(**desk))
    planner.controller, planner.namespace = controller, queue.here.namespace
    tasks = [asyncio.create_task(watched.run()), asyncio.create_task(controller.run())]
    try:
        await watched.wait_synced(patient(10))
        yield controller
        assert not any(task.done() for task in tasks), [task for task in tasks if task.done()]
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def test_start_admits_the_job_and_its_pods_carry_the_plan(queue: Queue) -> None:
    planner = Planner([START])
    async with checking(queue, planner):
        await queue.until(queue.active)
        began = time.monotonic()
        await queue.job()
        entry = await queue.state("Ready")
        await queue.condition("Admitted")
        print(f"from the Job to Admitted: {time.monotonic() - began:.2f} s")
        assert entry["message"] == START.message and "requeueAfterSeconds" not in entry

        async def both() -> Any:
            return pods if len(pods := await queue.pods()) == 2 else None

        for pod in await queue.until(both):
            assert pod["metadata"]["labels"][names.GANG] == "job-ring"
            assert pod["metadata"]["annotations"][names.DECISION] == "7f3a"
            assert pod["metadata"]["annotations"][names.DOMAIN] == "rack r3" and "nodeSelector" not in pod["spec"]
        [asked] = planner.asked
        assert (asked.owner.kind, asked.owner.name) == ("Job", "ring")
        [podset] = asked.podsets
        assert (podset.count, podset.template.cpu_milli, podset.template.gates) == (2, 1000, (names.GATE,))
        assert planner.cancelled == []


async def test_wait_gives_quota_back_at_once_and_is_asked_again_after_the_delay(queue: Queue) -> None:
    planner = Planner(
        [reservation_answer.Wait("no rack can hold it; the closest fit is r3, which lacks 2 nodes", 5), START]
    )
    async with checking(queue, planner):
        await queue.job()
        entry = await queue.state("Retry")
        assert "lacks 2 nodes" in entry["message"]
        await queue.condition("Evicted")
        assert await queue.pods() == []
        await queue.condition("Admitted", deadline_s=40)
        assert len(planner.asked) == 2 and planner.cancelled == [planner.asked[0].uid]
        [entry] = (await queue.workload())["status"]["admissionChecks"]
        assert entry["state"] == "Ready"


async def test_reject_deactivates_the_workload(queue: Queue) -> None:
    planner = Planner([reservation_answer.Reject("even the empty fleet has no such device")])
    async with checking(queue, planner):
        await queue.job()

        async def inactive() -> Any:
            with contextlib.suppress(ValueError):
                return (await queue.workload())["spec"].get("active") is False
            return None

        await queue.until(inactive)
        await queue.condition("QuotaReserved", "False")
        assert await queue.pods() == [] and len(planner.asked) == 1
        text = (await queue.condition("Evicted"))[0]["message"] + str((await queue.workload())["status"])
        assert "no such device" in text


async def test_deactivation_drops_the_reservation(queue: Queue) -> None:
    planner = Planner([START])
    async with checking(queue, planner):
        await queue.job()
        await queue.condition("Admitted")
        workload = await queue.workload()
        path = paths.of(kueue.VERSION, "workloads", queue.here.namespace, workload["metadata"]["name"])
        await queue.here.api.patch(path, {"spec": {"active": False}})
        await queue.until(lambda: asyncio.sleep(0, planner.cancelled))
        assert planner.cancelled == [workload["metadata"]["uid"]]


async def test_deletion_drops_the_reservation(queue: Queue) -> None:
    planner = Planner([START])
    async with checking(queue, planner):
        path = await queue.job()
        await queue.condition("Admitted")
        uid = (await queue.workload())["metadata"]["uid"]
        await queue.here.api.delete(path, propagation="Background")
        await queue.until(lambda: asyncio.sleep(0, planner.cancelled))
        assert planner.cancelled == [uid]


async def test_a_reservation_lapses_while_another_check_is_pending(queue: Queue) -> None:
    other = f"other-{queue.here.namespace}"
    await manifests.apply(queue.here.api, [kueue.admission_check(other, "example.com/slow")])
    active = {"type": "Active", "status": "True", "reason": "Active", "message": "", "lastTransitionTime": _now()}
    body = {"apiVersion": kueue.VERSION, "kind": "AdmissionCheck", "metadata": {"name": other}}
    path = paths.of(kueue.VERSION, "admissionchecks", "", other, "status")
    await queue.here.api.apply(path, body | {"status": {"conditions": [active]}}, "example")
    both = {"admissionChecks": [{"name": queue.check}, {"name": other}]}
    path = paths.of(kueue.VERSION, "clusterqueues", "", queue.here.namespace)
    await queue.here.api.patch(path, {"spec": {"admissionChecksStrategy": both}})
    planner = Planner([START])
    async with checking(queue, planner, hold_s=2.0):
        await queue.job()
        await queue.state("Ready")
        entry = await queue.state("Pending")
        assert "not all pods were created within" in entry["message"]
        assert len(planner.cancelled) == 1


async def test_after_a_restart_the_planner_is_asked_again_and_only_the_message_changes(queue: Queue) -> None:
    async with checking(queue, Planner([START])):
        await queue.job()
        await queue.condition("Admitted")
    before = (await queue.workload())["status"]["admissionChecks"]
    planner = Planner([reservation_answer.Wait("not now")])
    async with checking(queue, planner, answer_s=0.5):
        await queue.until(lambda: asyncio.sleep(0, planner.asked))

        async def reworded() -> bool:
            expected = [before[0] | {"message": reservation_answer.NOTHING_KEPT}]
            return bool((await queue.workload())["status"]["admissionChecks"] == expected)

        await queue.until(reworded)
        assert before[0]["state"] == "Ready"


def node(name: str, rack: str) -> dict[str, Any]:
    """Return a node that is Ready although nobody runs it; long enough for one test."""
    labels = {RACK: rack, HOST: name, "example.com/pool": "a"}
    amount = {"cpu": "2", "memory": "8Gi", "pods": "10"}
    ready = {"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "", "lastHeartbeatTime": _now()}
    status = {"capacity": amount, "allocatable": amount, "conditions": [ready]}
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": status}


@pytest.fixture
async def racks(queue: Queue) -> AsyncIterator[list[str]]:
    """Two racks of two machines, which the queue's flavour is tied to by a Topology."""
    api, place = queue.here.api, paths.of("v1", "nodes")
    made = [node(f"{queue.here.namespace}-{rack}-{index}", rack) for rack in ("r1", "r2") for index in (0, 1)]
    for item in made:
        await api.create(place, item)
    topology = {"apiVersion": kueue.VERSION, "kind": "Topology", "metadata": {"name": queue.here.namespace}}
    await manifests.apply(api, [topology | {"spec": {"levels": [{"nodeLabel": RACK}, {"nodeLabel": HOST}]}}])
    flavor = paths.of(kueue.VERSION, "resourceflavors", "", queue.here.namespace)
    await api.patch(flavor, {"spec": {"nodeLabels": {"example.com/pool": "a"}, "topologyName": queue.here.namespace}})
    yield [item["metadata"]["name"] for item in made]
    for item in made:
        await api.delete(f"{place}/{item['metadata']['name']}")


async def test_an_assignment_of_kueue_is_handed_over_and_respected(queue: Queue, racks: list[str]) -> None:
    planner = Planner([dataclasses.replace(START, decision_id="")])
    async with checking(queue, planner):
        await queue.until(queue.active)
        await queue.job(pods=4, annotations={"kueue.x-k8s.io/podset-required-topology": RACK})
        entry = await queue.state("Ready")
        await queue.condition("Admitted")
        [podset] = planner.asked[0].podsets
        assert podset.request.required == RACK and podset.flavors == (queue.here.namespace,)
        assert podset.assignment is not None and podset.assignment.levels == (HOST,)
        assert sum(domain.count for domain in podset.assignment.domains) == 4
        hosts = [domain.values[0] for domain in podset.assignment.domains]
        assert len(hosts) == 2 and hosts in (racks[:2], racks[2:])
        [update] = entry["podSetUpdates"]
        assert "nodeSelector" not in update and update["annotations"][names.DOMAIN] == "rack r3"


async def test_a_check_with_parameters_is_not_active(queue: Queue) -> None:
    name = f"odd-{queue.here.namespace}"
    odd = kueue.admission_check(name)
    odd["spec"]["parameters"] = {"apiGroup": "example.com", "kind": "Config", "name": "x"}
    await manifests.apply(queue.here.api, [odd])
    async with checking(queue, Planner([START])):

        async def said() -> Any:
            check = await queue.here.api.get(paths.of(kueue.VERSION, "admissionchecks", "", name))
            return check.get("status", {}).get("conditions")

        [condition] = await queue.until(said)
        assert condition["status"] == "False" and "remove spec.parameters" in condition["message"]


def _now() -> str:
    return timestamps.timestamp(time.time())
