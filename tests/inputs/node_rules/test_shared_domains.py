"""Roles that need one domain, for a volume or by their affinity, ask nothing of the other roles."""

from scheduler.core.gang import events
from scheduler.core.model import gangs, requests
from scheduler.inputs.node_rules import framework
from tests.support.small_core import core


def test_two_roles_share_a_node_and_the_others_go_anywhere() -> None:
    machine = core()
    sizes = {"head": (1, 1), "workers": (3, 4), "helper": (1, 2)}
    gang = gangs.Gang("g", tuple(gangs.Role(name, n, requests.PodRequest(gpus=g)) for name, (n, g) in sizes.items()))
    for level in ("rack", "node", "node", "rack"):  # each of them may ask, and for several levels
        gang = framework.in_one_domain(gang, {"head", "helper"}, level, machine.scoring.topology.tree)
    machine.handle(events.GangSubmitted(gang), 0)
    head, *_, helper = machine.placed_gangs["g"].placement.grants
    assert head.node == helper.node
