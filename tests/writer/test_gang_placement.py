"""What a new leader reads from the records of gangs."""

import pytest

from scheduler.writer import gang_placement


@pytest.mark.parametrize(("written", "read"), [(3, "3.0"), (2.5, "2.5"), (0, "0.0"), (None, "None")])
def test_a_run_time_is_read_as_the_decision_log_replays_it(written, read):
    spec = {"queuedAt": "2026-01-01T00:00:00.000000Z", "expectedSeconds": written}
    queued = gang_placement.read_queued([{"metadata": {"namespace": "ml", "name": "train"}, "spec": spec}])
    assert repr(queued["ml/train"].lasts_s) == read
