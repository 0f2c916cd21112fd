"""The former members of the decision machine reach the parts that have their state today."""

from scheduler.core.gang import decision_machine, events
from tests.support.small_core import NAMES, core, gang


def test_former_fields_are_read_and_given_to_the_constructor() -> None:
    machine, hidden = core(mode="quick"), gang("hidden", 1)
    machine.handle(events.GangSubmitted(gang("a", 1), lasts_s=60.0), 0)
    machine.handle(events.BudgetsChanged("a", 2, (("budget", 1),)), 1)
    machine.handle(events.GangHidden(hidden, ("pod/x",), 1.0), 3)
    fields = {
        "submitted": {"a": 0},
        "lasts_s": {"a": 60.0},
        "budgets": {"a": 2},
        "hidden": {"hidden": hidden},
        "hidden_as": {"hidden": (("pod/x",), 2.0)},
        "foreign": machine.foreign,
        "decisions": 1,
    }
    other = decision_machine.Machine(machine.scoring, common_budgets=machine.common_budgets.copy(), **fields)
    for each in (machine, other):
        assert {name: getattr(each, name) for name in fields} == fields
        assert each.common_budgets.covers == {"a": (("budget", 1),)}


def test_former_fields_are_changed_in_place() -> None:
    machine = core()
    machine.budgets["a"] = 2
    assert machine.records.broken_budgets == {"a": 2}
    assert machine.budgets.pop("a") == 2 and not machine.records.broken_budgets
    machine.snapshot = free = machine.snapshot.copy()
    assert machine.search.snapshot is free


def test_former_methods_work() -> None:
    machine, wanted = core(), gang("a", 1, 4)
    free = machine.snapshot.free_gpus
    machine.taint(NAMES[0], 0)
    assert not machine.press(wanted) and machine.pressing == "a"
    machine.enqueue(wanted, 1, 0)
    placement = machine.fill(room=machine.open_to(wanted), asked=machine.asked(wanted), kept={})
    machine.start(machine.queue.waiting["a"], placement, 0)
    assert machine.snapshot.free_gpus == free - 5
    assert machine.best_bandwidth(wanted) == placement.bandwidth_mb_s > 0
