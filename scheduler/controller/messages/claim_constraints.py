"""Finds the constraint of a claim that rules out all the nodes that a pod selects."""

import contextlib
from collections.abc import Iterator

import numpy as np

from scheduler.controller.messages import waits, wording
from scheduler.core.model import gangs, reasons
from scheduler.core.model.causes import Cause
from scheduler.core.snapshot import node_masks
from scheduler.inputs.claims import constraints, needs, pod_requests

NAMED = 3
"""The maximum number of nodes listed in a message."""

wording.define(
    SelectedWithoutAttribute=lambda attribute, nodes: (
        f"its claim has a constraint on {attribute}, and no device has this attribute on the nodes that it selects "
        f"({reasons.abbreviate_names(nodes, NAMED)}); remove the constraint, or select other nodes"
    ),
)


@waits.when({reasons.Reason.NO_SUCH_NODE})
def without_attribute(wait: waits.Wait, gang: gangs.Gang) -> Iterator[Cause]:
    """Yield a cause for each attribute that a constraint needs, and that the GPU nodes which a role selects lack."""
    topology, store = wait.compiled.topology, wait.cache.store
    pods = {member.role: member.pod for member in wait.workload.members}
    for role in (role for role in gang.roles if role.name in pods):
        rows = np.flatnonzero(
            node_masks.find_eligible_nodes(topology, role.request.nodes).selected & (topology.gpus > 0)
        )
        nodes = tuple(topology.nodes[row].name for row in rows)
        with contextlib.suppress(needs.RequestError):  # The claim has been deleted since.
            specs = pod_requests.asked(pods[role.name], store["claims"], store["templates"]) if nodes else {}
            for attribute in constraints.missing_attributes(specs, wait.cache.live.catalog(), set(nodes)):
                yield Cause.from_facts("SelectedWithoutAttribute", attribute=attribute, nodes=nodes[: NAMED + 1])
