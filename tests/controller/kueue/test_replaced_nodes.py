"""Kueue's topology-aware scheduling replaces a failed node in the assignment of a Workload that stays admitted."""

from scheduler.common.apiserver import client, paths
from scheduler.inputs.workloads import well_known
from tests.controller.kueue.assigned_pods import JOB, assigned
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.fake_kueue import HOST, admit, home, job, state, workload_path

__all__ = ["home"]


async def assign(home: live.Cluster, hosts: list[str]) -> None:
    domains = [{"values": [host], "count": 1} for host in hosts]
    podset = {"name": "main", "count": len(hosts), "topologyAssignment": {"levels": [HOST], "domains": domains}}
    conditions = [{"type": kind, "status": "True"} for kind in ("QuotaReserved", "Admitted")]
    status = {"conditions": conditions, "admission": {"podSetAssignments": [podset]}}
    await home.api.patch(workload_path("ring", "status"), {"status": status}, client.MERGE)


async def test_the_next_pod_goes_to_the_new_node_and_the_others_stay(home: live.Cluster) -> None:
    """Also where that node is in another rack than the gang."""
    *hosts, spare = sorted(await nodes(home))
    labels = (await home.api.get(paths.of("v1", "nodes", "", spare)))["metadata"]["labels"]
    moved = {key: "other" for key in labels if key.endswith("rack")}
    assert moved
    await home.api.patch(paths.of("v1", "nodes", "", spare), {"metadata": {"labels": moved}}, client.MERGE)
    await home.start()
    owner = await job(home, "ring", 3)
    await admit(home, "ring", 3, dict.fromkeys(hosts, 1))
    await state(home, "ring", "Ready")
    await assign(home, hosts)
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    members = [assigned(f"ring-{index}", owner, index, host) for index, host in enumerate(hosts)]
    members.append(assigned("next", owner, 0, spare))
    for pod in members:
        pod["metadata"]["annotations"][well_known.KUEUE_PREFERRED] = "rack"
    await home.create(*members[:3])
    await home.bound("ring-0", "ring-1", "ring-2")
    await home.api.delete(paths.of("v1", "nodes", "", hosts[0]))
    await home.api.delete(paths.of("v1", "pods", "default", "ring-0"), grace_s=0)
    await assign(home, [*hosts[1:], spare])
    await home.create(members[3])
    assert await home.bound("next", "ring-1", "ring-2") == {"next": spare, "ring-1": hosts[1], "ring-2": hosts[2]}


async def test_assigned_nodes_are_found_by_their_hostname_label(home: live.Cluster) -> None:
    hosts = {f"host-{index}": node for index, node in enumerate(sorted(await nodes(home))[1:])}
    for host, node in hosts.items():
        await home.api.patch(paths.of("v1", "nodes", "", node), {"metadata": {"labels": {HOST: host}}}, client.MERGE)
    await home.start()
    owner = await job(home, "ring", 3)
    await admit(home, "ring", 3, dict.fromkeys(hosts, 1))
    await state(home, "ring", "Ready")
    await assign(home, list(hosts))
    await home.api.patch(JOB, {"spec": {"suspend": False}}, client.MERGE)
    await home.create(*(assigned(f"ring-{index}", owner, index, host) for index, host in enumerate(hosts)))
    assert list((await home.bound("ring-0", "ring-1", "ring-2")).values()) == list(hosts.values())
