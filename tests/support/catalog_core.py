"""A decision machine with machines from the catalog."""

from scheduler import policies
from scheduler.gang import decision_machine
from scheduler.model import fabrics
from scheduler.model.machine_models import catalog
from scheduler.placement import scorings
from scheduler.placement.pricing import targets
from scheduler.snapshot import topologies
from tests.support import installed


def compiled(kinds: list[str]) -> topologies.Topology:
    """Return machines of some kinds, two in each rack."""
    nodes = {f"n{i}": catalog.build(kind, f"n{i}") for i, kind in enumerate(kinds)}
    return topologies.compile_topology(
        fabrics.from_paths(nodes, {n: (f"r{int(n[1:]) // 2}",) for n in nodes}, ("rack",))
    )


def core(
    kinds: list[str], wanted: targets.TargetWorkload | None = None, **settings: object
) -> decision_machine.Machine:
    scoring = scorings.compile_scoring(policies.load("muster"), compiled(kinds), wanted)
    return decision_machine.Machine(scoring, installed.queue(**settings))
