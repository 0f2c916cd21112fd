"""Manifests that were written for NVIDIA's shares or time slices get shares of Muster's driver, if that is set."""

import asyncio
from pathlib import Path
from typing import Any

import pydantic
import pytest

from scheduler.common.apiserver import client, paths
from scheduler.core.model import names
from scheduler.inputs.objects import extended_claims
from scheduler.programs.service import config
from tests.support import clocks, live, statuses

SLICES = "nvidia.com/gpu.shared"
QUARTERS = f"{live.GPU_CLASS}:250"


async def allocated(home: live.Cluster) -> list[dict[str, Any]]:
    listed, _ = await home.api.list(paths.of(paths.RESOURCE, "resourceclaims", "default"))
    given = (item.get("status", {}).get("allocation") for item in listed)
    return [result for each in given if each for result in each["devices"]["results"]]


@pytest.mark.parametrize(
    ("annotation", "capacity", "milli", "gpus"),
    [
        ("true", {"memory": "20Gi"}, "252", 1),
        ("true", {"memory": "4Gi", "milli": "500"}, "500", 2),
        ("true", {}, "1000", 3),
        ("false", {"memory": "20Gi"}, "1000", 3),
    ],
)
@clocks.virtual
async def test_memory_alone_is_a_share_only_in_a_class_that_says_so(
    tmp_path: Path, annotation: str, capacity: dict[str, str], milli: str, gpus: int
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        annotated = {"metadata": {"annotations": {names.SHARE_BY_MEMORY: annotation}}}
        await home.api.patch(paths.of(paths.RESOURCE, "deviceclasses", "", live.GPU_CLASS), annotated, client.MERGE)
        await home.create(live.template("small", 1, capacity={"requests": capacity}))
        await home.start()
        await home.create(*(live.pod(name, claim="small") for name in "abc"))
        await home.bound(*"abc")
        await asyncio.sleep(5)
        results = await allocated(home)
        assert [each["consumedCapacity"]["milli"] for each in results] == [milli] * 3
        assert len({each["device"] for each in results}) == gpus
        warned = "gets a whole GPU" in " ".join(await statuses.notes(home, "a"))
        assert warned is (annotation == "false")


@clocks.virtual
async def test_an_extended_resource_becomes_shares_of_the_named_size(tmp_path: Path) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        settings = {"extended_resources": f"{SLICES}={QUARTERS},nvidia.com/gpu={live.GPU_CLASS}"}
        await home.start(**settings)
        classes = config.Config(**settings).claimed_resources
        for name, resource in (*((name, SLICES) for name in "abcd"), ("whole", "nvidia.com/gpu")):
            pod = live.pod(name)
            del pod["spec"]["resourceClaims"]
            pod["spec"]["containers"][0]["resources"]["limits"] = {resource: "1"}
            await home.create(pod | {"spec": extended_claims.rewritten(pod["spec"], classes)[0]})
        await home.bound(*"abcd", "whole")
        results = await allocated(home)
        assert sorted(each["consumedCapacity"]["milli"] for each in results) == ["1000", *["250"] * 4]
        assert len({each["device"] for each in results}) == 2


def test_an_init_container_does_not_take_a_share_for_the_whole_gpu_that_it_requests() -> None:
    spec = {
        "containers": [{"resources": {"limits": {SLICES: "1"}}}],
        "initContainers": [{"resources": {"limits": {"nvidia.com/gpu": "1"}}}],
    }
    changed, _ = extended_claims.rewritten(spec, {SLICES: QUARTERS, "nvidia.com/gpu": live.GPU_CLASS})
    templates = {claim["name"]: claim["resourceClaimTemplateName"] for claim in changed["resourceClaims"]}
    (claim,) = changed["initContainers"][0]["resources"]["claims"]
    assert templates[claim["name"]] == f"muster-1-{live.GPU_CLASS}" and len(templates) == 2


@pytest.mark.parametrize("size", ["0", "1000", "0.5", "", "4Gi"])
def test_a_size_is_thousandths_of_a_gpu(size: str) -> None:
    with pytest.raises(pydantic.ValidationError, match="extended_resources"):
        config.Config(extended_resources=f"{SLICES}=shared.muster.dev:{size}")
