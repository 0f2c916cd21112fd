"""Small fleets and gangs for placement tests, and a brute force that knows nothing of the engine's arrays."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from itertools import combinations, product
from typing import Any

from hypothesis import strategies
from numpy.typing import NDArray

from scheduler.core.model import devices, fabrics, node_constraints, nodes, reasons, requests
from scheduler.core.model.gangs import Gang, Role, Spread, TopologyConstraint, build_nested_segment
from scheduler.core.model.machine_models import catalog, gpu_models
from scheduler.core.placement import placements, scoring_policies, scorings
from scheduler.core.snapshot import topologies
from scheduler.core.snapshot.snapshots import Grant, Snapshot, empty
from scheduler.inputs import policies
from tests.core.placement import ties

LEVELS = ("block", "rack")

SMALL = devices.GpuModel("SMALL", "Ampere", 40_000)


def machine(
    name: str, gpus: int = 4, cpus: int = 32, nics: int = 2, model: devices.GpuModel = SMALL
) -> nodes.NodeTopology:
    """Return a machine with pairs of linked GPUs and, from two GPUs on, NICs."""
    return nodes.NodeTopology(
        name=name,
        machine=f"small-{gpus}",
        cpu_milli=cpus * 1000,
        memory_mib=64_000,
        gpus=tuple(devices.Gpu(i, model, f"{name}/{i}", numa=i // 2) for i in range(gpus)),
        nics=tuple(devices.Nic(i, f"mlx{i}", 100, numa=i) for i in range(nics if gpus else 0)),
        nvlinks=tuple(nodes.NvLink(i, i + 1, 4, 25.0) for i in range(0, gpus - 1, 2)),
        max_pods=110,
    )


def fleet(
    paths: Mapping[str, Sequence[str]], built: Mapping[str, nodes.NodeTopology], levels: Sequence[str] = LEVELS
) -> topologies.Topology:
    """Compile a fleet from a path per node."""
    return topologies.compile_topology(fabrics.build_from_domain_paths(built, paths, levels))


def racks(*sizes: int, gpus: int = 4, blocks: int = 1) -> topologies.Topology:
    """Compile a fleet with racks of the given numbers of equal machines, dealt to blocks in turn."""
    paths, built = {}, {}
    for rack, size in enumerate(sizes):
        for index in range(size):
            name = f"n{rack}{index}"
            built[name] = machine(name, gpus)
            paths[name] = (f"b{rack * blocks // len(sizes)}", f"r{rack}")
    return fleet(paths, built)


def two_trays() -> topologies.Topology:
    """Compile a tray of four GPUs from each of two NVL72 racks. Pods on one tray use NVLink between them."""
    trays = {tray.name: tray for rack in "ab" for tray in catalog.build_nvl72_rack(rack, rack)[:1]}
    return fleet(dict.fromkeys(trays, ("b", "r")), trays)


def capacities(tree: dict[str, int], levels: Sequence[str] = LEVELS) -> topologies.Topology:
    """Compile a fleet of CPU nodes from ``"b1/r1/x3": CPUs``, in the order given."""
    paths = {path.rsplit("/", 1)[-1]: path.split("/")[:-1] for path in tree}
    built = {path.rsplit("/", 1)[-1]: machine(path.rsplit("/", 1)[-1], 0, cpus) for path, cpus in tree.items()}
    return fleet(paths, built, levels)


def compiled(
    fleet_topology: topologies.Topology, domains: str = "opportunity-cost", devices: str = "best-subset"
) -> scorings.Scoring:
    """Compile a policy with a domain rule."""
    gangs = scoring_policies.GangScoring(domains=domains, devices=devices)
    chosen = scoring_policies.ScoringPolicy(
        metadata=scoring_policies.Metadata(name="test"), spec=scoring_policies.Spec(gangs=gangs)
    )
    return scorings.compile_scoring(chosen, fleet_topology)


def equally_fast(fleet_topology: topologies.Topology, name: str = "muster") -> scoring_policies.ScoringPolicy:
    """Return a built-in policy that states one speed for all GPU models of a fleet."""
    speeds = dict.fromkeys(filter(None, topologies.first_gpu_model_by_node_shape(fleet_topology)), 1)
    return scoring_policies.with_run_time_settings(policies.load(name), scoring_policies.RunTime(gpuSpeeds=speeds))


def workers(count: int, name: str = "g", required: str = "", preferred: str = "", **fields: Any) -> Gang:
    """Return a gang of one role; `fields` are those of the role's request, `segment`, `spread` and the gang's own."""
    own = {key: fields.pop(key) for key in ("segment", "spread") if key in fields}
    outer = {key: fields.pop(key) for key in ("min_member", "priority", "preemptible") if key in fields}
    role = Role("worker", count, requests.PodRequest(**fields), **own)
    return Gang(name, (role,), constraint=TopologyConstraint(required, preferred), **outer)


def image(snapshot: Snapshot) -> tuple[bytes, ...]:
    """Return every byte of a snapshot."""
    s = snapshot
    arrays: list[NDArray[Any]] = [
        s.gpu_free,
        s.free_mask,
        s.slices_used,
        s.cpu_free,
        s.memory_free,
        s.pods_free,
        s.nic_mask,
        s.up,
    ]
    arrays += [s.failed_gpus, s.tags, s.free_in, s.changed, *s.accelerators_free.values()]
    return (*(array.tobytes() for array in arrays), str(s.version).encode())


def take_all(snapshot: Snapshot, grants: Sequence[Grant]) -> Snapshot:
    """Take grants on a copy; a grant that is not free raises."""
    work = snapshot.copy()
    for grant in grants:
        work.take(grant)
    return work


DOMAINS = ("opportunity-cost", "tas-best-fit", "tas-least-free", "first-fit")


@strategies.composite
def fleets(draw: strategies.DrawFn, disks: bool = False) -> topologies.Topology:
    """Draw up to six machines in unequal racks; some hang directly below a block or the root."""
    paths, built = {}, {}
    for index in range(draw(strategies.integers(1, 6))):
        name = f"n{draw(strategies.integers(0, 9))}-{index}"
        gpus = draw(strategies.sampled_from((0, 2, 4, 4)))
        built[name] = machine(name, gpus, draw(strategies.integers(2, 8)), draw(strategies.integers(0, 3)))
        if disks:
            built[name] = replace(built[name], resources=(("disk", draw(strategies.integers(0, 4))),))
        block, rack = (
            draw(strategies.sampled_from(("b0", "b0", "b1", ""))),
            draw(strategies.sampled_from(("r0", "r1", "r1", ""))),
        )
        paths[name] = (block, rack)
    return fleet(paths, built)


@strategies.composite
def snapshots(draw: strategies.DrawFn, disks: bool = False) -> Snapshot:
    """Draw a fleet, whose machines may have disks, and what is taken of it already."""
    snapshot = empty(draw(fleets(disks)))
    for row, node in enumerate(snapshot.topology.nodes):
        mask = draw(strategies.integers(0, (1 << len(node.gpus)) - 1))
        milli = draw(strategies.sampled_from((1000, 1000, 400)))
        cpu = draw(strategies.integers(0, node.cpu_milli // 1000)) * 1000
        nics = draw(strategies.integers(0, (1 << len(node.nics)) - 1))
        if draw(strategies.booleans()):
            snapshot.take(Grant(row, mask, milli if mask else 0, cpu, 0, (), (), nics))
        if draw(strategies.integers(0, 7)) == 0:
            snapshot.set_schedulable(row, False)
    return snapshot


@strategies.composite
def gangs(draw: strategies.DrawFn) -> Gang:
    """Draw a gang of one role with any mix of constraints, also segments in segments."""
    size, parts = draw(strategies.sampled_from(((1, 1), (1, 1), (2, 1), (3, 1), (1, 2), (2, 2), (1, 4))))
    count = size * parts * draw(strategies.integers(1, 4 if parts == 1 else 2))
    levels = strategies.sampled_from((*LEVELS, "node"))
    layers = ((draw(levels), each) for each in ((size * parts, size) if parts > 1 else (size,) if size > 1 else ()))
    gpus = draw(strategies.sampled_from((0, 1, 1, 2, 4)))
    share = gpus == 1 and draw(strategies.booleans())
    return workers(
        count,
        required=draw(strategies.sampled_from(("", "", *LEVELS, "node"))),
        preferred=draw(strategies.sampled_from(("", "", *LEVELS))),
        gpus=gpus,
        gpu_milli=draw(strategies.sampled_from((300, 600))) if share else 1000,
        cpu_milli=draw(strategies.integers(0, 3)) * 1000,
        nics=draw(strategies.sampled_from((0, 0, 1))),
        segment=build_nested_segment(layers),
        spread=draw(strategies.none() | strategies.builds(Spread, levels, strategies.integers(1, 3))),
    )


COUNT = strategies.integers(1, 2)


@strategies.composite
def demanding(draw: strategies.DrawFn, topology: topologies.Topology) -> Gang:
    """Draw a gang of `gangs` that also has caps, other resources, closed domains or constraints between its devices."""
    gang = draw(gangs())
    [role] = gang.roles
    caps = draw(strategies.dictionaries(strategies.sampled_from((*LEVELS, "node")), strategies.integers(1, 3)))
    amounts = draw(
        strategies.dictionaries(
            strategies.sampled_from(("disk", requests.host_port_resource_name(80))), COUNT, max_size=2
        )
    )
    closed = draw(
        strategies.frozensets(strategies.sampled_from(("b0", "b0/r1", "n1-0", "n2-1", "nowhere")), max_size=1)
    )
    pod = replace(role.request, caps=tuple(sorted(caps.items())), resources=tuple(sorted(amounts.items())))
    pod = replace(
        pod, nodes=replace(pod.nodes, closed=tuple(sorted(closed)), tolerations=node_constraints.TOLERATE_ALL_TAINTS)
    )
    if pod.gpus and draw(strategies.booleans()):
        pod = replace(pod, nics=draw(strategies.integers(0, 2)))
        rule = ties.Tie("numa", draw(strategies.booleans()) and pod.gpu_milli == 1000)
        scope = strategies.sampled_from(
            ((True, False),) if rule.distinct and not pod.nics else ((True, True), (True, False))
        )
        rule = rule._replace(**dict(zip(("gpus", "nics"), draw(scope), strict=True)))
        if pod.gpu_milli == 1000 and not rule.distinct and not (rule.nics and pod.nics % pod.gpus):
            rule = rule._replace(sets=draw(strategies.sampled_from((1, pod.gpus))))
        pod = ties.tied(pod, rule, topology.nodes)
    return replace(gang, roles=(replace(role, request=pod),))


type Devices = tuple[tuple[int, ...], tuple[int, ...]]
"""A number for each GPU, and one for each NIC: milli left and NICs left, or their NUMA nodes."""


@lru_cache(maxsize=1 << 16)
def packed(places: Devices, pod: requests.PodRequest, free: Devices) -> int:
    """Count the pods whose device constraints can be fulfilled together, by trying every choice of devices.

    `places` are the NUMA nodes of GPUs and NICs.
    """
    gpus, nics = free
    best = 0
    for own in combinations([g for g, left in enumerate(gpus) if left >= pod.gpu_milli], pod.gpus):
        for near in combinations(nics, pod.nics):
            if agree(places, ties.tie_of(pod), own, near):
                left = tuple(milli - pod.gpu_milli * (g in own) for g, milli in enumerate(gpus))
                rest = left, tuple(nic for nic in nics if nic not in near)
                best = max(best, 1 + packed(places, pod, rest))
    return best


def numa(machine: nodes.NodeTopology) -> Devices:
    """Return the NUMA nodes of a machine's GPUs and NICs."""
    return tuple(gpu.numa for gpu in machine.gpus), tuple(nic.numa for nic in machine.nics)


