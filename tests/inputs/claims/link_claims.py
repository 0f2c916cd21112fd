"""Claims with constraints on the attributes that describe links, and the devices that Muster gives them."""

import functools
import random
from collections.abc import Iterator
from dataclasses import dataclass, replace
from typing import Any

from scheduler.core.model import gangs, nodes
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.placement import engine, placements
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import device_assignment, pod_requests
from scheduler.inputs.cluster import fleet
from tests.core.placement.fleets import compiled
from tests.inputs.claims.pod_requests import GPU, NIC, asks, named
from tests.support import fleets
from tests.support.fleets import exactly

ISLAND, PAIR, SWITCH, RAIL = (f"{GPU}/{name}" for name in ("nvlinkIsland", "nvlinkPair", "pcieSwitch", "rail"))
NUMA = "resource.kubernetes.io/numaNode"


def match(attribute: str, requests: str = "") -> dict[str, Any]:
    return {"matchAttribute": attribute, "requests": list(requests)}


def distinct(attribute: str, requests: str = "") -> dict[str, Any]:
    return {"distinctAttribute": attribute, "requests": list(requests)}


def claim(*constraints: dict[str, Any], **counts: int) -> dict[str, Any]:
    """Return the devices of a claim. Requests have names of one letter: `m` and `n` are NICs, the others GPUs."""
    asked = [exactly(name, NIC if name in "mn" else GPU, count) for name, count in counts.items()]
    return {"requests": asked, "constraints": list(constraints)}


CLAIMS = {
    "island": claim(match(ISLAND), a=2),
    "island-of-three": claim(match(ISLAND), a=3),
    "pair": claim(match(PAIR), a=2),
    "switch": claim(match(SWITCH), a=2),
    "rail": claim(match(RAIL), a=1, n=1),
    "two-on-a-rail": claim(match(RAIL), a=2, n=1),
    "switch-with-nic": claim(match(SWITCH), a=1, n=1),
    "island-with-nic": claim(match(ISLAND), a=1, n=1),
    "distinct-islands": claim(distinct(ISLAND), a=2),
    "distinct-rails": claim(distinct(RAIL), a=2),
    "distinct-switches": claim(distinct(SWITCH), a=1, n=1),
    "two-pairs": claim(match(PAIR, "a"), match(PAIR, "b"), a=2, b=2),
    "pair-and-one": claim(match(PAIR, "a"), a=2, b=1),
    "island-on-numa": claim(match(ISLAND), match(NUMA), a=2),
    "pair-and-near-nic": claim(match(PAIR, "a"), match(NUMA), a=2, n=1),
    "island-and-rails": claim(match(ISLAND, "ab"), match(RAIL, "am"), match(RAIL, "bn"), a=1, b=1, m=1, n=1),
    "island-across-pairs": claim(match(ISLAND), distinct(PAIR), a=2),
    "two-distinct": claim(distinct(SWITCH), distinct(PAIR), a=2),
    "one-of-two-with-a-nic": claim(match(RAIL, "an"), a=1, b=1, n=1),
    "unequal-sets": claim(match(SWITCH, "am"), match(NUMA, "bn"), a=1, b=2, m=1, n=1),
    "pair-twice": claim(match(PAIR), match(PAIR, "a"), a=2),
    "pair-and-nics-of-a-switch": claim(match(PAIR, "a"), match(SWITCH, "n"), a=2, n=2),
}


def _with_ports(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    """Return a machine as the driver discovers it, with the state of its ports. The link of one NIC is down."""
    nics = tuple(replace(nic, link_layer="InfiniBand", link_down=nic.index == 1) for nic in machine.nics)
    return replace(machine, nics=nics)


def _with_mig_mode(machine: nodes.NodeTopology) -> nodes.NodeTopology:
    return replace(machine, gpus=(replace(machine.gpus[0], mig_enabled=True), *machine.gpus[1:]))


MACHINES = {kind: named(kind, kind) for kind in catalog.KINDS} | {
    "ports": _with_ports(named("aws-p4d", "ports")),
    "mig-mode": _with_mig_mode(named("a100-pcie-pairs", "mig-mode")),
}


@functools.cache
def cluster() -> fleet.Fleet:
    """Return a cluster with one node of every kind, so that no constraint holds by itself."""
    return fleets.told(*MACHINES.values())


@dataclass(frozen=True)
class Case:
    """A claim for one node, some of whose devices are in use."""

    node: str
    claim: str
    busy: frozenset[str] = frozenset()

    def free(self) -> list[dict[str, Any]]:
        """Return the slice entries of the whole GPUs and NICs that can be allocated."""
        machine = MACHINES[self.node]
        unusable = {gpu.name for gpu in machine.gpus if gpu.stays_in_mig_mode}
        unusable |= {nic.device_name for nic in machine.nics if nic.link_down}
        entries = (
            entry for item in node_slices.encode_node_as_slices(machine) for entry in item["spec"].get("devices", ())
        )
        whole = (entry for entry in entries if entry["attributes"]["type"]["string"] in ("gpu", "nic"))
        return [entry for entry in whole if entry["name"] not in self.busy | unusable]

    def allocated(self) -> list[tuple[str, str]]:
        """Return the request and the device of each allocation result that Muster writes. The other nodes are full."""
        known, devices = cluster(), CLAIMS[self.claim]
        wanted = fleets.spec(*devices["requests"], constraints=devices["constraints"])
        topology, free = known.compile(fleets.MUSTER).topology, {entry["name"] for entry in self.free()}
        snapshot = snapshots.empty(topology)
        for row, machine in enumerate(topology.nodes):
            usable = free if machine.name == self.node else ()
            gpus = sum(1 << gpu.index for gpu in machine.gpus if gpu.name not in usable)
            nics = sum(1 << nic.index for nic in machine.nics if nic.device_name not in usable)
            snapshot.take(snapshots.Grant(row, gpus, 1000 if gpus else 0, nic_mask=nics, pods=0))
        try:
            pod = asks(wanted, of=known)
        except pod_requests.RequestError as error:
            if not error.passing:
                raise
            return []
        answer = engine.place(snapshot, gangs.Gang("g", (gangs.Role("r", 1, pod),)), _scoring(topology))
        if not isinstance(answer, placements.Placement):
            return []
        granted = device_assignment.Granted(answer.grants[0], list("abcdefgh"))
        own = known.machine(self.node)
        rows = device_assignment.assign({"c": wanted}, fleets.device_classes(), known.catalog(), own, granted)["c"]
        return [(row.request, row.device) for row in rows]


_scoring = functools.cache(compiled)


def cases(name: str, draws: int, seed: int = 0) -> Iterator[Case]:
    """Yield a claim on every kind of node: once on the empty node, and `draws` times with random devices in use."""
    dice = random.Random(f"{name} {seed}")
    for node, machine in MACHINES.items():
        every = [*(gpu.name for gpu in machine.gpus), *(nic.device_name for nic in machine.nics)]
        yield Case(node, name)
        for _ in range(draws):
            yield Case(node, name, frozenset(device for device in every if dice.random() < 0.4))
