"""Which pods stand for others of their template."""

from dataclasses import replace

import pytest

from scheduler.core.model import names
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import gang_families, well_known


def indexed(number: int) -> pods.Pod:
    index = {well_known.COMPLETION_INDEX: str(number)}
    planned = {names.PLANNED_RANK: str(number), names.PLANNED_DEVICES: f"gpu-{number}"}
    owner = pods.Owner("batch/v1", "Job", "train", "uid")
    return pods.Pod("ml", f"train-{number}", f"uid-{number}", "1", {"app": "train", **index}, index | planned, owner)


def test_the_newest_pod_of_a_job_stands_for_all() -> None:
    members = [replace(indexed(number), created=f"2026-01-01T00:00:0{second}Z") for number, second in enumerate("132")]
    assert gang_families.one_of_each(members) == [members[1]]


@pytest.mark.parametrize(
    "change",
    [
        {"labels": {"app": "train", "volcano.sh/preemptable": "false"}},
        {"annotations": {names.PLANNED_RANK: "1", names.PREEMPTIBLE: "false"}},
        {"owner": pods.Owner("batch/v1", "Job", "other", "other")},
        {"group": "trainers"},
        {"gates": (names.GATE,)},
    ],
    ids=lambda change: next(iter(change)),
)
def test_a_pod_that_differs_stands_for_itself(change: dict) -> None:
    odd = replace(indexed(1), **change)
    assert gang_families.one_of_each([indexed(0), odd, indexed(2)]) == [indexed(2), odd]
