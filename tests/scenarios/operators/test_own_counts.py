"""MPIJobs, PyTorchJobs and RayClusters are gangs by their own counts. `tests/live` has the real operators."""

import asyncio
import itertools
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from scheduler.core.model import names
from tests.support import custom_resources, episodes, invariants, live, mock_clusters, scenarios
from tests.support.groups import job, running
from tests.support.operator_manifests import annotated, mpi_job, pytorch_job, ray_cluster, worker_group

LATE = {"launcherCreationPolicy": "WaitForWorkersReady"}
SCALES = {"enableInTreeAutoscaling": True}


class Owner:
    """Plays the operator of one object `g`; each pod with GPUs fills a node."""

    def __init__(self, mock_cluster, item):
        self.cluster, self.item, self._numbers = mock_cluster, item, itertools.count()
        self.storage = f"{item['kind'].lower()}s.{item['apiVersion'].partition('/')[0]}"

    def create(self):
        uid = self.cluster.create(self.storage, self.item)["metadata"]["uid"]
        self.reference = {key: self.item[key] for key in ("apiVersion", "kind")} | {"name": "g", "uid": uid}

    def pod(self, role, name, labels, gpus=True, owner=None):
        pod = live.pod(name)
        pod["metadata"]["labels"] = {"gang": "g", "role": role, **labels} | ({} if gpus else {"driver": "yes"})
        pod["metadata"]["ownerReferences"] = [(owner or self.reference) | {"controller": True}]
        if not gpus:
            del pod["spec"]["resourceClaims"]
        self.cluster.create("pods", pod)

    def replicas(self, role, indices):
        for index in indices:
            labels = {"job-name": "g", "replica-type": role, "replica-index": str(index)}
            self.pod(role, f"g-{role}-{index}", {f"training.kubeflow.org/{key}": labels[key] for key in labels})

    def launcher(self, gpus=False):
        spec = {"template": {"spec": {"containers": []}}}
        own = self.cluster.store.get("jobs.batch", "default", "g-launcher")
        own = own or self.cluster.create("jobs.batch", {"metadata": {"name": "g-launcher"}, "spec": spec})
        owner = {"apiVersion": "batch/v1", "kind": "Job", "name": "g-launcher", "uid": own["metadata"]["uid"]}
        labels = {"training.kubeflow.org/job-name": "g", "training.kubeflow.org/job-role": "launcher"}
        self.pod("launcher", f"g-launcher-x{next(self._numbers)}", labels, gpus, owner)

    def ray(self, group, count=1, replica=None):
        for host in range(count):
            labels = {"ray.io/cluster": "g", "ray.io/group": group}
            if replica is not None:
                labels |= {"ray.io/worker-group-replica-index": str(replica), "ray.io/replica-host-index": str(host)}
            self.pod(group, f"g-{group}-x{next(self._numbers)}", labels, gpus=group != "headgroup")

    def scale(self, **replicas):
        groups = self.item["spec"]["workerGroupSpecs"]
        for group in groups:
            group["replicas"] = replicas.get(group["groupName"], group["replicas"])
        self.cluster.patch(self.storage, "g", {"spec": {"workerGroupSpecs": groups}})

    def delete(self, role, count=None):
        for pod in [pod for pod in self.cluster.pods("g") if pod["metadata"]["labels"]["role"] == role][:count]:
            self.cluster.delete("pods", pod["metadata"]["name"])

    async def bound(self, after_s=15):
        """Return how many pods of each role run, once the scheduler has had time."""
        await asyncio.sleep(after_s)
        alive = (pod for pod in self.cluster.pods("g") if invariants.alive(pod) and pod["spec"].get("nodeName"))
        return Counter(pod["metadata"]["labels"]["role"] for pod in alive)

    def events(self):
        return {event["reason"] for event in self.cluster.of("events")}


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    mock_clusters.quiet_scheduler(monkeypatch)

    @asynccontextmanager
    async def with_owner(item, nodes):
        settings = {"extended_resources": "nvidia.com/gpu=gpu.muster.dev"}
        async with episodes.running_cluster(tmp_path, f"hgx-h100={nodes}", settings) as mock_cluster:
            await custom_resources.install(mock_cluster.home, item["apiVersion"], item["kind"])
            await asyncio.sleep(1)
            owner = Owner(mock_cluster, item)
            owner.create()
            yield owner

    return with_owner


