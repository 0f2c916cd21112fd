"""The record of a gang is rebuilt only when it changes."""

from scheduler.core.gang.parts import gang_memory


def test_an_unchanged_record_is_kept_and_an_empty_one_is_dropped():
    memory = gang_memory.GangMemory()
    memory.set_submitted("train", 0.0)
    record = memory.of("train")
    assert record == gang_memory.Record(submitted=0.0)
    memory.set_submitted("train", memory.submitted("train", 5.0))
    assert memory.of("train") is record
    memory.set_submitted("train", None)
    assert not list(memory)
