"""What `doctor` says of nodes and ownership in a cluster that other programs serve too."""

import datetime

import pytest

from dra_driver.simulation import simulated_probe
from scheduler.common.apiserver import paths
from scheduler.core.model import claims, names
from scheduler.core.model.resource_slices import node_slices
from scheduler.programs.installation import connections, device_protection, ownership_findings
from tests.programs.installation import clusters_in_use
from tests.programs.installation.clusters_in_use import NVIDIA

PLUGIN = {"nvidia.com/gpu": "8"}
READY = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)


async def said(api, *subjects, after_s=600):
    installation = connections.Installation(api, "muster-system", "muster-scheduler", "muster-scheduler")
    now = READY + datetime.timedelta(seconds=after_s)
    return [finding async for finding in connections.examine(installation, now) if finding.subject in subjects]


async def test_a_driver_that_stands_by_everywhere_is_fine_and_the_first_step_is_named(api):
    await clusters_in_use.node(api, "a", allocatable=PLUGIN)
    for name in "bc":
        await clusters_in_use.node(api, name)
    await clusters_in_use.publish(api, "b", NVIDIA)
    await clusters_in_use.pod(api, "train", "c", {"nvidia.com/gpu": "1"})
    for name in "abc":
        await clusters_in_use.driver_pod(api, name)
    driver, *nodes = await said(api, "driver", "nodes")
    assert (driver.verdict, driver.observation) == ("ok", "is standing by on 3 nodes and serves none yet")
    assert "kubectl label node a nvidia.com/gpu.deploy.device-plugin=false" in driver.remedy
    assert [(each.verdict, each.observation) for each in nodes] == [
        ("ok", "the driver is standing by on a: a device plugin offers nvidia.com/gpu"),
        ("ok", "the driver is standing by on b: the DRA driver gpu.nvidia.com publishes GPUs"),
        ("ok", "the driver is standing by on c: pods still hold nvidia.com/gpu from a device plugin"),
    ]


async def test_simulated_gpus_are_a_warning_that_names_their_nodes(api):
    for name in "ab":
        await clusters_in_use.node(api, name)
    await clusters_in_use.publish(api, "a")
    form = node_slices.features_of_kubernetes_version(37, partitionable=True, consumable=True)
    for number, item in enumerate(
        node_slices.encode_node_as_slices(simulated_probe.machine("l40s-8", "b"), 1, form, claims.DRIVER)
    ):
        await api.create(paths.of(paths.RESOURCE, "resourceslices"), item | {"metadata": {"name": f"b-{number}"}})
    [finding] = await said(api, "simulation")
    assert finding.verdict == "warn" and finding.observation.startswith("the GPUs of b are simulated")


async def test_device_plugins_without_the_driver_are_no_fault(api):
    await clusters_in_use.node(api, "a", allocatable=PLUGIN)
    assert [(each.verdict, each.observation) for each in await said(api, "driver", "nodes", "ownership", "policy")] == [
        (
            "ok",
            "Muster's own driver is not running on any node; Muster schedules the GPUs that device plugins advertise on 1 node",
        ),
        ("ok", "on a: a device plugin offers nvidia.com/gpu"),
    ]


@pytest.mark.parametrize(("after_s", "verdict"), [(10, "warn"), (600, "fail")])
async def test_a_driver_that_publishes_nothing_without_a_reason_is_broken(api, after_s, verdict):
    await clusters_in_use.node(api, "a")
    await clusters_in_use.driver_pod(api, "a")
    assert [each.verdict for each in await said(api, "nodes", after_s=after_s)] == [verdict]


@pytest.mark.parametrize(
    ("events", "verdict"),
    [
        ({"StandingBy": "2100-01-02", "TookOver": "2100-01-01"}, "ok"),
        ({"StandingBy": "2100-01-01", "TookOver": "2100-01-02"}, "fail"),
        ({"StandingBy": "2000-01-01"}, "fail"),  # of an earlier pod
    ],
)
async def test_the_last_event_of_the_driver_explains_what_the_api_does_not_show(api, events, verdict):
    await clusters_in_use.node(api, "a")
    await clusters_in_use.driver_pod(api, "a")
    for reason, day in events.items():
        event = {"metadata": {"name": reason.lower()}, "involvedObject": {"kind": "Node", "name": "a"}}
        event |= {"reason": reason, "message": "a plugin may be restarting", "lastTimestamp": f"{day}T00:00:00Z"}
        await api.create(paths.of("v1", "events", "default"), event)
    [finding] = await said(api, "nodes")
    assert finding.verdict == verdict and ("may be restarting" in finding.observation) == (verdict == "ok")


