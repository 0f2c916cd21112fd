"""Workloads whose nodes Kueue chooses: levels of Topologies, what runs where, and nodes that are kept for somebody."""

import json
from pathlib import Path
from typing import Any

import pytest

from tests.simulator import command_line
from tests.simulator.planning.kueue_objects import (
    GPU,
    RACK,
    admitted,
    asking,
    flavor,
    job,
    named,
    queue,
    run,
    settings,
    workload,
)
from tests.simulator.planning.small_fleet import FLEET

HOST = "kubernetes.io/hostname"
RACKS = [named("Topology", "racks", levels=[{"nodeLabel": RACK}, {"nodeLabel": HOST}]), flavor(topologyName="racks")]


@pytest.fixture
def nodes(tmp_path: Path) -> Path:
    """Write a dump of three nodes with 8 GPUs: two in one rack, one in another."""
    items = [
        {
            "kind": "Node",
            "metadata": {"name": name, "labels": {HOST: name, RACK: rack}},
            "status": {"allocatable": {GPU: "8", "cpu": "64", "memory": "64Gi", "pods": "110"}},
        }
        for name, rack in (("n1", "a"), ("n2", "a"), ("n3", "b"))
    ]
    (tmp_path / "nodes.json").write_text(json.dumps({"kind": "List", "items": items}))
    return tmp_path / "nodes.json"


def several(name: str, pods: int, gpus: int = 8, priority: int = 0, **topology: Any) -> dict[str, Any]:
    """Return a Workload of several pods that ask for domains."""
    made = asking(workload(name, "q", gpus, priority), **topology)
    made["spec"]["podSets"][0]["count"] = pods
    return made


@pytest.mark.parametrize(
    "topology",
    [
        {"required": RACK},
        {"podSetSliceRequiredTopology": RACK, "podSetSliceSize": 3},
        {"podsetSliceRequiredTopologyConstraints": [{"topology": RACK, "size": 3}]},
    ],
)
def test_pods_share_a_domain_of_the_level_that_they_require(tmp_path: Path, nodes: Path, topology: Any) -> None:
    """The level has a name of the data centre's own, which the Topology says."""
    free = run(tmp_path, [*RACKS, queue("q", 24), several("a", 3, preferred=RACK)], "--fleet", nodes)
    assert free["happenings"][0]["nodes"] == ["n1", "n2", "n3"]
    bound = run(tmp_path, [*RACKS, queue("q", 24), several("a", 3, **topology)], "--fleet", nodes)
    assert bound["without_quota"] == {"default/a": "topology doesn't allow to fit all pods"}


def test_levels_that_cannot_be_looked_at_are_named(tmp_path: Path) -> None:
    """Neither without a fleet nor with one that has no such level."""
    (tmp_path / "fleet.yaml").write_text(FLEET)
    row = "example.com/row"
    topology = [named("Topology", "rows", levels=[{"nodeLabel": row}]), flavor(topologyName="rows")]
    run(tmp_path, [*topology, queue("q", 16), several("a", 2, required=row)])
    _, _, notes = command_line.call("kueue", tmp_path / "queues.yaml")
    assert "default/a shows only with --fleet" in notes
    _, _, notes = command_line.call("kueue", tmp_path / "queues.yaml", "--fleet", tmp_path / "fleet.yaml")
    assert "the fleet has no level example.com/row" in notes


@pytest.mark.parametrize(("rack", "host", "fits"), [(3, 1, False), (2, 1, True), (2, 2, False)])
def test_every_layer_of_slices_is_kept_to(tmp_path: Path, nodes: Path, rack: int, host: int, fits: bool) -> None:
    """The annotation of a Job says them as JSON. A rack has two nodes, a node room for one pod."""
    layers = json.dumps([{"topology": RACK, "size": rack}, {"topology": HOST, "size": host}])
    made = job("a", "q", 8, annotations={"kueue.x-k8s.io/podset-slice-required-topology-constraints": layers})
    made["spec"]["parallelism"] = rack
    assert bool(run(tmp_path, [*RACKS, queue("q", 24), made], "--fleet", nodes)["happened"]) == fits


@pytest.mark.parametrize(("group", "fits"), [((), True), ((1, 2), True), ((0, 1), False), ((0, 1, 2), False)])
def test_pod_sets_of_one_group_share_a_rack(tmp_path: Path, nodes: Path, group: tuple[int, ...], fits: bool) -> None:
    """Each rack has one free node, for one pod of the first set or for the other two."""
    running, made = admitted(workload("running", "q", 8), "q", 8), workload("a", "q", 8)
    place = {"levels": [HOST], "domains": [{"values": ["n1"], "count": 1}]}
    running["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"] = place
    sets = [workload("any", "q", gpus)["spec"]["podSets"][0] for gpus in (8, 4, 4)]
    for number, pods in enumerate(sets):
        shared = {"podSetGroupName": "g"} if number in group else {}
        pods |= {"name": f"set-{number}", "topologyRequest": {"required": RACK, **shared}}
    made["spec"]["podSets"] = sets
    assert bool(run(tmp_path, [*RACKS, queue("q", 24), running, made], "--fleet", nodes)["happened"]) == fits


