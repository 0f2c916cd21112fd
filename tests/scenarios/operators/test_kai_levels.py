"""The levels that a PodGroup of KAI requires: by an alias, and on a subgroup that has all the others below it."""

import asyncio
from pathlib import Path

import pytest

from scheduler.inputs.workloads.groups import unread_keys
from tests.scenarios.operators.batch_groups import KAI, STORAGE, group, make, marked, of_tasks, serve, started, subgroup
from tests.support import bodies, custom_resources, mock_clusters, scenarios


@pytest.mark.parametrize("above", [[("p", "", "block")], [("top",), ("p", "top", "block")]])
def test_a_parent_of_all_subgroups_keeps_its_level_beside_theirs(above: list[tuple[str, ...]]) -> None:
    listed = [*above, ("a", "p", "rack"), ("b", "p", "rack"), ("c", "p")]
    cluster = bodies.Cluster(group(KAI, {"subGroups": [subgroup(*each) for each in listed]}))
    seen = cluster.gang(*of_tasks(KAI, "abc"))
    assert seen.gang and seen.gang.constraint.required == "block"
    assert [role.constraint.required for role in seen.gang.roles] == ["rack", "rack", ""]
    assert not any(unread_keys.of(seen, cluster.objects))


@pytest.mark.parametrize("whole", [True, False], ids=["of the group", "of a subgroup"])
def test_an_alias_means_its_node_label(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, whole: bool) -> None:
    def levels(label: str) -> dict[str, object]:
        return {"spec": {"levels": [{"nodeLabel": "muster.dev/block"}, {"nodeLabel": label, "alias": "rack"}]}}

    async def play(cluster: mock_clusters.MockCluster) -> None:
        await custom_resources.install(cluster.home, "kai.scheduler/v1alpha1", "Topology", "Cluster", "topologies")
        await serve(cluster, KAI)
        cluster.create("topologies.kai.scheduler", {"metadata": {"name": "t"}, **levels("kubernetes.io/hostname")})
        own = subgroup("a", level="rack") | {"minMember": 2}
        spec = {"minMember": 2, "topologyConstraint": own["topologyConstraint"]} if whole else {"subGroups": [own]}
        cluster.create(STORAGE[KAI], {"metadata": {"name": "g"}, "spec": spec})
        for name in ("a-0", "a-1"):
            make(cluster, name, marked(KAI, "a"))
        await asyncio.sleep(40)
        assert not started(cluster), "each pod fills a node"
        cluster.patch("topologies.kai.scheduler", "t", levels("muster.dev/rack"))
        await asyncio.sleep(40)
        assert started(cluster) == "aa"

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=2")