async def test_nvidias_devices_do_not_hide_a_driver_that_is_not_ready(api):
    await clusters_in_use.node(api, "a")
    await clusters_in_use.publish(api, "a", NVIDIA)
    await clusters_in_use.pod(api, "muster-system/driver", "a", labels={"app.kubernetes.io/name": "muster-dra-driver"})
    assert [each.verdict for each in await said(api, "driver")] == ["warn"]


async def test_gpus_that_two_programs_offer_are_a_warning(api):
    for name, offered in (("a", PLUGIN), ("b", None), ("c", None)):
        await clusters_in_use.node(api, name, allocatable=offered)
        await clusters_in_use.publish(api, name)
    await clusters_in_use.publish(api, "b", NVIDIA)
    plugin, driver, served = await said(api, "nodes")
    assert plugin.verdict == "warn" and "GPUs of a, where a device plugin offers" in plugin.observation
    assert driver.verdict == "warn" and f"GPUs of b, where the DRA driver {NVIDIA}" in driver.observation
    assert "docs/reference/gpu-nodes.md" in plugin.remedy and served.observation == "Muster's driver serves 1 node"


@pytest.mark.parametrize(
    ("selector", "taints", "verdict"),
    [
        ({"driver": claims.DRIVER}, [], "ok"),
        ({"driver": claims.DRIVER, "pool": "a"}, [], "ok"),
        ({"driver": NVIDIA}, [], "warn"),
        ({"driver": claims.DRIVER, "device": "gpu-0"}, [], "warn"),
        (None, [clusters_in_use.OWNED], "ok"),
        (None, [], "warn"),
    ],
)
async def test_musters_devices_are_owned_only_if_each_has_the_taint(api, selector, taints, verdict):
    await clusters_in_use.node(api, "a")
    await clusters_in_use.publish(api, "a", taints=taints)
    if selector:
        await clusters_in_use.rule(api, "muster-owned", **selector)
    assert [each.verdict for each in await said(api, "ownership")] == [verdict]


async def test_nvidias_devices_are_told_node_by_node_and_a_race_is_a_warning(api):
    for name in "ab":
        await clusters_in_use.node(api, name)
        await clusters_in_use.publish(api, name, NVIDIA)
    await clusters_in_use.rule(api, "muster-owned-a", driver=NVIDIA, pool="a")
    driver, owned, left = await said(api, "driver", "ownership")
    assert driver.verdict == owned.verdict == left.verdict == "ok"
    assert "on a have the taint" in owned.observation and "on b are not tainted" in left.observation
    await clusters_in_use.namespace(api, "ml", {names.MANAGED: "true"})
    _, race = await said(api, "ownership")
    assert race.verdict == "warn" and "ahead of the gangs" in race.observation and "ownedNodes" in race.remedy


async def test_other_schedulers_are_found_by_their_pods_with_claims(api):
    await clusters_in_use.rule(api, "muster-owned", driver=claims.DRIVER)
    await clusters_in_use.pod(api, "no-claims", schedulerName="batch")
    assert [each.verdict for each in await said(api, "policy", "schedulers")] == ["ok", "ok"]
    await clusters_in_use.volcano_pod(api, "train")
    assert await device_protection.other_schedulers(api) == {"volcano": 1}
    policy, schedulers = await said(api, "policy", "schedulers")
    assert policy.verdict == "warn" and "is not in effect" in policy.observation
    assert (
        "volcano (1 pod with claims)" in schedulers.observation
        and "can allocate Muster's devices" in schedulers.observation
    )


def test_with_the_policy_pods_of_other_schedulers_may_stay_pending():
    finding = ownership_findings.other_schedulers({"kai-scheduler": 0, "volcano": 2}, policy=True)
    assert "KAI 0.17 and Volcano 1.15 ignore device taints" in finding.observation
    assert "stay Pending" in finding.observation and "can allocate Muster's devices" not in finding.observation
