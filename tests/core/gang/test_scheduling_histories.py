"""The record of a gang is rebuilt only when it changes."""

from scheduler.core.gang.parts import scheduling_histories


def test_an_unchanged_record_is_kept_and_an_empty_one_is_dropped():
    memory = scheduling_histories.SchedulingHistories()
    memory.set_first_submission_time("train", 0.0)
    record = memory.history_of("train")
    assert record == scheduling_histories.SchedulingHistory(submitted=0.0)
    memory.set_first_submission_time("train", memory.first_submission_time("train", 5.0))
    assert memory.history_of("train") is record
    memory.set_first_submission_time("train", None)
    assert not list(memory)
