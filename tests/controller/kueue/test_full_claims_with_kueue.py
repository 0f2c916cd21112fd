"""The admission check foresees that Kubernetes reserves a shared claim for at most 256 pods."""

from scheduler.common.apiserver import paths
from tests.patience import until
from tests.support import live
from tests.support.fake_kueue import admit, home, job, says, shell, state
from tests.support.other_drivers import DRIVER, ENTRY, publish, reserve

__all__ = ["home"]


async def share(home: live.Cluster, consumers: int) -> None:
    """Start with a claim of another driver that has so many consumers."""
    theirs = live.device_class(DRIVER)
    theirs["spec"]["selectors"] = [{"cel": {"expression": f"device.driver == '{DRIVER}'"}}]
    await home.api.create(paths.of(paths.RESOURCE, "deviceclasses"), theirs)
    await publish(home, "all", allNodes=True)
    claim = live.template("channel", 1, DRIVER)
    claim |= {"kind": "ResourceClaim", "spec": claim["spec"]["spec"]}
    await home.api.create(paths.of(paths.RESOURCE, "resourceclaims", "default"), claim)
    await reserve(home, consumers)
    await home.start()


async def ask(home: live.Cluster, name: str, pods: int) -> None:
    await job(home, name, pods, resourceClaims=[*live.pod("x", claim="one")["spec"]["resourceClaims"], ENTRY])
    await admit(home, name, pods)


async def test_a_workload_waits_until_the_claim_has_capacity_for_all_its_pods(home: live.Cluster) -> None:
    await share(home, 254)
    await ask(home, "ring", 3)
    assert await says(home, "ring", "this one is for 254 already and for 3 more") == "Retry"
    assert not shell(home).machine.placed_gangs
    await reserve(home, 253)
    await until(lambda: len(shell(home).cache.claim("default", "channel").reserved) == 253)
    await admit(home, "ring", 3)
    await state(home, "ring", "Ready")


async def test_the_capacity_that_a_workload_was_promised_is_not_promised_again(home: live.Cluster) -> None:
    await share(home, 253)
    await ask(home, "first", 2)
    await state(home, "first", "Ready")
    await ask(home, "second", 2)
    assert await says(home, "second", "this one is for 255 already and for 2 more") == "Retry"
