"""How fast jobs run on each machine model, as the user says. A gang works in step, so its slowest node sets its speed."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np

from scheduler.snapshot import topologies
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
    """

    by_machine: Mapping[str, float] = field(default_factory=dict)
    usual: float = 1.0
    recorded: Mapping[str, float] = field(default_factory=dict)

    def of(self, machine: str) -> float:
        """Return the speed of a machine model."""
        return self.by_machine.get(machine, self.usual)

    def of_nodes(self, fleet: topologies.Topology) -> jobs.Floats:
        """Return the speed of every node."""
        return np.array([self.of(node.machine) for node in fleet.nodes], dtype=np.float64)

    def stretch(self, shape: jobs.JobShape, speed: float) -> float:
        """Return a job's run time at a speed over the recorded one; 1 for a job without GPUs."""
        return self._as_recorded(shape) / speed if any(role.request.gpus for role in shape.gang.roles) else 1.0

    def _as_recorded(self, shape: jobs.JobShape) -> float:
        """Return the speed of the GPUs that a job ran on, or else of those that it insists on."""
        named = shape.recorded_on or shape.recorded_gpus
        names = [named] if named else [model for role in shape.gang.roles for model in role.request.gpu_models]
        known = (self.recorded[name.lower()] for name in names if name.lower() in self.recorded)
        return next(known, self.of(shape.recorded_on))


EQUAL = Speeds()
