"""The assessment names the priorities that stop preempting while Muster's preemption is off."""

import pytest

from scheduler.kubectl.assess import lost_priorities
from tests.kubectl.assess import dumps

URGENT = {"urgent": {"value": 1000}}
CASES = {
    "one priority": ({"system-node-critical": {"value": 2_000_001_000}}, [{}, {}], ""),
    "a class that no pod has now": (URGENT, [{}], "urgent (1000)"),
    "nothing to preempt": (URGENT, [{"priority": 1000}], ""),
    "placeholder pods": ({"spare": {"value": -1}}, [{"priority": -1}], "the default (0)"),
    "another default": ({"usual": {"value": 5, "globalDefault": True}}, [{"priority": -1}], "usual (5)"),
    "those in use come first": (URGENT, [{}, {"priority": 7}], "7, urgent (1000)"),
    "a class that never preempts": (
        {"polite": {"value": 9, "preemptionPolicy": "Never"}},
        [{}, {"priority": 9, "preemptionPolicy": "Never"}],
        "",
    ),
    "another scheduler": ({}, [{}, {"priority": 9, "schedulerName": "volcano"}], ""),
}


@pytest.mark.parametrize(("classes", "pods", "named"), CASES.values(), ids=CASES)
def test_the_priorities_are_named(tmp_path, classes, pods, named):
    dump = dumps.Dump().racks(a=1)
    for name, body in classes.items():
        del dump.add("scheduling.k8s.io/v1", "PriorityClass", name, **body)["metadata"]["namespace"]
    for number, spec in enumerate(pods):
        dump.pod(f"pod-{number}", 1, "a1", **spec)
    lost = dump.assess(tmp_path).lost_priorities
    assert (lost_priorities.text(lost).partition(": ")[2] if lost else "") == named