def min_available(count):
    return {"runPolicy": {"schedulingPolicy": {"minAvailable": count}}}


@pytest.mark.parametrize(
    ("spec", "workers"),
    [({}, 0), (min_available(3), 3), (min_available(4), 0), (min_available(3) | LATE, 0)],
    ids=["whole", "elastic", "minAvailable means the workers", "the launcher waits for all"],
)
async def test_four_mpi_workers_on_three_nodes(cluster, spec, workers):
    async with cluster(mpi_job("g", 4, **spec), 3) as mpi:
        mpi.replicas("worker", range(4))
        assert await mpi.bound() == Counter(worker=workers)


async def test_a_launcher_waits_for_its_workers_and_is_evicted_with_them(cluster):
    async with cluster(mpi_job("g", 2), 2) as mpi:
        await job(mpi.cluster, "first")
        mpi.replicas("worker", range(2))
        mpi.launcher()
        assert await mpi.bound(60) == {}
        mpi.cluster.end("first")
        assert await mpi.bound() == {"launcher": 1, "worker": 2}
        await job(mpi.cluster, "urgent", priority=9)
        assert await mpi.bound() == {}


async def test_a_launcher_with_gpus_has_the_first_rank(cluster):
    async with cluster(mpi_job("g", 2, 8, runLauncherAsWorker=True), 3) as mpi:
        mpi.replicas("worker", range(2))
        assert await mpi.bound() == {}
        mpi.launcher(gpus=True)
        assert await mpi.bound() == {"launcher": 1, "worker": 2}
        ranks = {
            pod["metadata"]["annotations"][names.PLANNED_RANK]: pod["metadata"]["name"] for pod in mpi.cluster.pods("g")
        }
        assert ranks == {"0": "g-launcher-x0", "1": "g-worker-0", "2": "g-worker-1"}


async def test_workers_keep_capacity_for_a_late_launcher_with_gpus(cluster):
    async with cluster(mpi_job("g", 2, 8, **LATE), 3) as mpi:
        await job(mpi.cluster, "first")
        mpi.replicas("worker", range(2))
        assert await mpi.bound() == {}
        mpi.cluster.end("first")
        assert await mpi.bound() == {"worker": 2}
        await job(mpi.cluster, "next")
        mpi.launcher(gpus=True)
        assert (await mpi.bound(), running(mpi.cluster, "next")) == ({"launcher": 1, "worker": 2}, 0)

        await job(mpi.cluster, "urgent", 2, priority=9)
        mpi.cluster.end("next")
        assert await mpi.bound() == {}
        mpi.launcher(gpus=True)
        mpi.replicas("worker", range(2))
        mpi.cluster.end("urgent")
        assert await mpi.bound(30) == {"launcher": 1, "worker": 2}


async def test_nothing_stays_reserved_for_a_launcher_that_has_come(cluster):
    async with cluster(mpi_job("g", 2, 8, **LATE), 4) as mpi:
        mpi.replicas("worker", range(2))
        assert await mpi.bound() == {"worker": 2}
        mpi.launcher(gpus=True)
        await job(mpi.cluster, "next")
        assert (await mpi.bound(), running(mpi.cluster, "next")) == ({"launcher": 1, "worker": 2}, 1)


async def test_workers_do_not_start_in_a_domain_that_is_too_small_for_their_late_launcher(cluster):
    async with cluster(annotated(mpi_job("g", 2, 8, **LATE), {names.REQUIRED_LEVEL: "rack"}), 3) as mpi:
        await scenarios.in_racks_of_two(mpi.cluster)
        mpi.replicas("worker", range(2))
        assert await mpi.bound() == {}
        assert "later stages" in scenarios.message(mpi.cluster, "mpijob-g")


