"""Pods whose volume is still to be made go where its storage driver has room."""

from typing import Any

import pytest

from tests.inputs.node_rules.csi_capacity import HOSTNAME, driver, free, home
from tests.support import live
from tests.support.cluster_nodes import nodes
from tests.support.statuses import notes
from tests.support.volumes import with_disk

__all__ = ["home"]  # fixtures


def on(*names: str) -> dict[str, Any]:
    return {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": list(names)}]}


async def test_a_pod_goes_where_its_volume_can_be_made(home: live.Cluster) -> None:
    names = await nodes(home)
    await driver(home, True)
    await free(home, "full", {"matchLabels": {HOSTNAME: names[0]}}, capacity="100Mi")
    await free(home, "scattered", on(names[1]), capacity="1Ti", maximumVolumeSize="100Mi")
    await free(home, "nowhere", None, capacity="1Ti")
    await home.start()
    pod = await with_disk(home, live.pod("w", claim="one"))
    await home.create(pod)
    assert "too little free storage of class disks" in " ".join(await home.until(lambda: notes(home, "w")))
    await free(home, "roomy", {**on(*names), "matchLabels": {HOSTNAME: names[3]}}, capacity="100Gi")
    assert await home.bound("w") == {"w": names[3]}


async def test_storage_that_nobody_measures_is_taken_to_suffice(home: live.Cluster) -> None:
    await driver(home, False)
    await free(home, "full", on(*(await nodes(home))), capacity="100Mi")
    await home.start()
    await home.create(await with_disk(home, live.pod("w", claim="one")))
    await home.bound("w")


async def test_pods_of_a_gang_share_the_nodes_with_capacity(home: live.Cluster) -> None:
    names = await nodes(home)
    await driver(home, True)
    for name in names[1:3]:
        await free(home, name, {"matchLabels": {HOSTNAME: name}}, capacity="100Gi")
    await home.start()
    await home.create(*[await with_disk(home, live.pod(f"w-{i}", "g", 2)) for i in range(2)])
    assert set((await home.bound("w-0", "w-1")).values()) == set(names[1:3])


@pytest.mark.parametrize("together", [True, False])
async def test_the_volumes_of_pods_that_start_together_fit_their_nodes(home: live.Cluster, together: bool) -> None:
    """All pods have GPUs on one node, and each volume alone could be made there."""
    names = await nodes(home)
    await driver(home, True)
    await free(home, "one", on(names[1]), capacity="1500Mi")
    await free(home, "two", on(names[2]), capacity="2500Mi", maximumVolumeSize="1Gi")
    await home.start()
    group = ("g", 3) if together else ()
    await home.create(*[await with_disk(home, live.pod(f"w-{i}", *group, claim="one")) for i in range(3)])
    assert sorted((await home.bound("w-0", "w-1", "w-2")).values()) == [names[1], names[2], names[2]]
    await home.create(await with_disk(home, live.pod("late", claim="one")))
    assert "disks of class disks, 1024 MiB a pod" in " ".join(await home.until(lambda: notes(home, "late")))


@pytest.mark.parametrize("more", [{"capacity": "1Gi"}, {"maximumVolumeSize": "1Gi"}])
async def test_the_volumes_of_one_pod_have_to_fit_together(home: live.Cluster, more: dict[str, str]) -> None:
    """The first would be made and tie the pod to a node without room for the second."""
    names = await nodes(home)
    await driver(home, True)
    await free(home, "both", on(*names[:2]), capacity="1500Mi")
    await home.start()
    pod, other = [await with_disk(home, live.pod(name, claim="one")) for name in ("w", "x")]
    pod["spec"]["volumes"].append(other["spec"]["volumes"][0] | {"name": "more"})
    await home.create(pod)
    assert "storage of class disks for its 2 volumes together" in " ".join(await home.until(lambda: notes(home, "w")))
    await free(home, "more", on(names[1]), **more)
    assert await home.bound("w") == {"w": names[1]}


async def test_storage_is_counted_where_only_one_role_needs_it(home: live.Cluster) -> None:
    names = await nodes(home)
    await driver(home, True)
    await free(home, "one", on(names[1]), capacity="1500Mi")
    await free(home, "two", on(names[2]), capacity="2500Mi")
    await home.start()
    workers = [await with_disk(home, live.pod(f"w-{i}", "g", 4, "one")) for i in range(1, 4)]
    await home.create(live.pod("w-0", "g", 4, "one"), *workers)
    assert sorted((await home.bound("w-1", "w-2", "w-3")).values()) == [names[1], names[2], names[2]]
