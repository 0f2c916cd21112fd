"""No pod is planned where Kubernetes evicts it for a taint, while it could stay elsewhere: its successors would follow it."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.cluster_nodes import SLICES, nodes
from tests.support.statuses import notes

KEY = "example.com/repair"
ANY_EFFECT = {"key": KEY, "operator": "Exists"}
FOR_GOOD = ANY_EFFECT | {"effect": "NoExecute"}
TIMED = FOR_GOOD | {"tolerationSeconds": 60}
AT_ONCE = FOR_GOOD | {"tolerationSeconds": 0}


@pytest.mark.parametrize(
    ("effect", "tolerations", "stays"),
    [
        ("NoExecute", [TIMED], False),
        ("NoExecute", [ANY_EFFECT], False),
        ("NoExecute", [FOR_GOOD], True),
        ("NoExecute", [TIMED, FOR_GOOD], True),
        ("NoSchedule", [ANY_EFFECT], True),
        ("NoSchedule", [ANY_EFFECT | {"tolerationSeconds": 60}], True),
    ],
)
async def test_a_tainted_device_is_given_only_to_a_claim_that_may_keep_it(
    tmp_path: Path, effect: str, tolerations: list[Any], stays: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        for item in (await home.api.list(SLICES))[0]:
            for device in item["spec"].get("devices", ()):
                device["taints"] = [{"key": KEY, "effect": effect}] if device["name"] == "gpu-0" else []
            await home.api.patch(f"{SLICES}/{item['metadata']['name']}", {"spec": item["spec"]}, client.MERGE)
        await home.create(live.template("tolerant", 8, tolerations=tolerations))
        await home.start()
        await home.create(live.pod("p", claim="tolerant"))
        said = " ".join(await home.until(lambda: notes(home, "p")))
        assert ("GangPlanned" if stays else f"{KEY}:{effect}") in said
        assert any((await home.claims()).values()) is stays


async def tolerant_pod(home: live.Cluster, name: str, tolerations: list[Any], claim: str) -> None:
    pod = live.pod(name, claim=claim)
    pod["spec"]["tolerations"] = tolerations
    await home.create(pod)


async def taint(home: live.Cluster, node: str) -> None:
    taints = [{"key": KEY, "effect": "NoExecute"}]
    await home.api.patch(paths.of("v1", "nodes", name=node), {"spec": {"taints": taints}}, client.MERGE)


@pytest.mark.parametrize(
    ("tolerations", "stays"),
    [
        ([TIMED], False),
        ([TIMED, FOR_GOOD], False),
        ([ANY_EFFECT, TIMED], True),
        ([FOR_GOOD], True),
        ([AT_ONCE, {"operator": "Exists"}], False),
        ([AT_ONCE | {"key": ""}, ANY_EFFECT], False),
        ([FOR_GOOD, AT_ONCE | {"key": ""}], True),
    ],
)
async def test_a_node_that_would_evict_a_pod_is_its_last_choice(
    tmp_path: Path, tolerations: list[Any], stays: bool
) -> None:
    """For a node the first toleration that matches decides, and one without an effect holds."""
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await tolerant_pod(home, "first", [FOR_GOOD], "four")
        half_full = (await home.bound("first"))["first"]
        await home.stop()
        await taint(home, half_full)
        await home.start()
        await tolerant_pod(home, "p", tolerations, "four")
        assert ((await home.bound("p"))["p"] == half_full) is stays


@pytest.mark.parametrize(("seconds", "starts"), [(60, True), (0, False)])
async def test_the_only_node_takes_a_pod_that_may_stay_for_some_time(
    tmp_path: Path, seconds: int, starts: bool
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        await taint(home, *await nodes(home))
        await home.start()
        await tolerant_pod(home, "p", [FOR_GOOD | {"tolerationSeconds": seconds}], "eight")
        said = " ".join(await home.until(lambda: notes(home, "p")))
        assert ("GangPlanned" if starts else f"{KEY}:NoExecute") in said
