"""S22: the pods that are evicted for a limit restore it, and none could stay, or be exchanged for a newer one."""

import random
from collections import Counter

import pytest

from scheduler.core.gang.queries import exceeded_limits
from scheduler.core.model import gangs, requests
from tests.core.gang.tenants.teams import Teams, quota, tenant


@pytest.mark.parametrize("seed", range(60))
def test_victims_restore_the_limits_and_none_is_needless(seed):
    dice = random.Random(seed)
    nominal = {name: dice.choice([0, 4, 8]) for name in "ab"}
    borrow = {name: dice.choice([0, 4, 100]) for name in ("a", "b", "lab")}
    teams = (tenant(name, quota(nominal[name], borrow=borrow[name]), parent="lab") for name in "ab")
    ledger = Teams.of(tenant("lab", quota(sum(nominal.values()), borrow=borrow["lab"])), *teams).machine.ledger
    parts = []
    for number in range(dice.randint(1, 8)):
        gang = gangs.build_single_pod_gang(
            f"g{number}", requests.PodRequest(gpus=dice.choice([1, 2, 4])), tenant=dice.choice("ab")
        )
        ledger.adjust_usage_by_gang(gang, +1)
        parts.append(exceeded_limits.EvictionUnit(gang, (gang.name,)))

    def offenders(without):
        used = sum((Counter({each.gang.tenant: each.gang.gpus}) for each in parts if each not in without), Counter())
        is_lab_over = used.total() > sum(nominal.values()) + borrow["lab"]
        return {name for name in used if used[name] > nominal[name] + (0 if is_lab_over else borrow[name])}

    victims = exceeded_limits.choose_and_uncharge_victims(ledger.what_if_copy(), parts)
    assert not offenders(victims)
    for spared in victims:
        assert spared.gang.tenant in offenders([each for each in victims if each != spared])
        newer = (each.gang for each in parts[: parts.index(spared)] if each not in victims)
        assert not any(each.tenant == spared.gang.tenant and each.gpus >= spared.gang.gpus for each in newer)