def sliced(rack: str, node: str) -> dict[str, Any]:
    """Return a topology assignment as v1beta2 has it."""
    values = [{"universal": rack}, {"individual": {"prefix": "n", "roots": [node[1:]]}}]
    return {"slices": [{"domainCount": 1, "valuesPerLevel": values, "podCounts": {"universal": 1}}]}


def test_what_runs_stays_on_its_node(tmp_path: Path, nodes: Path) -> None:
    """A rack with two free nodes is left only if it is in the other one."""
    running = admitted(workload("running", "q", 8), "q", 8)
    objects = [*RACKS, queue("q", 24), running, several("two", 2, required=RACK)]
    for rack, node, happened in (("a", "n1", []), ("a", "n2", []), ("b", "n3", ["admitted two"])):
        for domains in ({"domains": [{"values": [rack, node], "count": 1}]}, sliced(rack, node)):
            place = {"levels": [RACK, HOST], **domains}
            running["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"] = place
            assert run(tmp_path, objects, "--fleet", nodes)["happened"] == happened


def test_nodes_that_are_gone_hold_nobody(tmp_path: Path, nodes: Path) -> None:
    running = admitted(workload("running", "q", 8), "q", 8)
    gone = {"levels": [HOST], "domains": [{"values": ["n9"], "count": 1}]}
    running["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"] = gone
    made = run(tmp_path, [*RACKS, queue("q", 32), running, several("all", 3, preferred=RACK)], "--fleet", nodes)
    assert made["happened"] == ["admitted all"]


def test_nodes_are_kept_for_whom_others_leave(tmp_path: Path, nodes: Path) -> None:
    """`urgent` needs the larger rack, where `old` has a node. `small`, of another queue, could take the other node there."""
    rules = {"withinClusterQueue": "LowerPriority", "reclaimWithinCohort": "Any"}
    busy = [admitted(workload(name, "q", 8, p), "q", 8) for name, p in (("old", 0), ("other", 9))]
    for each, node in zip(busy, ("n1", "n3"), strict=True):
        place = {"levels": [HOST], "domains": [{"values": [node], "count": 1}]}
        each["status"]["admission"]["podSetAssignments"][0]["topologyAssignment"] = place
    small = several("small", 1, preferred=RACK)
    small["spec"]["queueName"] = "r"
    urgent = several("urgent", 2, priority=5, required=RACK)
    objects = [*RACKS, queue("q", 32, "all", preemption=rules), queue("r", 8, "all"), *busy, urgent, small]
    assert run(tmp_path, objects, "--fleet", nodes)["happened"] == ["evicted old", "admitted urgent"]


def test_pods_get_one_flavor_with_a_topology(tmp_path: Path) -> None:
    """GPUs come from one flavor and CPUs from another, and nothing says which nodes have both."""
    both = queue("q", {"tas": 8})
    cpus = {"name": "other", "resources": [{"name": "cpu", "nominalQuota": 8}]}
    both["spec"]["resourceGroups"].append({"coveredResources": ["cpu"], "flavors": [cpus]})
    made = asking(workload("a", "q", 1), required=RACK)
    made["spec"]["podSets"][0]["template"]["spec"]["containers"][0]["resources"]["requests"]["cpu"] = 1
    flavors = [RACKS[0], *(flavor(name, topologyName="racks") for name in ("tas", "other"))]
    answer = run(tmp_path, [*flavors, both, made])
    assert answer["without_quota"] == {"default/a": "more than one TAS flavor assigned: other, tas"}


def test_fair_sharing_is_off_by_default_in_an_old_configuration(tmp_path: Path) -> None:
    """The older workload goes first, unless its ClusterQueue would have the greater share."""
    greedy = [queue("a", 0, "all"), queue("b", 4, "all"), queue("lender", 8, "all")]
    jobs = [workload("first", "a", 8), workload("second", "b", 8)]
    sharing = settings(fairSharing={"preemptionStrategies": ["LessThanInitialShare"]})
    assert run(tmp_path, [*greedy, *jobs, sharing])["happened"] == ["admitted second"]
    old = sharing | {"apiVersion": "config.kueue.x-k8s.io/v1beta1"}
    assert run(tmp_path, [*greedy, *jobs, old])["happened"] == ["admitted first"]
