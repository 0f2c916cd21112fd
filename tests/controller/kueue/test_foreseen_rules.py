"""The check answers as the pods will be planned: by their spread, anti-affinity, volumes, tenant and priority class."""

from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from tests.support import fake_kueue, live
from tests.support.affinities import apart, labelled, running, spread
from tests.support.cluster_nodes import HOSTNAME, ZONE, label, nodes
from tests.support.fake_kueue import admit, job, shell, state, workload_path
from tests.support.volumes import local_disks, storage, with_disk

home = fake_kueue.home


async def ask(home: live.Cluster, count: int, *templates: dict[str, Any], owners: Any = None, **settings: Any) -> None:
    """Ask for a Workload with a pod set of each template; it is that of a Job, or with several of a PyTorchJob."""
    owner = await job(home, "ring", count, priority=100)
    await home.api.patch(
        paths.of("batch/v1", "jobs", "default", "ring"), {"spec": {"template": templates[0]}}, client.MERGE
    )
    if len(templates) > 1:
        owner |= {"apiVersion": "kubeflow.org/v1", "kind": "PyTorchJob"}
    sets = [
        {"name": name, "count": count, "template": pod} for name, pod in zip(("main", "more"), templates, strict=False)
    ]
    patch = {"metadata": {"ownerReferences": owners or [owner]}, "spec": {"podSets": sets}}
    await home.api.patch(workload_path("ring"), patch, client.MERGE)
    await home.start(**settings)
    await admit(home, "ring", count)


async def kept(home: live.Cluster) -> list[int]:
    """Return the number of the node that is kept for each pod."""
    await state(home, "ring", "Ready")
    [holding], every = shell(home).machine.placed_gangs, await nodes(home)
    return sorted(
        every.index(shell(home).compiled.topology.nodes[grant.node].name) for grant in holding.placement.grants
    )


@pytest.mark.parametrize("key", ["muster.dev/rack", "pool"], ids=["a level", "no level"])
async def test_a_spread_counts_the_pods_that_run(home: live.Cluster, key: str) -> None:
    await label(home, key, n0="a", n1="a", n2="b", n3="b")
    for number in range(3):
        await running(home, f"old-{number}", (await nodes(home))[0])
    await ask(home, 2, spread(labelled("web", "eight"), key))
    assert await kept(home) == [2, 3]


async def test_an_anti_affinity_holds_over_a_label_that_no_pod_has_named_before(home: live.Cluster) -> None:
    await label(home, "pool", n0="a", n1="a", n2="b", n3="a")
    await running(home, "old", (await nodes(home))[0])
    await ask(home, 1, apart(labelled("new"), "pool", "web"))
    assert await kept(home) == [2]


@pytest.mark.parametrize(("more", "used"), [({}, 2), ({"matchLabelKeys": ["replica-index"]}, 1)])
async def test_pod_sets_keep_apart_unless_only_their_pods_can_tell(home: live.Cluster, more: Any, used: int) -> None:
    await ask(home, 1, apart(labelled("master"), HOSTNAME, "worker", **more), labelled("worker"))
    assert len(set(await kept(home))) == used


async def test_pods_that_share_a_new_volume_need_one_zone(home: live.Cluster) -> None:
    await label(home, ZONE, n0="a", n1="a", n2="b", n3="b")
    zonal = storage("StorageClass", "disks", provisioner="example.com", volumeBindingMode="WaitForFirstConsumer")
    await home.api.create(paths.of("storage.k8s.io/v1", "storageclasses"), zonal)
    await ask(home, 3, await with_disk(home, labelled("web", "eight")))
    assert "no zone can hold" in (await state(home, "ring", "Retry"))["message"]


async def test_the_volume_of_one_pod_does_not_bind_its_group(home: live.Cluster) -> None:
    """Kueue puts pods that differ only in their volumes into one pod set, with the spec of the first."""
    await local_disks(home, 1)
    pods = [await with_disk(home, live.pod("a")), live.pod("b")]
    for pod in pods:
        pod["metadata"]["labels"] = {"kueue.x-k8s.io/pod-group-name": "job-ring"}
        pod["metadata"]["annotations"] = {
            "kueue.x-k8s.io/pod-group-total-count": "2",
            "kueue.x-k8s.io/role-hash": "main",
        }
        pod["spec"]["schedulingGates"].append({"name": "kueue.x-k8s.io/admission"})
    await home.create(*pods)
    owners = [{"apiVersion": "v1", "kind": "Pod", "name": name, "uid": name} for name in "ab"]
    await ask(home, 2, {"spec": pods[0]["spec"]}, owners=owners)
    assert len(set(await kept(home))) == 2


@pytest.mark.parametrize("sets", [1, 2], ids=["Job", "PyTorchJob"])
@pytest.mark.parametrize(("policy", "answer"), [("Never", "Retry"), ("PreemptLowerPriority", "Ready")])
async def test_others_leave_only_if_the_priority_class_allows_it(
    home: live.Cluster, sets: int, policy: str, answer: str
) -> None:
    high = {"metadata": {"name": "high"}, "value": 100, "preemptionPolicy": policy}
    await home.api.create(paths.of("scheduling.k8s.io/v1", "priorityclasses"), high)
    await home.start()
    await home.create(*map(live.pod, "abcd"))
    await home.bound(*"abcd")
    await home.stop()
    pod = labelled("web")
    pod["spec"]["priorityClassName"] = "high"
    await ask(home, 1, *[pod] * sets)
    await state(home, "ring", answer)
    assert sum(holding.gang.priority == 0 for holding in shell(home).machine.placed_gangs) == 3 + (policy == "Never")


async def test_the_templates_of_any_kind_name_tenant_protection_and_topology(home: live.Cluster) -> None:
    master, worker = labelled("master"), labelled("worker")
    for pod in (master, worker):
        pod["metadata"]["labels"][names.TENANT] = "research"
    master["metadata"]["annotations"] = {
        names.PREEMPTIBLE: "false",
        names.SEGMENT_SIZE: "2",
        names.SEGMENT_LEVEL: "node",
    }
    worker["metadata"]["annotations"] = {names.SPREAD_LEVEL: "node", names.SPREAD_MAX: "1"}
    await ask(home, 4, master, worker)
    assert len(set(await kept(home))) == 4
    [gang] = (holding.gang for holding in shell(home).machine.placed_gangs)
    assert (gang.tenant, gang.preemptible, gang.roles[0].segment.size) == ("research", False, 2)
