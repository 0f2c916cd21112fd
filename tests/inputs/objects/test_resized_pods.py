"""A pod whose containers are resized in opposite directions counts as the cluster's own kube-scheduler counts it."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import paths
from scheduler.inputs.objects import pod_resources
from tests.inputs.objects.containers import PENDING, container, state
from tests.support import live


@pytest.mark.parametrize(
    ("version", "asks", "reason", "cpu"),
    [
        ("1.36", ("2", "6"), "Deferred", 12),
        ("1.37", ("2", "6"), "Deferred", 8),
        ("1.37", ("1", "9"), "Deferred", 10),
        ("1.37", ("1", "1"), "Deferred", 8),
        ("1.37", ("1", "900"), "Infeasible", 8),
    ],
)
async def test_one_container_gives_cpu_to_another(
    tmp_path: Path, version: str, asks: tuple[str, str], reason: str, cpu: int
) -> None:
    async with live.cluster(tmp_path, "hgx-h100=1", version) as home:
        pod = live.pod("resized")
        pod["spec"]["containers"] = [
            container(name, cpu=amount) | {"image": "test"} for name, amount in zip("ab", asks, strict=True)
        ]
        await home.create(pod)
        has = [{"name": "a", **state("6")}, {"name": "b", **state("2")}]
        status = {"containerStatuses": has, "conditions": [PENDING | {"reason": reason}]}
        await home.api.patch(paths.of("v1", "pods", "default", "resized", "status"), {"status": status})
        await home.start()
        assert home.scheduler and home.scheduler.loop
        seen = home.scheduler.loop.cache.pod(("default", "resized"))
        assert seen is not None and seen.cpu_milli == 1000 * cpu


@pytest.mark.parametrize(("largest_sum", "has", "cpu"), [(True, "9", 9), (True, "3", 4), (False, "9", 6)])
def test_the_totals_of_a_pod_go_before_what_its_containers_have(largest_sum: bool, has: str, cpu: int) -> None:
    totals = {"allocatedResources": {"cpu": "4"}, "resources": {"requests": {"cpu": has}}}
    status = {"containerStatuses": [{"name": "a", **state("6")}], **totals}
    assert pod_resources.read({"containers": [container("a", cpu="2")]}, status, largest_sum).cpu_milli == 1000 * cpu
