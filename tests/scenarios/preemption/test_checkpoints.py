"""A reported checkpoint does not change the victim, whose Event says how much work it loses."""

import time
from pathlib import Path

import pytest

from scheduler.common.apiserver.timestamps import timestamp
from tests.support import live
from tests.support.statuses import events_with_reason

KEY = "muster.dev/last-checkpoint"


async def says(home: live.Cluster, reason: str, text: str) -> None:
    """Wait for an Event with a reason and some words."""

    async def said() -> bool:
        return any(text in event["note"] for event in await events_with_reason(home, reason))

    await home.until(said)


@pytest.mark.parametrize("saved", ["a", "b"])
async def test_the_younger_gang_leaves_whichever_has_saved(tmp_path: Path, saved: str) -> None:
    async with live.cluster(tmp_path, "hgx-h100=2") as home:
        await home.start()
        await home.create(live.pod("a", "a", 1))
        await home.bound("a")
        placed_gangs = home.scheduler.loop.machine.placed_gangs  # type: ignore[union-attr]

        async def has_work() -> bool:
            """Return whether all gangs have run long enough to cost more than a new one."""
            return all(time.monotonic() - placed.since > 0.5 for placed in placed_gangs)

        await home.until(has_work)
        await home.create(live.pod("b", "b", 1))
        await home.bound("b")
        await home.until(has_work)
        path = f"/api/v1/namespaces/default/pods/{saved}"
        await home.api.patch(path, {"metadata": {"annotations": {KEY: "yesterday"}}})
        await says(home, "AnnotationNotRead", "is not a valid time")
        await home.api.patch(path, {"metadata": {"annotations": {KEY: timestamp(time.time() + 60)}}})

        async def known() -> bool:
            return placed_gangs[f"default/gang-{saved}"].saved_at > 0

        await home.until(known)
        high = live.pod("high", "high", 1)
        high["spec"]["priority"] = 1000
        await home.create(high)
        await home.bound("high")
        assert set(await home.pods()) == {"a", "high"}
        await says(home, "GangEvicted", "It loses up to")
