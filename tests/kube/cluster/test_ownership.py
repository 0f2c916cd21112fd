"""Pods that Muster does not place, and that its taint keeps off its devices."""

from dataclasses import replace
from types import SimpleNamespace
from typing import Any, cast

import pytest

from scheduler.kube.cluster import ownership, world
from scheduler.kube.objects import claims, resource_slices, taint_rules
from scheduler.model import names
from tests.kube import fleets
from tests.kube.device_requests.test_pod_requests import FLEET

MARK = taint_rules.Rule("owned", resource_slices.DeviceTaint(names.OWNED, "", "NoSchedule"))


def known(marked: bool, **more: Any) -> world.World:
    """Return what is known of a cluster with a claim `c` for a GPU."""
    spec = fleets.spec(fleets.exactly("gpus", "gpu.muster.dev", **more))
    claim = claims.Claim("ml", "c", "u", "1", spec)
    classes = {("", name): each for name, each in fleets.device_classes().items()}
    store = {"classes": classes, "slices": {}, "taintrules": {("", "owned"): MARK} if marked else {}}
    return cast(world.World, SimpleNamespace(claim=lambda *_: claim, store=store, live=FLEET, options=FLEET.options))


@pytest.mark.parametrize(("scheduler", "is_barred"), [("volcano", True), ("default-scheduler", False)])
def test_a_pod_of_another_gang_scheduler_hears_that_it_gets_no_device(scheduler: str, is_barred: bool) -> None:
    pod = replace(fleets.pod(devices="c"), scheduler=scheduler)
    said = ownership.barred(pod, known(marked=True))
    assert said.startswith("spec.schedulerName: volcano places pods itself, and gets none") is is_barred
    assert ("write schedulerName: default-scheduler" in said) is is_barred
    assert bool(said) is is_barred
    tolerations = [{"key": names.OWNED, "operator": "Exists"}]
    assert not ownership.barred(pod, known(marked=False)) and not ownership.barred(
        pod, known(True, tolerations=tolerations)
    )