async def test_workers_that_outlive_their_job_can_be_preempted(cluster):
    """By default the MPI operator does not delete them."""
    async with cluster(mpi_job("g", 2), 2) as mpi:
        mpi.replicas("worker", range(2))
        assert await mpi.bound() == {"worker": 2}
        mpi.cluster.patch(mpi.storage, "g", {"status": {"conditions": [{"type": "Succeeded", "status": "True"}]}})
        await job(mpi.cluster, "next")
        await mpi.cluster.restart()
        assert await mpi.bound(200) == {"worker": 2}
        await job(mpi.cluster, "urgent", 2, priority=9)
        assert (await mpi.bound(), running(mpi.cluster, "urgent")) == ({}, 2)


async def test_a_suspended_job_keeps_no_devices(cluster):
    async with cluster(pytorch_job("g", 1), 2) as torch:
        torch.replicas("master", [0])
        torch.replicas("worker", [0])
        await job(torch.cluster, "next", 2)
        torch.cluster.patch(torch.storage, "g", {"spec": {"runPolicy": {"suspend": True}}})
        torch.delete("master")
        torch.delete("worker")
        assert (await torch.bound(5), running(torch.cluster, "next")) == ({}, 2)


@pytest.mark.parametrize(("least", "started"), [(3, {"master": 1, "worker": 2}), (4, {})])
async def test_an_elastic_pytorch_job_starts_with_its_master(cluster, least, started):
    async with cluster(pytorch_job("g", 3, elasticPolicy={"minReplicas": least, "maxReplicas": 4}), 3) as torch:
        torch.replicas("worker", range(3))
        torch.replicas("master", [0])
        assert await torch.bound() == started


@pytest.mark.parametrize(
    ("command", "pods"),
    [
        (["torchrun", "--nnodes=4", "train.py"], 0),
        (["sh", "-c", "torchrun --nnodes $NODES train.py"], 0),
        (["torchrun", "--nnodes", "2:4", "train.py"], 3),
        (["torchrun", "--nnodes=$(PET_NNODES)", "train.py"], 3),
    ],
    ids=["fixed", "not known", "a range", "the operator's"],
)
async def test_torchruns_own_number_of_nodes_goes_before_the_elastic_policy(cluster, command, pods):
    item = pytorch_job("g", 3, elasticPolicy={"minReplicas": 1, "maxReplicas": 64})
    item["spec"]["pytorchReplicaSpecs"]["Worker"]["template"]["spec"]["containers"][0]["command"] = command
    async with cluster(item, 3) as torch:
        torch.replicas("worker", range(3))
        torch.replicas("master", [0])
        assert (await torch.bound()).total() == pods


@pytest.mark.parametrize(("policy", "movable"), [({}, True), ({"restartPolicy": "Never"}, False)])
async def test_a_job_that_would_fail_is_not_moved(cluster, policy, movable):
    item = pytorch_job("g", 0)
    item["spec"]["pytorchReplicaSpecs"]["Master"] |= policy
    async with cluster(item, 1) as torch:
        torch.replicas("master", [0])
        assert await torch.bound() == {"master": 1}
        assert [each.gang.movable for each in scenarios.machine(torch.cluster).placed_gangs] == [movable]


async def test_a_worker_that_has_succeeded_is_not_waited_for(cluster):
    async with cluster(pytorch_job("g", 1), 2) as torch:
        torch.replicas("master", [0])
        torch.replicas("worker", [0])
        await job(torch.cluster, "next")
        torch.cluster.patch("pods", "g-worker-0", {"status": {"phase": "Succeeded"}}, "status")
        assert (await torch.bound(), running(torch.cluster, "next")) == ({"master": 1}, 1)


async def test_running_pods_become_a_gang_when_their_kind_is_watched(tmp_path, monkeypatch):
    """So it is after an upgrade, or once Muster has the permission."""
    mock_clusters.quiet_scheduler(monkeypatch)
    async with episodes.running_cluster(tmp_path, "hgx-h100=2", {}) as mock_cluster:
        torch = Owner(mock_cluster, pytorch_job("g", 1))
        torch.reference = mock_cluster.controller("kubeflow.org/v1", "PyTorchJob", "g")
        torch.replicas("master", [0])
        assert await torch.bound() == {"master": 1}
        torch.replicas("worker", [0])
        assert await torch.bound() == {"master": 1, "worker": 1}
        await custom_resources.install(mock_cluster.home, "kubeflow.org/v1", "PyTorchJob")
        torch.create()
        for pod in mock_cluster.pods("g"):
            mock_cluster.patch(
                "pods",
                pod["metadata"]["name"],
                {"metadata": {"ownerReferences": [torch.reference | {"controller": True}]}},
            )
        await mock_cluster.restart()
        assert await torch.bound(200) == {"master": 1, "worker": 1}
        assert [each.gang.name for each in scenarios.machine(mock_cluster).placed_gangs] == ["default/pytorchjob-g"]


