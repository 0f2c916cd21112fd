"""A topology spread that an unusable node holds back names that node."""

from pathlib import Path

from scheduler.apiserver import client, paths
from tests.kube import live
from tests.kube.cluster.test_pods_beside_others import nodes, notes
from tests.kube.cluster.test_refusals_foreseen import HOSTNAME, spread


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
