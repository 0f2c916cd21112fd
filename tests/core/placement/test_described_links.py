"""The described links agree with the ResourceSlices, which a model here reads without any code of the scheduler."""

import json
import random
import re
from collections import Counter
from dataclasses import replace
from itertools import combinations, permutations
from typing import Any

import pytest

from scheduler.controller.messages import link_messages, node_drawings
from scheduler.core.model import fabrics, gangs, nodes, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.core.placement import placements, scorings
from scheduler.core.placement.links import comparisons, gang_links, node_trees, pod_links
from scheduler.core.snapshot import snapshots, topologies
from scheduler.inputs import policies

ORDER = ["switch", "root", "socket", "remote"]


class Published:
    """What a node's slices say about its devices."""

    def __init__(self, slices: list[dict[str, Any]]) -> None:
        self.devices = {
            device["name"]: {
                key.rpartition("/")[2]: next(iter(value.values())) for key, value in device["attributes"].items()
            }
            for item in slices
            for device in item["spec"].get("devices", ())
        }
        notes = (item["metadata"].get("annotations", {}).get("muster.dev/node") for item in slices)
        self.sockets = json.loads(next(filter(None, notes)))["sockets"]
        self.gpus, self.nics = (
            sorted(name for name, own in self.devices.items() if own["type"] == kind) for kind in ("gpu", "nic")
        )

    def has_nvlink(self, a: str, b: str) -> bool:
        own, peer = self.devices[a], self.devices[b]["index"]
        text = ";".join(value for key, value in own.items() if key.startswith("nvlinkPeers"))
        ranges = (each.split("-") for peers in re.findall(r":([\d,-]+)", text) for each in peers.split(","))
        in_mig_mode = own.get("migEnabled") or self.devices[b].get("migEnabled")
        return not in_mig_mode and any(int(each[0]) <= peer <= int(each[-1]) for each in ranges)

    def linked(self, gpus: tuple[str, ...]) -> int:
        return sum(self.has_nvlink(a, b) for a, b in combinations(gpus, 2))

    def path(self, gpus: tuple[str, ...]) -> int:
        """0 without NVLink, 1 if some pairs have it, and 2 if all have."""
        return bool(self.linked(gpus)) + (self.linked(gpus) == len(gpus) * (len(gpus) - 1) // 2 > 0)

    def socket(self, name: str) -> int:
        numa: int = self.devices[name]["numaNode"]
        return int(self.sockets[numa]) if self.sockets else numa

    def apart(self, a: str, b: str) -> int:
        x, y = self.devices[a], self.devices[b]
        if x["pcieRoot"] != y["pcieRoot"]:
            return 2 if self.socket(a) == self.socket(b) else 3
        tops = [each.get("pcieSwitch", "").split("/")[0] for each in (x, y)]
        return 0 if tops[0] == tops[1] != "" else 1

    def nic_distances(self, gpus: tuple[str, ...], nics: tuple[str, ...]) -> list[int]:
        """Try every even division of the NICs among the GPUs, and return the best one's distances, farthest first."""
        slots = gpus * -(-len(nics) // len(gpus))
        return min(
            sorted(map(self.apart, own, nics, strict=True), reverse=True) for own in set(permutations(slots, len(nics)))
        )


def random_machine(rng: random.Random, kind: str, is_altered: bool) -> nodes.NodeTopology:
    """Return a catalog machine, perhaps with broken NVLinks, moved NICs, GPUs in MIG mode, or without sockets."""
    machine = catalog.build_node_of_model(kind, "a")
    if not is_altered:
        return machine
    hosts = [rng.choice([*machine.gpus, *machine.nics]) for _ in machine.nics]
    return replace(
        machine,
        gpus=tuple(replace(gpu, mig_enabled=bool(gpu.model.mig) and rng.random() < 0.1) for gpu in machine.gpus),
        nics=tuple(
            replace(nic, pcie_root=host.pcie_root, pcie_switch=host.pcie_switch, numa=host.numa)
            for nic, host in zip(machine.nics, hosts, strict=True)
        ),
        nvlinks=tuple(link for link in machine.nvlinks if rng.random() < 0.8),
        sockets=machine.sockets if rng.random() < 0.7 else (),
    )


@pytest.mark.parametrize("kind", catalog.KINDS)
def test_facts_words_and_tree_agree_with_the_slices(kind: str) -> None:
    rng = random.Random(kind)
    for turn in range(12):
        slices = node_slices.encode_node_as_slices(random_machine(rng, kind, is_altered=turn > 0))
        truth, machine = Published(slices), node_slices.decode_node_from_slices(slices)
        for _ in range(12):
            gpus = tuple(rng.sample(truth.gpus, rng.randint(1, 4)))
            nics = tuple(rng.sample(truth.nics, rng.randint(0, min(4, len(truth.nics)))))
            links = pod_links.describe_pod_links(machine, pod_links.grant_from_device_names(machine, gpus + nics))
            text, sockets = link_messages.of_pod(links), len(set(map(truth.socket, gpus)))
            distances = truth.nic_distances(gpus, nics)
            assert text.startswith(f"{len(gpus)} GPU") and links.nvlink_pairs == truth.linked(gpus)
            assert ("connected by NVLink" in text) == (truth.path(gpus) == 2)
            assert (f"NVLink between {truth.linked(gpus)} of" in text) == (truth.path(gpus) == 1)
            assert ("only by PCIe" in text) == (truth.path(gpus) == 0 and len(gpus) > 1)
            assert (f"across {sockets} {'sockets' if truth.sockets else 'NUMA nodes'}" in text) == (sockets > 1)
            assert "on one PCIe switch" not in text or not any(truth.apart(*pair) for pair in combinations(gpus, 2))
            assert links.numa_nodes == len({truth.devices[gpu]["numaNode"] for gpu in gpus})
            assert sorted(map(ORDER.index, links.nics), reverse=True) == distances
            assert ("on another" in text) == (3 in distances) and (truth.sockets or "socket" not in text)
            assert text.endswith("with a NIC on its PCIe switch") == (distances == [0] * len(gpus))
        tree = node_trees.build_node_tree(machine, node_trees.selection_markers_by_device(gpus + nics))
        assert sorted(re.findall(r"\[(\S+)\]", "\n".join(node_drawings.draw(tree)))) == sorted(gpus + nics)
        assert sorted(device.name for device in tree.all_devices()) == truth.gpus + truth.nics
        drawn = {frozenset(pair) for group in tree.nvlinks for pair in combinations(group, 2)}
        assert drawn == {frozenset(pair) for pair in combinations(truth.gpus, 2) if truth.has_nvlink(*pair)}
        branches = [(socket, branch) for socket in tree.sockets for branch in socket.branches]
        where = {device.name: (socket, branch) for socket, branch in branches for device in branch.devices}
        assert all(truth.socket(name) == socket.number for name, (socket, _) in where.items())
        for a, b in combinations(where, 2):
            assert (where[a][1] is where[b][1] and where[a][1].kind == "switch") == (truth.apart(a, b) == 0)


def better(truth: Published, own: tuple[tuple[str, ...], tuple[str, ...]], among: set[str]) -> set[str]:
    """Try all devices `among` some, and return in what those are better that have more NVLink or are worse in nothing."""
    gpus, nics = own
    sockets, distances, found = len(set(map(truth.socket, gpus))), truth.nic_distances(gpus, nics), set()
    for others in combinations([gpu for gpu in truth.gpus if gpu in among], len(gpus)):
        choices = combinations([nic for nic in truth.nics if nic in among], len(nics))
        nearest = min((truth.nic_distances(others, each) for each in choices), default=None)
        fewer = sockets - len(set(map(truth.socket, others)))
        if nearest is not None and truth.path(others) > truth.path(gpus):
            found.add("nvlink")
        elif nearest is not None and truth.path(others) == truth.path(gpus) and fewer >= 0 and nearest <= distances:
            found |= {kind for kind, holds in (("sockets", fewer), ("nics", nearest < distances)) if holds}
    return found


@pytest.mark.parametrize(
    "kind", ["hgx-h100", "dgx-a100", "aws-p4d", "h100-pcie-pairs", "a100-pcie-pairs-crossed", "gb200-nvl72"]
)
def test_what_is_worse_and_why_agrees_with_a_search_of_all_devices(kind: str) -> None:
    rng, slices, seen = (
        random.Random(kind),
        node_slices.encode_node_as_slices(catalog.build_node_of_model(kind, "a")),
        Counter[str](),
    )
    truth, machine = Published(slices), node_slices.decode_node_from_slices(slices)
    fleet = topologies.compile_topology(fabrics.build_from_domain_paths({"a": machine}, {"a": ("r",)}, ("rack",)))
    score, every = scorings.compile_scoring(policies.load("muster"), fleet), {*truth.gpus, *truth.nics}
    for _ in range(60):
        gpus = tuple(rng.sample(truth.gpus, rng.randint(1, 3)))
        nics = tuple(rng.sample(truth.nics, rng.randint(len(gpus) == 1, 2)))
        taken = {name for name in sorted(every - {*gpus, *nics}) if rng.random() < 0.6}
        snapshot, grant = snapshots.empty(fleet), pod_links.grant_from_device_names(machine, gpus + nics)
        snapshot.take(grant)
        snapshot.take(pod_links.grant_from_device_names(machine, taken))
        gang = gangs.Gang("pod", (gangs.Role("pod", 1, requests.PodRequest(gpus=len(gpus), nics=len(nics))),))
        placement = placements.Placement(gang, (grant,), "a", "node")
        comparison = comparisons.rate_placement_link_quality(
            gang, placement, score, moment=comparisons.ClusterAtPlacement(snapshot)
        )
        said = {each.kind for each in comparison.shortfalls} - {"bandwidth"}
        possible, free = better(truth, (gpus, nics), every), better(truth, (gpus, nics), every - taken)
        assert said <= possible and bool(said) == bool(possible), (gpus, nics)
        for each in comparison.shortfalls if said else ():
            assert each.reason == ("outweighed" if free else "taken"), (gpus, nics, taken)
            seen[each.reason] += 1
        if "nvlink" in possible:
            [sentence] = link_messages.of_comparison(comparison, gang_links.describe_gang_links(fleet, placement))
            assert sentence.startswith("the best place has NVLink between")
        reserved = comparisons.rate_placement_link_quality(
            gang, placement, score, moment=comparisons.ClusterAtPlacement(snapshot, [{"a"}])
        )
        assert not said or {each.reason for each in reserved.shortfalls} == {"reserved" if free else "taken"}
    assert seen["taken"] and seen["outweighed"]