@pytest.mark.parametrize(
    ("spec", "a", "b", "started"),
    [
        ({}, {}, {}, {}),
        ({}, {"minReplicas": 1}, {"minReplicas": 2}, {"headgroup": 1, "a": 1, "b": 2}),
        (SCALES, {"minReplicas": 1}, {"minReplicas": 2}, {"headgroup": 1, "a": 1, "b": 2}),
        (SCALES, {"minReplicas": 2}, {"minReplicas": 2}, {}),
        (SCALES, {}, {"minReplicas": 2}, {"headgroup": 1, "a": 1, "b": 2}),
    ],
    ids=["fixed size", "no autoscaler", "minimums fit", "minimums do not fit", "a group without a minimum"],
)
async def test_two_groups_of_two_ray_workers_on_three_nodes(cluster, spec, a, b, started):
    groups = worker_group("a", 2, **a), worker_group("b", 2, **b), worker_group("off", 2, suspend=True)
    async with cluster(ray_cluster("g", *groups, **spec), 3) as ray:
        for group, count in (("headgroup", 1), ("a", 2), ("b", 2)):
            ray.ray(group, count)
        assert await ray.bound() == started


async def test_a_ray_cluster_scales_from_zero_and_back(cluster):
    item = ray_cluster("g", worker_group("a", 0), worker_group("b", 0), **SCALES)
    async with cluster(annotated(item, {names.REQUIRED_LEVEL: "rack"}), 3) as ray:
        ray.ray("headgroup")
        assert await ray.bound() == {"headgroup": 1}
        ray.scale(b=1)
        ray.ray("b")
        assert await ray.bound() == {"headgroup": 1, "b": 1}
        ray.scale(a=4)
        ray.ray("a", 4)
        assert await ray.bound() == {"headgroup": 1, "a": 2, "b": 1}
        ray.scale(b=0)
        ray.delete("b")
        assert await ray.bound() == {"headgroup": 1, "a": 3}
        await job(ray.cluster, "next", 3)
        ray.scale(a=0)
        ray.delete("a")
        assert (await ray.bound(5), running(ray.cluster, "next")) == ({"headgroup": 1}, 3)
        assert not ray.events() & {"GangInvalid", "GangEvicted", "GangIncomplete"}


@pytest.mark.parametrize("spec", [{}, SCALES], ids=["by hand", "by the autoscaler"])
async def test_a_replica_with_several_hosts_joins_whole(cluster, spec):
    async with cluster(ray_cluster("g", worker_group("a", 1, numOfHosts=2), **spec), 4) as ray:
        ray.ray("headgroup")
        ray.ray("a", 2, replica=0)
        await job(ray.cluster, "other")
        ray.scale(a=2)
        ray.ray("a", 2, replica=1)
        assert await ray.bound() == {"headgroup": 1, "a": 2}
        ray.cluster.end("other")
        assert await ray.bound() == {"headgroup": 1, "a": 4}

        await job(ray.cluster, "urgent", priority=9)
        assert await ray.bound() == {"headgroup": 1, "a": 2}


async def test_the_head_of_ray_outlives_the_eviction_of_its_workers(cluster):
    async with cluster(ray_cluster("g", worker_group("a", 2, minReplicas=2)), 2) as ray:
        ray.ray("headgroup")
        ray.ray("a", 2)
        await job(ray.cluster, "urgent", priority=9)
        ray.ray("a", 2)
        assert await ray.bound() == {"headgroup": 1}
        ray.cluster.end("urgent")
        assert await ray.bound() == {"headgroup": 1, "a": 2}
