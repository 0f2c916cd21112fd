"""Pods that were resized may ask for more than their node has. Who asks for none of that still fits, as in kube-scheduler."""

from dataclasses import replace
from typing import Any

import pytest

from scheduler.core.gang import decision_machine, events, queue_config
from scheduler.core.model import gangs, requests
from scheduler.core.placement import scoring_policies, scorings
from tests.support.small_core import compiled, gang


@pytest.mark.parametrize("more", [{"cpu_milli": 10**6}, {"memory_mib": 10**8}], ids=["cpu", "memory"])
@pytest.mark.parametrize("pods", [1, 2, 18], ids=["alone", "one by one", "in bulk"])
@pytest.mark.parametrize("rule", ["opportunity-cost", "best-fit", "fgd"])
def test_pods_that_ask_for_gpus_alone_start_on_such_nodes(more: dict[str, Any], pods: int, rule: Any) -> None:
    spec = scoring_policies.Spec(pods=scoring_policies.PodScoring(rule=rule))
    policy = scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="test"), spec=spec)
    machine = decision_machine.Machine(
        scorings.compile_scoring(policy, compiled().topology), queue_config.QueueConfig()
    )
    [role] = gang("full", 6, 1).roles
    role = replace(role, spread=gangs.Spread("node", 1))
    machine.handle(events.GangSubmitted(gangs.Gang("full", (role,))), 0)
    role = replace(role, request=requests.PodRequest(gpus=1, **more))
    machine.handle(events.GangChanged(gangs.Gang("full", (role,)), tuple(range(6))), 1)
    machine.handle(events.GangSubmitted(gang("modest", pods, 1, cpu=0)), 2)
    assert "modest" in machine.placed_gangs
    machine.check_invariants()
