"""A topology spread that an unusable node holds back names that node."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.affinities import spread
from tests.support.cluster_nodes import HOSTNAME, SPECIAL, ZONE, label, nodes
from tests.support.statuses import notes
from tests.support.volumes import MODES, SIZE, storage, with_disk


async def test_the_reason_names_the_tainted_node_that_stays_empty(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        _, tainted = await nodes(home)
        taints = {"spec": {"taints": [{"key": "team", "value": "db", "effect": "NoSchedule"}]}}
        await home.api.patch(f"{paths.of('v1', 'nodes')}/{tainted}", taints, client.MERGE)
        await home.start()
        await home.create(spread(live.pod("a", claim="one"), HOSTNAME))
        await home.bound("a")
        await home.create(spread(live.pod("b", claim="one"), HOSTNAME))
        said = " ".join(await home.until(lambda: notes(home, "b")))
        assert f"also counts {tainted} (has taint team=db:NoSchedule)" in said and "nodeTaintsPolicy: Honor" in said


async def zonal_volume(home: live.Cluster, zone: str) -> None:
    """Make a claim `v` that is bound to a volume of one zone."""
    term = {"matchExpressions": [{"key": ZONE, "operator": "In", "values": [zone]}]}
    volume = {"capacity": SIZE, "accessModes": MODES, "hostPath": {"path": "/x"}}
    volume["nodeAffinity"] = {"required": {"nodeSelectorTerms": [term]}}
    await home.api.create(paths.of("v1", "persistentvolumes"), storage("PersistentVolume", "v", spec=volume))
    claim = {"accessModes": MODES, "volumeName": "v", "storageClassName": "", "resources": {"requests": SIZE}}
    path = paths.of("v1", "persistentvolumeclaims", "default")
    await home.api.create(path, storage("PersistentVolumeClaim", "v", spec=claim))


@pytest.mark.parametrize("trouble", ["tainted", "full"])
@pytest.mark.parametrize("zone", ["east", "west"])
async def test_a_spread_is_blamed_only_where_it_closes_the_zone_of_the_volume(
    tmp_path: Path, zone: str, trouble: str
) -> None:
    """The west takes no pod, and the east has one more than the west."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        _, west = await nodes(home)
        await label(home, ZONE, n0="east", n1="west")
        await home.start()
        if trouble == "full":
            other = live.pod("other", claim="eight")
            other["spec"]["nodeSelector"] = {ZONE: "west"}
            await home.create(other)
            await home.bound("other")
        else:
            await home.api.patch(paths.of("v1", "nodes", "", west), {"spec": {"taints": [SPECIAL]}}, client.MERGE)
        await zonal_volume(home, zone)
        await home.create(spread(live.pod("old", claim="one"), ZONE))
        assert await home.bound("old") != {"old": west}
        await home.create(await with_disk(home, spread(live.pod("new", claim="one"), ZONE), "v"))
        said = " ".join(await home.until(lambda: notes(home, "new")))
        assert f"{ZONE}={zone} (the nodes of its volume)" in " ".join((said, *home.further_causes("pod-new")))
        assert ("spread" in said.lower()) == (zone == "east"), said
        assert ("nodeTaintsPolicy: Honor" in said) == ((zone, trouble) == ("east", "tainted"))
