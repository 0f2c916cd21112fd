"""What a new leader reads from the records of gangs."""

import pytest

from scheduler.controller.writer import gang_placement
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs
from tests.core.placement import fleets


@pytest.mark.parametrize(("written", "read"), [(3, "3.0"), (2.5, "2.5"), (0, "0.0"), (None, "None")])
def test_a_run_time_is_read_as_the_decision_log_replays_it(written, read):
    spec = {"queuedAt": "2026-01-01T00:00:00.000000Z", "expectedSeconds": written}
    queued = gang_placement.read_queued([{"metadata": {"namespace": "ml", "name": "train"}, "spec": spec}])
    assert repr(queued["ml/train"].lasts_s) == read


def test_an_unknown_run_time_is_read_back_as_unknown():
    gang = fleets.workers(2, gpus=1)
    observed = observed_gangs.ObservedGang(observed_gangs.Identity("ml", "train", "Job"), pods.Owner(), gang)
    item = gang_placement.body(observed, None, 1, queued_s=1000.0, lasts_s=0.0)
    assert gang_placement.read_queued([item])["ml/train"].lasts_s == 0
