"""A budget does not protect pods that crash where its `unhealthyPodEvictionPolicy` lets them go."""

from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from tests.support import live
from tests.support.disruption_budgets import DEFINITION, budget


@pytest.mark.parametrize("crashing", ["a", "b"])
async def test_the_gang_that_crashes_leaves(tmp_path: Path, crashing: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), DEFINITION)
        await home.start()
        for app in ("a", "b"):
            protection = budget(app, 0)
            protection["spec"]["unhealthyPodEvictionPolicy"] = "AlwaysAllow"
            await home.api.create(paths.of("policy/v1", "poddisruptionbudgets", "default"), protection)
            pod = live.pod(app, app, 1)
            pod["metadata"]["labels"] = {"app": app}
            await home.create(pod)
            await home.bound(app)
            ready = {"type": "Ready", "status": "False" if app == crashing else "True"}
            status = {"status": {"phase": "Running", "conditions": [ready]}}
            await home.api.patch(f"{paths.of('v1', 'pods', 'default', app)}/status", status, client.MERGE)
        loop = home.scheduler.loop  # type: ignore[union-attr]
        healthy = "b" if crashing == "a" else "a"

        async def known() -> bool:
            return loop is not None and loop.machine.gang_history.violated_budget_counts == {
                f"default/gang-{healthy}": 1
            }

        await home.until(known)
        high = live.pod("high")
        high["spec"]["priority"] = 1000
        await home.create(high)
        await home.bound("high")
        assert {healthy, "high"} == set(await home.pods())