def agree(places: Devices, rule: ties.Tie, gpus: Sequence[int], nics: Sequence[int]) -> bool:
    """Return whether the devices of a pod fulfil a constraint on their NUMA nodes."""
    kinds = [[places[0][g] for g in gpus]] if rule.gpus else []
    kinds += [[places[1][n] for n in nics]] if rule.nics and nics else []
    if rule.distinct:
        return len({place for kind in kinds for place in kind}) == sum(map(len, kinds))
    # The sets are equal, so the devices of each kind on a NUMA node have to make equally many whole sets there.
    every = {place for kind in kinds for place in kind}
    shares = [{place: kind.count(place) * rule.sets / len(kind) for place in every} for kind in kinds]
    return all(share == shares[0] and all(part.is_integer() for part in share.values()) for share in shares)


def room(snapshot: Snapshot, row: int, pod: requests.PodRequest) -> int:
    """Count the pods that fit on a node by putting one after the other."""
    if not snapshot.up[row] or any(is_in(snapshot.topology, row, domain) for domain in pod.nodes.closed):
        return 0
    if pod.resources or pod.device_rules:
        machine = snapshot.topology.nodes[row]
        have = dict(machine.resources) | {requests.host_port_resource_name(80): 1}
        most = [have.get(name, 0) // amount for name, amount in pod.resources]
        if pod.device_rules:
            gpus = tuple(int(free) for free in snapshot.gpu_free[row][: len(machine.gpus)])
            nics = tuple(nic for nic in range(32) if int(snapshot.nic_mask[row]) >> nic & 1)
            most.append(packed(numa(machine), pod, (gpus, nics)))
        return min(*most, room(snapshot, row, replace(pod, resources=(), device_rules=())))
    gpus = [int(free) for free in snapshot.gpu_free[row][: len(snapshot.topology.nodes[row].gpus)]]
    cpu, memory = int(snapshot.cpu_free[row]), int(snapshot.memory_free[row])
    nics, slots, count = int(snapshot.nic_mask[row]).bit_count(), int(snapshot.pods_free[row]), 0
    while True:
        able = [i for i, free in enumerate(gpus) if free >= pod.gpu_milli]
        if len(able) < pod.gpus or cpu < pod.cpu_milli or memory < pod.memory_mib or nics < pod.nics or slots < 1:
            return count
        for index in able[: pod.gpus]:
            gpus[index] -= pod.gpu_milli
        cpu, memory, nics, slots, count = (
            cpu - pod.cpu_milli,
            memory - pod.memory_mib,
            nics - pod.nics,
            slots - 1,
            count + 1,
        )


def is_in(fleet_topology: topologies.Topology, row: int, domain: str) -> bool:
    """Return whether a node is in a domain, or is it."""
    return domain in [domain_of(fleet_topology, row, level) for level in fleet_topology.tree.levels]


def domain_of(fleet_topology: topologies.Topology, row: int, level: str) -> str:
    """Return the domain of a level above a node, "" where its branch leaves the level out."""
    tree = fleet_topology.tree
    vertex = int(tree.vertex[row])
    while vertex >= 0:
        if tree.levels[tree.level[vertex]] == level:
            return tree.names[vertex]
        vertex = int(tree.parent[vertex])
    return ""


def obeys(fleet_topology: topologies.Topology, gang: Gang, role: Role, counts: Sequence[int]) -> bool:
    """Return whether pods per node satisfy the constraints of a role."""

    def tally(level: str) -> dict[str, int]:
        count_by_domain: dict[str, int] = {}
        for row, count in enumerate(counts):
            if count:
                domain = domain_of(fleet_topology, row, level)
                count_by_domain[domain] = count_by_domain.get(domain, 0) + count
        return count_by_domain

    for level in (gang.constraint.required, role.constraint.required):
        if level and (len(tally(level)) > 1 or "" in tally(level)):
            return False
    caps = [(role.spread.level, role.spread.max_pods)] if role.spread else []
    for level, most in (*caps, *role.request.caps):
        per_domain = tally(level)
        if "" in per_domain or max(per_domain.values()) > most:
            return False
    for segment in role.nested_segments:
        per_domain = tally(segment.level)
        if "" in per_domain or any(count % segment.size for count in per_domain.values()):
            return False
    return True


def solutions(snapshot: Snapshot, gang: Gang) -> Iterator[tuple[int, ...]]:
    """Yield all ways to put a gang of one role on nodes, as pods per node."""
    role = gang.roles[0]
    most = [min(room(snapshot, row, role.request), role.count) for row in range(len(snapshot.up))]
    for counts in product(*(range(limit + 1) for limit in most)):
        if sum(counts) == role.count and obeys(snapshot.topology, gang, role, counts):
            yield counts


def possible(snapshot: Snapshot, gang: Gang) -> bool:
    """Return whether a gang of one role has any placement."""
    return next(solutions(snapshot, gang), None) is not None


def check(snapshot: Snapshot, gang: Gang, answer: placements.Placement | reasons.Rejection) -> None:
    """Check a whole placement: free, complete, within all constraints, every rank map contiguous."""
    assert isinstance(answer, placements.Placement), str(answer)
    assert len(answer.grants) == gang.size
    take_all(snapshot, answer.grants)
    at, of_role = 0, dict[str, Sequence[Grant]]()
    for role in gang.roles:
        own = of_role[role.name] = answer.grants[at : at + role.count]
        at += role.count
        counts = [sum(grant.node == row for grant in own) for row in range(len(snapshot.up))]
        assert obeys(snapshot.topology, gang, role, counts)
        together(snapshot.topology, role, own)
        for grant in own:
            assert grant.cpu_milli == role.request.cpu_milli
            assert grant.nic_mask.bit_count() == role.request.nics
            for rule in [ties.tie_of(role.request)] if role.request.device_rules else ():
                own_nics = [nic for nic in range(32) if grant.nic_mask >> nic & 1]
                assert agree(numa(snapshot.topology.nodes[grant.node]), rule, grant.gpus, own_nics)
            assert grant.resources == role.request.resources
            if not role.request.mig:
                assert grant.mask.bit_count() == role.request.gpus
                assert sorted(grant.gpus) == [i for i in range(32) if grant.mask >> i & 1]
        contiguous(snapshot.topology, own)
    for group in gang.colocated_role_groups:
        every = [grant.node for role in group for grant in of_role[role.name]]
        level = group[0].constraint.required
        assert not level or len({domain_of(snapshot.topology, node, level) for node in every}) == 1


def together(fleet_topology: topologies.Topology, role: Role, grants: Sequence[Grant]) -> None:
    """Check that the pods of each segment of a role share a domain."""
    for segment in role.nested_segments:
        for start in range(0, role.count, segment.size):
            part = grants[start : start + segment.size]
            assert len({domain_of(fleet_topology, grant.node, segment.level) for grant in part}) == 1


def contiguous(fleet_topology: topologies.Topology, grants: Sequence[Grant]) -> None:
    """Check that the ranks of every domain of every level follow each other."""
    for level in fleet_topology.tree.levels:
        names = [domain_of(fleet_topology, grant.node, level) for grant in grants]
        runs = [name for at, name in enumerate(names) if name and (not at or names[at - 1] != name)]
        assert len(runs) == len(set(runs)), (level, names)


def mig_node(name: str, gpus: int = 2) -> nodes.NodeTopology:
    """Return a machine whose GPUs are all in MIG mode."""
    own = tuple(devices.Gpu(i, gpu_models.A100_SXM4_80, f"{name}/{i}", mig_enabled=True) for i in range(gpus))
    return nodes.NodeTopology(name, "mig", 64_000, 64_000, own)
