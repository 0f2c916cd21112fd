"""A decision machine with two racks of three nodes, and gangs for it."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from scheduler.core.gang import decision_machine, effects
from scheduler.core.model import gangs, requests
from scheduler.core.placement import placements, scoring_policies, scorings
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets
from tests.support import installed

NAMES = tuple(f"r{r}n{i}" for r in range(2) for i in range(3))
FULL = snapshots.FULL


def compiled(names: Sequence[str] = NAMES) -> scorings.Scoring:
    """Two racks of three nodes with four GPUs, or some of these nodes."""
    paths = {name: ("b0", name[:2]) for name in names}
    built = fleets.fleet(paths, {name: fleets.machine(name, 4, 16) for name in names})
    chosen = scoring_policies.ScoringPolicy(
        metadata=scoring_policies.Metadata(name="test"), spec=scoring_policies.Spec()
    )
    return scorings.compile_scoring(chosen, built)


def core(**fields: Any) -> decision_machine.Machine:
    return decision_machine.Machine(compiled(), installed.queue(**fields))


def gang(name: str, pods: int, gpus: int = 4, required: str = "", cpu: int = 1000, **fields: Any) -> gangs.Gang:
    role = gangs.Role("worker", pods, requests.PodRequest(gpus=gpus, cpu_milli=cpu))
    return gangs.Gang(name, (role,), constraint=gangs.TopologyConstraint(required), **fields)


def gpus(mask: int, **fields: Any) -> snapshots.Grant:
    return snapshots.Grant(0, mask, FULL, **fields)


def only(answer: list[effects.Effect], kind: type) -> Any:
    assert [type(effect) for effect in answer] == [kind], answer
    return answer[0]


def nodes_of(placement: placements.Placement, machine: decision_machine.Machine) -> list[str]:
    return [machine.scoring.topology.nodes[grant.node].name for grant in placement.grants]


def elastic(name: str, pods: int, least: int = 1, tenant: str = "ml", **fields: Any) -> gangs.Gang:
    return gang(name, pods, min_member=least, tenant=tenant, **fields)


def led(name: str, jobs: int, priority: int = 0) -> gangs.Gang:
    """Return the leaders of some Jobs, each with two pods to come; three fill a rack."""
    leaders = gang(name, jobs, 4, priority=priority)
    role = replace(leaders.roles[0], spread=gangs.Spread("rack", 1), followers=gangs.Followers("rack", 2))
    return replace(leaders, roles=(role,))
