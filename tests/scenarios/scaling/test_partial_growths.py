"""A gang that runs gets some of its new pods, unless these would only wait for the others."""

import asyncio
from pathlib import Path

import pytest

from scheduler.controller.lifecycle import tracked_gangs
from scheduler.controller.lifecycle.views.capacity import partial_growths
from scheduler.core.gang import events
from scheduler.core.model import gangs, requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, plans
from tests.scenarios.differential import node_pools, sites
from tests.support import bodies, invariants, live, mock_clusters, scenarios
from tests.support.small_core import core, gang


def seen(kind: str, roles: dict[str, str], least: int = 0) -> observed_gangs.ObservedGang:
    """Return a gang of pods with names of one letter each, by role; a PodGroup may have several roles, as ``a, a-from-2``."""
    asked = tuple(gangs.Role(role, len(names), requests.PodRequest(gpus=4)) for role, names in roles.items())
    placed = [(role, index, name) for role, names in roles.items() for index, name in enumerate(names)]
    grouped = kind == "CompositePodGroup"
    members = tuple(
        observed_gangs.Member(
            rank, role, index, bodies.pod(name, uid=name, group=role.partition("-from-")[0] if grouped else "")
        )
        for rank, (role, index, name) in enumerate(placed)
    )
    identity = observed_gangs.Identity("ml", "g", kind)
    return observed_gangs.ObservedGang(
        identity, pods.Owner(), gangs.Gang("ml/g", asked, min_member=least), members, min_member=least
    )


@pytest.mark.parametrize(
    ("kind", "roles", "least", "start"),
    [
        ("Job", {"pods": "abcd"}, 0, "abc"),
        ("SigsPodGroup", {"pods": "ab", "pods-1": "cd"}, 2, "abc"),
        ("CompositePodGroup", {"ring-a": "abcd"}, 0, "abc"),
        ("CompositePodGroup", {"ring-a": "ab", "ring-b": "cd"}, 0, ""),
        ("CompositePodGroup", {"ring-a": "ab", "ring-b": "cd"}, 3, "abc"),
        ("CompositePodGroup", {"ring-a": "ab", "ring-b": "cd", "ring-b-from-2": "e"}, 4, ""),
        ("CompositePodGroup", {"ring-a": "ab", "ring-a-from-2": "cd"}, 2, "abc"),
        ("SigsPodGroup", {"pods": "abcd"}, 4, ""),
        ("JobSet", {"w": "cdef"}, 0, ""),
    ],
    ids=[
        "larger-job",
        "other-workers",
        "larger-group",
        "new-group",
        "new-group-of-one-or-more",
        "spare-pods-of-a-new-group",
        "spare-pods",
        "raised-minimum",
        "restarted-whole",
    ],
)
def test_new_pods_start_as_far_as_there_is_capacity_unless_they_belong_together(
    kind: str, roles: dict[str, str], least: int, start: str
) -> None:
    """Two pods ran, and there is room for one more."""
    machine = core()
    machine.handle(events.GangSubmitted(gang("other", 3)), 0)
    before = seen(kind, {next(iter(roles)): "ab"})
    assert before.gang is not None
    machine.handle(events.GangSubmitted(before.gang), 0)
    runs = tracked_gangs.TrackedGang(before, ranked=("a", "b"), plan=plans.Plan(before.identity, (), 1))
    part = partial_growths.find(machine, runs, seen(kind, roles, least))
    names = [member.pod.name for member in part.members] if part else []
    assert "".join(names) == start


@pytest.mark.parametrize("evicts", [False, True])
def test_segments_join_one_by_one_and_a_lost_pod_comes_back_without_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, evicts: bool
) -> None:
    """Three nodes hold three of the four segments."""

    def make(cluster: mock_clusters.MockCluster, name: str, rank: int) -> None:
        notes = {"rank": str(rank), "min_member": "2", "segment_size": "2", "segment_level": "node"}
        pod = live.pod(name, "ring", 8, "gpus-4", **notes)
        pod["metadata"]["labels"] = {"gang": "ring"}
        pod["spec"]["priority"] = 5
        cluster.create("pods", pod)

    def placed(cluster: mock_clusters.MockCluster) -> list[str]:
        """Return the names of the pods on each node."""
        nodes = {pod["metadata"]["name"]: pod["spec"].get("nodeName") for pod in cluster.pods("ring")}
        return sorted(
            "".join(sorted(name for name in nodes if nodes[name] == node)) for node in {*nodes.values()} - {None}
        )

    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.submit(mock_clusters.Gang("first", "bare", 1, 8, priority=0 if evicts else 9))
        cluster.submit(mock_clusters.Gang("second", "bare", 1, 8, priority=9))
        await asyncio.sleep(5)
        for rank, name in enumerate("abcdefgh"):
            make(cluster, name, rank)
        await asyncio.sleep(60)
        if not evicts:
            assert placed(cluster) == ["ab"]
            cluster.end("first")
            await asyncio.sleep(30)
        assert placed(cluster) == ["ab", "cd"]
        assert "each segment of 2 pods must fit in one node" in invariants.records(cluster)["gang-ring"][2]
        cluster.delete("pods", "c")
        await asyncio.sleep(10)
        make(cluster, "x", 2)
        await asyncio.sleep(15)
        assert placed(cluster) == ["ab", "dx"]
        cluster.end("second")
        await asyncio.sleep(30)
        assert placed(cluster) == ["ab", "dx", "ef"]

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=3")


@pytest.mark.slow
@pytest.mark.regression
@pytest.mark.parametrize("restart_s", [None, 600])
@pytest.mark.parametrize("removed", [False, True], ids=["drained", "removed"])
def test_replacements_wait_until_the_gang_can_regain_its_size(removed: bool, restart_s: int | None) -> None:
    async def play(site: sites.Site) -> None:
        job = await site.train("wide", 4, 8)
        for node in ("a0", "a1"):
            site.drain(node)
            if removed:
                site.cluster.delete("nodes", node)
        await site.wait_with_restart(900, restart_s)
        for node, running in (("a4", 2), ("a5", 4)):
            node_pools.join(site.cluster, node_pools.new_node(node, "a"))
            await site.wait(90)
            assert len(job.running()) == running

    sites.run(play, "aaaa")
