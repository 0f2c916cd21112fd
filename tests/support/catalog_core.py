"""A decision machine with machines from the catalog."""

from scheduler.core.gang import decision_machine
from scheduler.core.model import fabrics
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import scorings
from scheduler.core.placement.pricing import targets
from scheduler.core.snapshot import topologies
from scheduler.inputs import policies
from tests.support import installed


def compiled(kinds: list[str]) -> topologies.Topology:
    """Return machines of some kinds, two in each rack."""
    nodes = {f"n{i}": catalog.build_node_of_model(kind, f"n{i}") for i, kind in enumerate(kinds)}
    return topologies.compile_topology(
        fabrics.build_from_domain_paths(nodes, {n: (f"r{int(n[1:]) // 2}",) for n in nodes}, ("rack",))
    )


def core(
    kinds: list[str], wanted: targets.TargetWorkload | None = None, **settings: object
) -> decision_machine.Machine:
    scoring = scorings.compile_scoring(policies.load("muster"), compiled(kinds), wanted)
    return decision_machine.Machine(scoring, installed.queue(**settings))
