"""Runs a scenario that was written for gated pods with `schedulerName: muster` instead."""

import functools

import pytest

from scheduler.core.model import names
from scheduler.programs.service import config
from tests.testbed.embedded import objects


def name_muster(monkeypatch: pytest.MonkeyPatch) -> None:
    """Enable binding, and create each pod that would have Muster's gate with the `schedulerName` in its place."""
    create, gate = objects.Objects.create, {"name": names.GATE}

    @functools.wraps(create)
    def named(self, target, item, *more, **options):
        if target.kind.plural == "pods" and gate in (gates := item["spec"].get("schedulingGates") or ()):
            spec = {"schedulerName": names.SCHEDULER, "schedulingGates": [each for each in gates if each != gate]}
            item = item | {"spec": item["spec"] | spec}
        return create(self, target, item, *more, **options)

    monkeypatch.setattr(objects.Objects, "create", named)
    monkeypatch.setattr(config, "Config", functools.partial(config.Config, bind_pods=True))


@pytest.fixture(autouse=True, params=["gated", pytest.param("named", marks=pytest.mark.slow)])
def both_ways(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs each test of a module that imports this fixture in both ways."""
    if request.param == "named":
        name_muster(monkeypatch)
