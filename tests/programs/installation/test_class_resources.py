"""Pods that ask for a device class by an extended resource need no option, as in Kubernetes."""

from pathlib import Path
from typing import Any

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.inputs.objects import device_classes
from tests.support import live, statuses
from tests.support.cluster_pods import settled
from tests.support.existing_workloads import create, pod, running

CLASSES = paths.of(paths.RESOURCE, "deviceclasses")
OURS = "device.driver == 'gpu.muster.dev' && device.attributes['gpu.muster.dev'].type == 'gpu'"
THEIRS = "device.driver == 'nic.example.com'"


def asking(name: str, resource: str) -> dict[str, Any]:
    amounts = {"cpu": "1", resource: "2"}
    return pod(name, {"containers": [{"name": "c", "resources": {"limits": amounts, "requests": dict(amounts)}}]})


async def define(home: live.Cluster, name: str, selector: str, **more: str) -> None:
    spec = {"selectors": [{"cel": {"expression": selector}}], **more}
    await home.api.create(CLASSES, live.device_class(name) | {"spec": spec})
    await settled(home)


@pytest.mark.parametrize("resource", [f"{device_classes.IMPLICIT}own", "example.com/gpu"])
async def test_either_name_of_a_class_becomes_a_claim(tmp_path: Path, resource: str) -> None:
    async with running(tmp_path) as home:
        await define(home, "own", OURS, extendedResourceName="example.com/gpu")
        await create(home, asking("w", resource))
        await home.bound("w")
        assert len((await home.claims())["w"]) == 2


@pytest.mark.parametrize("selector", [OURS, THEIRS])
async def test_the_class_may_come_after_its_pod(tmp_path: Path, selector: str) -> None:
    """Where it turns out to be another driver's, the pod is left to kube-scheduler."""
    async with running(tmp_path) as home:
        await create(home, asking("w", f"{device_classes.IMPLICIT}late"))
        await settled(home)
        assert (await home.pods())["w"]["spec"].get("schedulingGates")
        await define(home, "late", selector)

        async def is_released() -> bool:
            return not (await home.pods())["w"]["spec"].get("schedulingGates")

        await home.until(is_released)
        assert len((await home.claims()).get("w", ())) == (2 if selector == OURS else 0)


async def test_what_others_may_serve_is_left_as_it_is(tmp_path: Path) -> None:
    async with running(tmp_path) as home:
        [node, *_] = [item["metadata"]["name"] for item in (await home.api.list(paths.of("v1", "nodes")))[0]]
        room = {"allocatable": {"example.com/gpu": "8"}, "capacity": {"example.com/gpu": "8"}}
        await home.api.patch(paths.of("v1", "nodes", "", node, "status"), {"status": room}, client.MERGE)
        await define(home, "offered", OURS, extendedResourceName="example.com/gpu")
        await define(home, "plugin", OURS, extendedResourceName="nvidia.com/gpu")
        await define(home, "theirs", THEIRS, extendedResourceName="example.com/nic")
        implicit = (f"{device_classes.IMPLICIT}{name}" for name in ("theirs", "No_Class"))
        for number, resource in enumerate((*implicit, "example.com/gpu", "nvidia.com/gpu", "example.com/nic")):
            await create(home, asking(f"w-{number}", resource))
            assert "resourceClaims" not in (await home.pods())[f"w-{number}"]["spec"], resource


async def test_a_quota_of_the_implicit_name_is_warned_where_it_counts_no_claims(tmp_path: Path) -> None:
    async with running(tmp_path) as home:
        await define(home, "own", OURS)
        assert home.scheduler and home.scheduler.loop
        resource = f"{device_classes.IMPLICIT}own"
        quota = {"metadata": {"name": "team", "uid": "q"}, "spec": {"hard": {f"requests.{resource}": "4"}}}
        home.scheduler.loop.cache.store["resourcequotas"]["default", "team"] = quota  # the server has no such kind
        await create(home, asking("w", resource))
        [event] = await home.until(lambda: statuses.events_with_reason(home, "QuotaNotApplied", "ResourceQuota"))
        assert f"limit own{device_classes.DEVICES}" in event["note"]
