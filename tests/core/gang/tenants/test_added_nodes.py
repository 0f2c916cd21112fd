"""What the machine decides differently where nodes can be added."""

from dataclasses import replace

import pytest
from hypothesis import given, settings, strategies

from scheduler.core.gang import effects, events
from scheduler.core.gang.parts.node_supplies import NodeGroup, NodeSupply
from scheduler.core.gang.tenant_specs import ANY
from scheduler.core.model.node_constraints import NodeConstraints, Requirement, Toleration
from tests.core.gang.tenants.teams import B200, L40S, Teams, quota, tenant

GROWS = NodeSupply(True, (B200, L40S))
FULL = replace(GROWS, fixed_models=(ANY, B200, L40S), full=(NodeGroup(),))

one_of = strategies.sampled_from
QUOTAS = strategies.builds(quota, one_of([0, 8, 32]), one_of(["", "", L40S]), one_of([None, 8]), one_of([None, 0]))
STEPS = strategies.lists(
    strategies.tuples(one_of("abc"), one_of([0, 1, 2]), one_of([0, 5]), strategies.booleans()), min_size=8, max_size=20
)


def history(quotas, steps, supply):
    teams = Teams.of(*map(tenant, "abc", quotas, strict=False), preempt=True)
    teams.handle(events.NodeSupplyChanged(supply))
    for name, pods, priority, serves in steps:
        if pods:
            teams.submit(name, pods=pods, priority=priority, serves=serves)
        elif teams.holds:
            teams.finish(next(iter(teams.holds)))
        teams.machine.check_invariants()
    return teams


@settings(max_examples=25)
@given(strategies.tuples(QUOTAS, QUOTAS, QUOTAS), STEPS)
def test_no_tenant_loses_a_gang_to_another_while_nodes_can_be_added(quotas, steps):
    evictions = history(quotas, steps, GROWS).evictions
    assert all(each.by.gang[0] == each.gang.tenant for each in evictions)


@settings(max_examples=25)
@given(strategies.tuples(QUOTAS, QUOTAS, QUOTAS), STEPS)
def test_a_full_pool_decides_like_a_cluster_without_an_autoscaler(quotas, steps):
    full, plain = (history(quotas, steps, each) for each in (replace(FULL, elastic_models=()), NodeSupply()))
    assert (full.holds, full.evictions, full.rejected) == (plain.holds, plain.evictions, plain.rejected)


@pytest.mark.parametrize("later", [FULL, replace(GROWS, unserved=("web-2",))], ids=["full", "timed out"])
def test_quotas_above_the_present_gpus_are_a_shortage_only_in_a_full_pool(later):
    teams = Teams.of(tenant("jobs", quota(48)), tenant("web", quota(8)), preempt=True, nodes=(0, 3))
    teams.handle(events.NodeSupplyChanged(GROWS))
    teams.submit("jobs", pods=3)
    teams.submit("web", gpus=1, priority=10, serves=True)
    assert not teams.evictions
    teams.handle(events.NodeSupplyChanged(later))
    assert [each.reason for each in teams.evictions] == [effects.Eviction.SHORTAGE] * (later is FULL)


def test_an_owner_under_a_full_parent_reclaims_at_once_since_nodes_add_no_quota():
    top = tenant("top", quota(8, borrow=0))
    teams = Teams.of(top, tenant("a", quota(4), parent="top"), tenant("b", quota(4), parent="top"), preempt=True)
    teams.handle(events.NodeSupplyChanged(GROWS))
    teams.submit("a", count=2)
    teams.submit("b")
    assert teams.usage() == {"a": 4, "b": 4}


def test_a_notice_goes_on_when_its_gang_stops_requesting_nodes():
    teams = Teams.of(tenant("owner", quota(8)), tenant("other"), preempt=True, nodes=(0, 1))
    teams.handle(events.NodeSupplyChanged(GROWS))
    teams.submit("other", notice_s=60.0)
    owner = teams.submit("owner")
    teams.handle(events.NodeSupplyChanged(replace(GROWS, unserved=(owner,))))
    teams.handle(events.NodeSupplyChanged(GROWS))
    teams.handle(events.Tick(), 60)
    assert teams.usage() == {"owner": 4}


def test_a_full_group_stands_only_for_pods_that_no_other_node_could_take():
    selects = NodeGroup(NodeConstraints((Requirement("pool", "In", ("fixed",)),)))
    tolerates = NodeGroup(NodeConstraints(tolerations=(Toleration("spot", "Exists"),)))
    of_model = NodeGroup(gpu_models=(L40S,))
    assert NodeGroup().includes_group(selects) and not selects.includes_group(NodeGroup())
    assert NodeGroup().includes_group(of_model) and not of_model.includes_group(NodeGroup())
    assert tolerates.includes_group(NodeGroup()) and not NodeGroup().includes_group(tolerates)
    assert not NodeSupply(True, full=(NodeGroup(fits=True),)).has_scale_up_failed_for(NodeGroup())
