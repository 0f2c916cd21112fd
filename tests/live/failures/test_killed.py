"""Muster is killed after a write and started again: gangs are whole or absent, no device leaks or is twice.

Each scene has one kill here. tests/controller/writer/test_killed.py tries the other fault points on the embedded API server.
"""

import dataclasses
import functools

import pytest

from scheduler.core.model import names
from tests.live import doomed, teams, work
from tests.live.failures.kill_scenes import (
    SCENES,
    Scene,
    check,
    clean,
)

__all__ = ["clean"]  # fixtures


KILLS = [(name, point) for name, scene in SCENES.items() for point in scene.kills]
PROOFS = [(name, SCENES[name].kills[0]) for name in ("start", "undo")]
"""The next leader finishes a start that was cut off, or undoes it."""


@pytest.mark.parametrize(
    ("name", "point"), [pytest.param(*kill, marks=[pytest.mark.proof] if kill in PROOFS else []) for kill in KILLS]
)
async def test_a_gang_is_whole_or_absent_after_a_kill(clean: teams.Team, name: str, point: str) -> None:
    team, scene = clean, SCENES[name]
    if name == "kueue" and not team.site.tainted:
        pytest.skip(
            "pods that Kueue admits while Muster is down are kept for it by device taints, which 1.34 does not have"
        )
    with doomed.replaced(team.site, scene.options):
        await killed(team, scene, point)


@pytest.mark.parametrize(("name", "point"), [kill for kill in KILLS if kill[0] in ("undo", "kueue")])
async def test_a_gang_that_muster_binds_is_whole_or_absent_after_a_kill(
    clean: teams.Team, name: str, point: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """tests/live/workloads/test_direct_binding.py has a kill between two bindings."""
    team, scene = clean, dataclasses.replace(SCENES[name], options=(*SCENES[name].options, "--bind-pods"))
    monkeypatch.setattr(work, "spec", functools.partial(work.spec, schedulerName=names.SCHEDULER))
    async with doomed.may_bind(team):
        with doomed.replaced(team.site, scene.options):
            await killed(team, scene, point)


async def killed(team: teams.Team, scene: Scene, point: str) -> None:
    async with doomed.witnessed(team, {"train": 3}, silent=scene.act is check):
        if scene.first:
            await dies_first(team, scene)
        else:
            await scene.before(team)
        doom = doomed.Doom(team, point, scene.options)
        doom.start(ready=not scene.first)
        await scene.act(team)
        await doom.died(lease_expires=scene.slow)
        doomed.run(team.site, scene.options)
        await scene.after(team)
        await doomed.nothing_left(team)


async def dies_first(team: teams.Team, scene: Scene) -> None:
    """Have a start cut off by one death, and a pod of the gang taken away."""
    doom = doomed.Doom(team, scene.first, scene.options)
    doom.start()
    await scene.before(team)
    await doom.died()
    await team.api.delete(team.path("v1", "pods", "low-1"), grace_s=0)
