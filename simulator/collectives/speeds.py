"""How fast jobs run on each machine model, as the user says. A gang works in step, so its slowest node sets its speed."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from scheduler.core.model import fabrics, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import gpu_speeds, scoring_policies
from scheduler.core.snapshot import topologies
from simulator.trace import jobs


@dataclass(frozen=True, slots=True)
class Speeds:
    """Speeds of one GPU of each machine model, in any one unit.

    Attributes
    ----------
    usual : float
        Of models that have none, and of the machines on which a job was recorded where its trace does not name them.
    recorded : mapping of str to float
        Of today's machines, by the names that a trace may have for them, in lower case: GPU models and kinds of machine.
    by_gpu : mapping of str to float
        By GPU model, for the machine models that have none.
    """

    by_machine: Mapping[str, float] = field(default_factory=dict)
    usual: float = 1.0
    recorded: Mapping[str, float] = field(default_factory=dict)
    by_gpu: Mapping[str, float] = field(default_factory=dict)

    def of(self, machine: str) -> float:
        """Return the speed of a machine model."""
        return self.by_machine.get(machine, self.usual)

    def of_node(self, node: nodes.NodeTopology) -> float:
        """Return the speed of a node."""
        model = node.gpus[0].model.name if node.gpus else ""
        return self.by_machine.get(node.machine, self.by_gpu.get(model, self.usual))

    def of_nodes(self, fleet: topologies.Topology) -> jobs.Floats:
        """Return the speed of every node."""
        return np.array([self.of_node(node) for node in fleet.nodes], dtype=np.float64)

    def stretch(self, job_shape: jobs.JobShape, speed: float) -> float:
        """Return a job's run time at a speed over the recorded one; 1 for a job without GPUs."""
        return self._as_recorded(job_shape) / speed if any(role.request.gpus for role in job_shape.gang.roles) else 1.0

    def _as_recorded(self, job_shape: jobs.JobShape) -> float:
        """Return the speed of the GPUs that a job ran on, or else of those that it insists on."""
        named = job_shape.recorded_on or job_shape.recorded_gpus
        names = [named] if named else [model for role in job_shape.gang.roles for model in role.request.gpu_models]
        known = (self.recorded[name.lower()] for name in names if name.lower() in self.recorded)
        return next(known, self.of(job_shape.recorded_on))


EQUAL = Speeds()


def of_policy(stated: scoring_policies.RunTime, *fleets: fabrics.Fabric) -> Speeds:
    """Return the speeds that a policy states. The usual one is that of the first fleet's most common GPU model."""
    if not stated.gpu_speeds:
        return EQUAL
    kinds = {kind: catalog.build_node_of_model(kind, kind).gpus[0].model for kind in catalog.KINDS}
    counts = [Counter(gpu.model for node in fleet.nodes() for gpu in node.gpus) for fleet in fleets]
    by_gpu: dict[str, float] = {}
    for models in (kinds.values(), *reversed(counts)):
        by_gpu |= {
            name: own for name, own in gpu_speeds.speed_by_gpu_model(list(models), stated.gpu_speeds).items() if own
        }
    usual = next((by_gpu[model.name] for model, _ in counts[0].most_common() if model.name in by_gpu), 1.0)
    recorded = {kind: by_gpu.get(model.name, usual) for kind, model in kinds.items()}
    return Speeds({}, usual, recorded | {name.lower(): own for name, own in by_gpu.items()}, by_gpu)


def in_policy(
    speeds: Speeds, policy: scoring_policies.ScoringPolicy, fleet: fabrics.Fabric
) -> scoring_policies.ScoringPolicy:
    """Return a policy that states the speeds of a fleet's machine models, unless it has speeds of its own."""
    if not speeds.by_machine:
        return policy
    machines = sorted((node for node in fleet.nodes() if node.gpus), key=speeds.of_node)
    by_gpu = {node.gpus[0].model.name: speeds.of_node(node) for node in machines}
    relative = {name: max(1e-3, own / max(by_gpu.values())) for name, own in by_gpu.items()}
    given = scoring_policies.RunTime.model_validate({"gpuSpeeds": relative})
    return scoring_policies.with_run_time_settings(policy, policy.spec.run_time.with_defaults_from(given))
