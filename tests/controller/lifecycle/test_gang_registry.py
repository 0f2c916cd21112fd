"""When gangs are looked at again."""

from scheduler.controller.lifecycle import gang_registry
from tests.controller.lifecycle.observations import seen


def test_a_reminder_does_not_put_off_the_next_attempt_to_write() -> None:
    registry = gang_registry.GangRegistry(lambda _: None)
    gang, _ = registry.track(seen(2))
    registry.postpone(gang, 2.0)
    assert registry.postponed(gang, 1.0)
    registry.wake(2.0)
    registry.look_at(gang, 660.0)
    assert not registry.postponed(gang, 3.0)
