"""The fleets, and the Jobs that every contestant gets. The numbers are those for 500 nodes, and shrink with the fleet."""

from dataclasses import dataclass

from benchmarks.cluster import jobs
from scheduler.core.model import claims
from tests.testbed.fleet import presets

NODES, RACKS, GANG_PODS, LARGE_PODS = 500, 5, 4, 256
STEP = RACKS * GANG_PODS
"""The number of nodes is a multiple of this, so that gangs of whole nodes fill every rack."""

WAVES = 5
STOCK_ROW = "small-claims"
"""The row that kube-scheduler also does without gangs, for its processor time."""


@dataclass(frozen=True, slots=True)
class Row:
    """Equal gangs, each of which must be in one rack.

    Attributes
    ----------
    gangs : int
        Are submitted at once.
    filling : int
        Gangs that fill the cluster before the others are submitted; 0 for an empty cluster.
    per_wave : int
        So many of those end in each of `WAVES`, as soon as the gangs that replace the wave before are bound.
    limited : bool
        Whether kube-scheduler has its default rate limit. Such rows come last.
    """

    name: str
    gang: jobs.Gang
    gangs: int
    filling: int = 0
    per_wave: int = 0
    limited: bool = False

    @property
    def title(self) -> str:
        source = "claims" if self.gang.claims else "device plugin"
        if self.filling:
            return f"turnover of {WAVES * self.per_wave}, {source}"
        return f"{self.gangs} of {self.gang.pods} pods, {source}" + (", default rate limit" if self.limited else "")


def rows(nodes: int = NODES) -> dict[str, Row]:
    """Return the rows by name."""
    small, large, per_wave = nodes // 10, LARGE_PODS * nodes // NODES, max(1, nodes // 100)
    whole_nodes = jobs.Gang(GANG_PODS, jobs.NODE_GPUS, claims=False)
    every = (
        Row("small-claims", jobs.Gang(GANG_PODS, 2, claims=True), small),
        Row("large-claims", jobs.Gang(large, 2, claims=True), 1),
        Row("small-plugin", jobs.Gang(GANG_PODS, 2, claims=False), small),
        Row("large-plugin", jobs.Gang(large, 2, claims=False), 1),
        Row("turnover", whole_nodes, 2 * WAVES * per_wave, nodes // GANG_PODS, per_wave),
        Row("limited-plugin", jobs.Gang(large, 2, claims=False), 1, limited=True),
    )
    return {row.name: row for row in every}


def fleet(nodes: int, with_claims: bool) -> presets.Fleet:
    """Return equal racks whose GPUs a DRA driver publishes, or a device plugin."""
    racks = presets.blocks(1, RACKS, jobs.MACHINE, nodes // RACKS)
    if with_claims:
        return presets.Fleet("dra", racks, claims.DRIVER)
    return presets.Fleet("plugin", racks, presets.DEVICE_PLUGIN)
