"""Programs that chose an edition of the queue's rules, as f5088670 allowed, are warned and get today's rules."""

from dataclasses import replace

import pytest

from scheduler.core.gang import events, queue_config
from scheduler.core.gang.constraints import replacements, soft_constraints, spread_replacements
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, requests
from tests.support.small_core import core, gang, nodes_of


def test_an_edition_is_accepted_by_name_and_by_position() -> None:
    today = queue_config.QueueConfig("fifo", shrink=True)
    with pytest.warns(DeprecationWarning, match="QueueConfig ignores edition") as caught:
        made = (
            queue_config.QueueConfig("fifo", edition=3, shrink=True),
            queue_config.QueueConfig("fifo", (), False, False, (), 0.0, 0.0, 100, 0.0, 0, 3, True),
            replace(today, edition=3),
        )
    assert made == (today,) * 3 and len(caught) == 3 and caught[0].filename == __file__
    with pytest.warns(DeprecationWarning, match="today's rules only|EDITION is"):
        assert today.edition == queue_config.EDITION
    with pytest.raises(TypeError):
        queue_config.QueueConfig(edition=3, other=1)


def test_the_first_edition_counts_partitions_as_today() -> None:
    slices = gangs.single("a", requests.PodRequest(gpus=7, mig="1g.5gb"))
    with pytest.warns(DeprecationWarning, match="ignores edition"):
        assert quotas.gpu_milli(slices, 1) == quotas.Ledger({}, {}, 1, {}).need(slices) == 1000


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_the_functions_that_only_earlier_editions_called() -> None:
    machine, wish = core(), gangs.Balance("node", "web", most=1, soft=True)
    machine.handle(events.GangSubmitted(gang("a", 1, 1, balances=(wish,))), 0)
    fleet, placed = machine.scoring.topology, machine.held["a"].placement
    disliked = soft_constraints.disliked(gang("b", 1, 1, balances=(wish,)), machine.held, fleet)
    assert next(disliked) == set(nodes_of(placed, machine))

    pair, kept = gang("a", 2, 1, balances=(gangs.Balance("node", "app", skew=1),)), {0: placed.grants[0]}
    first = replacements.fill(machine.snapshot, pair, kept, machine.scoring, machine.tiers)
    even = spread_replacements.evened(
        spread_replacements.filling(machine.search), machine.snapshot, pair, kept, first, []
    )
    assert [len(set(nodes_of(each, machine))) for each in (first, even)] == [1, 2]
