"""Builds the allocation results of a pod's claims by assigning each device of its grant to a request."""

import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from functools import lru_cache, partial

from scheduler.core.model import claims, device_rules, devices, nodes, quantities, reasons
from scheduler.core.placement.feasibility import device_search, matchings
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import (
    constrained_devices,
    constraints,
    device_catalog,
    device_division,
    gpu_layouts,
    joined_claims,
    needs,
    nics_per_gpu,
    pod_requests,
    request_configs,
    request_policies,
)
from scheduler.inputs.claims.other_drivers import named_devices
from scheduler.inputs.claims.selectors import cel, cel_device
from scheduler.inputs.objects import node_devices

type Ranks = tuple[tuple[int, int], ...]
"""For each candidate of a request, whom it is set aside for, and its place in the order of the pod's devices."""


@dataclass(slots=True, eq=False)
class _Deal:
    """The devices of a grant that are not yet assigned to a request.

    Attributes
    ----------
    gpus, partitions, nics : list of str
        Device names, in the order in which they are assigned unless they are set aside in `owners`.
    owners : Owners
        The claims and requests that should get particular devices, if selectors and constraints allow it.
    accelerators : dict of product to list of str
    share_ids : list of str
    matched : dict of (claim, request) to list of str
        The devices of each request, if the pod's layout or rules decide them. They are in none of the other lists.
    others : dict of (claim, request) to list of NamedDevice
        The devices of other drivers.
    """

    gpus: list[str]
    partitions: list[str]
    nics: list[str]
    owners: device_division.Owners
    accelerators: dict[str, list[str]]
    containers: Mapping[str, int]
    share_ids: list[str] = field(default_factory=list)
    matched: dict[tuple[str, str], list[str]] = field(default_factory=dict)
    others: dict[tuple[str, str], list[named_devices.NamedDevice]] = field(default_factory=dict)

    def pile(self, need: needs.Need) -> list[str]:
        """Return the mutable list of unassigned devices for a request, or raise `RequestError` if too few remain."""
        piles = {"gpu": self.gpus, "mig": self.partitions, "nic": self.nics}
        pile = self.matched.get((need.claim, need.request), piles.get(need.kind))
        if pile is None:
            products = (product for product, count in need.cards for _ in range(count))
            pile = [self.accelerators[product].pop(0) for product in products if self.accelerators.get(product)]
        if len(pile) < need.rows:
            problem = (
                f"it needs {reasons.format_count(need.rows, 'device')} of type {need.kind}, "
                f"and the plan has {len(pile)} left"
            )
            raise needs.RequestError(need.where, problem, passing=True)
        return pile

    def take(self, need: needs.Need, pile: list[str], suits: Callable[[str], bool]) -> str:
        """Remove and return the best device of `pile` for a request that `suits` accepts, or else the first device."""
        name = next(filter(suits, sorted(pile, key=device_division.preference_key(self.owners, need))), pile[0])
        pile.remove(name)
        return name

    def rest(self) -> list[str]:
        """Return the unassigned devices."""
        return [*self.gpus, *self.partitions, *self.nics, *itertools.chain(*self.accelerators.values())]


@dataclass(frozen=True, slots=True)
class Granted:
    """A pod's grant, with the extra data needed to turn it into allocation results.

    Attributes
    ----------
    share_ids : sequence of str
        At least `most_shares` UUIDs, for GPUs that allow multiple allocations.
    taken : collection of str
        The node's counted cards that other pods keep, and its devices with a taint that the pod does not tolerate. A
        grant has only the number of such cards, and not the NICs that the pod shares.
    leaving : sequence of str
        The counted cards that are still allocated but will be freed, most certain first. They are chosen last.
    containers : mapping of claim name to int
        The container that uses each claim.
    """

    grant: claims.PodDevices
    share_ids: Sequence[str]
    taken: Collection[str] = ()
    leaving: Sequence[str] = ()
    containers: Mapping[str, int] = field(default_factory=dict)


def most_shares(specs: pod_requests.Specs, grant: claims.PodDevices) -> int:
    """Return how many share ids a pod can need: each request may have a share of each GPU, or of other devices."""
    beside = sum(claims.MAX_RESULTS for spec in specs.values() if spec.requests[1:] or len(specs) > 1)
    return len(grant.gpus) * sum(len(spec.requests) for spec in specs.values()) + beside


def assign(
    specs: pod_requests.Specs,
    classes: needs.Classes,
    catalog: device_catalog.Catalog,
    own: node_devices.NodeDevices,
    granted: Granted,
) -> dict[str, tuple[claims.Allocation, ...]]:
    """Return the allocation results for each of a pod's claims, which together use exactly the devices of its grant.

    Parameters
    ----------
    specs : dict of claim name to Spec
        The result of `pod_requests.asked` from which the pod's request was built.
    own : NodeDevices
        The grant's node.

    Returns
    -------
    dict of claim name to allocations
        `device_division` decides which request gets which GPUs, and those of a request follow the grant's rank order.
        The claims that kube-scheduler allocates are omitted.

    Raises
    ------
    RequestError
        The grant no longer satisfies the requests because the cluster has changed. The error is transient (`passing`).
    """
    device_set = catalog.device_set(own)
    if device_set is None:
        raise needs.RequestError(f"node {own.topology.name}", "publishes no devices", passing=True)
    planned, _ = joined_claims.split(specs, classes, catalog)
    node = _Node(device_set, own, planned, catalog)
    problem: needs.RequestError | None = None
    for wanted in pod_requests.choices(planned, classes, catalog):
        try:
            for rule in request_configs.requirements(wanted, catalog):
                if not rule.matches_value(own.topology.name):
                    raise needs.RequestError(f"node {own.topology.name}", rule.passing, passing=True)
            owners = device_division.choose_owners(catalog, own.topology, granted.grant, wanted, granted.containers)
            rows = _rows(node, wanted, _dealt(node, granted, wanted, gpu_layouts.of(planned, wanted, catalog), owners))
            for need in (
                need for need in wanted if need.kind == "nic" and nics_per_gpu.is_converted(need, planned, catalog)
            ):
                rows[need.claim] += _nearer_nics(node, granted, need, [row.device for row in rows[need.claim]])
            return rows
        except needs.RequestError as error:
            problem = problem or error
    raise problem or needs.RequestError(f"node {own.topology.name}", "no request is left to serve", passing=True)


@dataclass(frozen=True, slots=True)
class _Node:
    """A node's published devices, together with the claims being allocated on it."""

    device_set: device_catalog.DeviceSet
    own: node_devices.NodeDevices
    specs: pod_requests.Specs
    catalog: device_catalog.Catalog

    def suits(self, need: needs.Need, name: str) -> bool:
        """Return whether the node publishes a device, and it matches a request's selectors."""
        return name in self.device_set.devices and _selected(need, self.device_set.devices[name].seen, self.own)


def _rows(node: _Node, wanted: Sequence[needs.Need], deal: _Deal) -> dict[str, tuple[claims.Allocation, ...]]:
    """Assign the devices of `deal` to the requests, and return the allocation results by claim.

    Raise `RequestError` if a device is missing, left over, or violates a selector or constraint.
    """
    rows: dict[str, list[claims.Allocation]] = {name: [] for name in node.specs}
    given: dict[needs.Need, list[tuple[cel_device.Device, constraints.Identities]]] = {need: [] for need in wanted}
    name_of_node = node.own.topology.name
    for need in wanted:
        # The node may have changed since planning, so that the count planned for `allocationMode: All` is now wrong.
        if node.own.topology.name in need.closed:
            raise needs.RequestError(need.where, "other devices match on this node than the plan has", passing=True)
        for other in deal.others.get((need.claim, need.request), ()):
            rows[need.claim].append(_row_of_other(need, other, name_of_node, deal.share_ids))
            given[need].append((other.seen, node.catalog.others.identities(name_of_node, other)))
        pile = [] if need.of_other else deal.pile(need)
        for _ in range(len(pile) if need.kind == nics_per_gpu.SHARED or need.of_other else need.rows):
            name = deal.take(need, pile, partial(node.suits, need))
            _check_suits(need, node.device_set, node.own, name)
            rows[need.claim].append(_row(need, node.device_set, node.own, name, deal.share_ids))
            given[need].append((node.device_set.devices[name].seen, node.own.identities))
    if deal.rest():
        problem = f"the plan has {', '.join(deal.rest())}, which no request asks for"
        raise needs.RequestError(f"node {node.own.topology.name}", problem, passing=True)
    for rule in constraints.of(node.specs, wanted):
        covered, budget = [(need, *each) for need in rule.concerned for each in given[need]], node.catalog.budget()
        if not rule.holds([rule.values(*each, budget) for each in covered]):
            problem = f"{', '.join(device.name for _, device, _ in covered)} of node {name_of_node} do not fulfil it"
            raise needs.RequestError(rule.where, problem, passing=True)
    return {name: tuple(own) for name, own in rows.items() if own}


def _selected(need: needs.Need, device: cel_device.Device, own: node_devices.NodeDevices) -> bool:
    try:
        return all(_holds(text, device, own) for text in need.wanted.selectors)
    except cel_device.CelError:
        return False


def _holds(text: str, device: cel_device.Device, own: node_devices.NodeDevices) -> bool:
    """Evaluate a CEL selector on a device, supplying the node's own values, such as UUIDs, if it reads them.

    Raise `CelError` if the evaluation fails.
    """
    expression = cel.compile_expression(text)
    try:
        return expression.holds(device)
    except cel_device.IdentityRead:
        return expression.holds(cel_device.identified(device, own.identities))


def _dealt(
    node: _Node,
    granted: Granted,
    wanted: Sequence[needs.Need],
    layouts: Sequence[gpu_layouts.Layout],
    owners: device_division.Owners,
) -> _Deal:
    """Convert the bit masks of a pod's allocated devices into lists of device names to assign to its requests."""
    machine, grant = node.own.topology, granted.grant
    gpus = [] if grant.partitions else [machine.gpus[index].name for index in grant.gpus]
    for need in () if layouts else wanted:
        if need.kind == "gpu" and need.milli != grant.milli:
            problem = f"{need.milli} milli of each GPU are needed, and the plan has {grant.milli}"
            raise needs.RequestError(need.where, problem, passing=True)
        if need.kind == "gpu" and isinstance(grant, snapshots.Grant) and need.sharing != grant.sharing:
            raise needs.RequestError(need.where, "the plan has another sharing mode", passing=True)
    try:
        parts = _partitions(machine, grant, wanted)
    except claims.ClaimError as error:
        raise needs.RequestError(f"node {machine.name}", str(error), passing=True) from error
    deal = _Deal(
        gpus=gpus,
        partitions=[
            next((name for name in part.possible_device_names if name in node.device_set.devices), part.device_name)
            for part in parts
        ],
        nics=[nic.device_name for nic in machine.nics if grant.nic_mask >> nic.index & 1],
        owners=owners,
        accelerators=_cards(machine, granted),
        containers=granted.containers,
        share_ids=list(granted.share_ids),
    )
    rules = constraints.narrowing(node.specs, wanted, node.catalog, node.own)
    is_on_one_gpu = constraints.on_one_gpu(node.specs, wanted)
    fitting = [each for each in layouts if (len(each.loads), each.milli) == (len(gpus), grant.milli)]
    ruled = [
        constrained_devices.Translation(slots, rules, node.catalog)
        for layout in (fitting if layouts else [None])
        for slots in (constrained_devices.slots_of(wanted, layout, is_on_one_gpu),)
        if constrained_devices.are_needed(slots, rules, layout)
    ]
    if ruled and not any(_match_by_rules(node, grant, each, deal) for each in ruled):
        where = rules[0].where if rules else f"claim {wanted[0].claim}"
        problem = f"{', '.join(deal.rest())} of node {machine.name} do not fulfil it"
        raise needs.RequestError(where, problem, passing=True)
    if layouts and not ruled:
        deal.gpus, deal.matched = [], _matched(node, gpus, grant.milli, layouts, owners)
    deal.matched |= {
        (need.claim, need.request): _shared_nics(node, granted, need)
        for need in wanted
        if need.kind == nics_per_gpu.SHARED
    }
    return deal


def _shared_nics(node: _Node, granted: Granted, need: needs.Need) -> list[str]:
    """Return the NICs that a pod shares with others, or raise `RequestError` if its node has none to share."""
    if not (usable := _shareable_nics(node, granted, need)):
        raise needs.RequestError(need.where, f"node {node.own.topology.name} has no usable NIC", passing=True)
    return nics_per_gpu.choose_shared(node.catalog, node.own.topology, granted.grant, usable)


def _nearer_nics(node: _Node, granted: Granted, need: needs.Need, own: Sequence[str]) -> tuple[claims.Allocation, ...]:
    """Return the results for the NICs that a pod shares because its `own` ones are distant."""
    usable, shared = _shareable_nics(node, granted, need), replace(need, request=claims.SHARED_NICS)
    names = nics_per_gpu.choose_nearer(node.catalog, node.own.topology, granted.grant.gpus, own, usable)
    return tuple(_row(shared, node.device_set, node.own, name, []) for name in names)


def _shareable_nics(node: _Node, granted: Granted, need: needs.Need) -> frozenset[str]:
    matching = node.catalog.match(need.wanted).devices[node.catalog.row_of(node.own)]
    return matching.difference(node.device_set.attached, granted.taken)


def _match_by_rules(
    node: _Node, grant: claims.PodDevices, translation: constrained_devices.Translation, deal: _Deal
) -> bool:
    """Decide which of a grant's devices serve each request of a pod with rules. Return False if they cannot."""
    rules, behind = translation.for_node(node.catalog.row_of(node.own), node.own)
    slots = translation.slots
    granted = Counter((device_rules.GPU, gpu) for gpu in [gpu for gpu, _ in grant.partitions] or grant.gpus)
    granted.update((device_rules.NIC, nic.index) for nic in node.own.topology.nics if grant.nic_mask >> nic.index & 1)
    granted.update({(name, -1): n for name, n in (grant.resources if isinstance(grant, snapshots.Grant) else ())})
    places = {name: place for place, name in enumerate((*deal.gpus, *deal.nics))}

    def ranks_for(slot: constrained_devices.Slot, every: Sequence[constrained_devices.Device]) -> Ranks:
        preference = device_division.preference_key(deal.owners, slot.served[0])
        return tuple((preference(each), places.get(each, 0)) if isinstance(each, str) else (0, 0) for each in every)

    ranks = tuple(map(ranks_for, slots, behind, strict=True))
    chosen = _choose_by_ranks(device_search.prepare(rules), frozenset(granted.items()), ranks)
    pools: dict[int, dict[named_devices.NamedDevice, tuple[int, ...]]] = {}
    for request, candidate in chosen or ():
        device, served = behind[request][candidate], slots[request].served
        if not isinstance(device, str) and slots[request].pooled:
            pools.setdefault(request, {})[device] = rules.requests[request].candidates[candidate].near
            continue
        if not isinstance(device, str):
            deal.others.setdefault((served[0].claim, served[0].request), []).append(device)
            continue
        pile = {"gpu": deal.gpus, "mig": deal.partitions, "nic": deal.nics}[served[0].kind]
        if served[0].kind == "mig" and (served[1:] or served[0].rows > served[0].count):
            continue  # The partitions of a GPU have different profiles, so the selectors decide.
        if served[0].kind == "mig":
            device = next(name for name in pile if devices.parent_device_name(name) == device)
        pile.remove(device)
        for need in served:
            deal.matched.setdefault((need.claim, need.request), []).append(device)
    for request, near in pools.items():
        gpus = {need: _gpus_of_container(node, deal, need.claim) for need in slots[request].pooled}
        deal.others |= device_division.divide_by_distance(near, gpus)
    return chosen is not None


def _gpus_of_container(node: _Node, deal: _Deal, claim: str) -> int:
    """Return the mask of the GPUs that the rules have given to the container which uses a claim."""
    container = deal.containers.get(claim, 0)
    names = {
        name for (own, _), each in deal.matched.items() if deal.containers.get(own, 0) == container for name in each
    }
    return sum(1 << gpu.index for gpu in node.own.topology.gpus if gpu.name in names)


@lru_cache(maxsize=1024)
def _choose_by_ranks(
    problem: device_search.Problem, granted: frozenset[tuple[device_search.Stock, int]], ranks: tuple[Ranks, ...]
) -> tuple[device_search.Chosen, ...] | None:
    """Return the candidate for each device of each request, best first, or None if the `granted` stocks do not fit."""

    def rank(chosen: device_search.Chosen) -> device_search.Key:
        return *ranks[chosen.request][chosen.candidate], chosen.candidate

    def realise(
        picks: Sequence[device_search.Pick], free: Mapping[device_search.Stock, int], _: object
    ) -> tuple[device_search.Key, list[device_search.Chosen]]:
        chosen = list(device_search.deal(problem, picks, free, rank))
        return (sum(rank(each)[0] for each in chosen), *(rank(each)[1] for each in sorted(chosen))), chosen

    chosen = device_search.Chooser(problem, dict(granted)).choose(rank, realise)
    return None if chosen is None else tuple(sorted(chosen, key=rank))


def _cards(machine: nodes.NodeTopology, granted: Granted) -> dict[str, list[str]]:
    """Choose the names of a grant's counted cards, by product."""
    if not isinstance(granted.grant, snapshots.Grant):
        return {}
    turn = {name: place for place, name in enumerate(granted.leaving)}
    able = (card for card in machine.accelerators if card.device_name not in granted.taken)
    ordered = sorted(able, key=lambda card: turn.get(card.device_name, -1))
    return {
        product: [card.device_name for card in ordered if card.kind == product][:count]
        for product, count in granted.grant.accelerators
    }


def _matched(
    node: _Node, gpus: Sequence[str], milli: int, layouts: Sequence[gpu_layouts.Layout], owners: device_division.Owners
) -> dict[tuple[str, str], list[str]]:
    """Map each ``(claim, request)`` to its GPUs, using the layout that the pod's GPUs satisfy and `owners` fits best.

    Raise `RequestError` if they satisfy none.
    """

    def suits(name: str, load: gpu_layouts.Load) -> bool:
        device = node.device_set.devices.get(name)
        if device is None or (gpu_layouts.is_shared(load) and not device.seen.multiple):
            return False
        if name in gpu_layouts.closed_on(load, node.own.topology.name):
            return False
        able = (need for need in load if need.models is None or device.sort in need.models)
        return sum(_selected(need, device.seen, node.own) for need in able) == len(load)

    def preferred_places(load: gpu_layouts.Load) -> list[int]:
        ordered = sorted(gpus, key=device_division.preference_key(owners, load[0]))
        return [gpus.index(name) for name in ordered if suits(name, load)]

    def distance_from_owners(loads_by_place: Sequence[tuple[int, gpu_layouts.Load]]) -> int:
        return sum(device_division.preference_key(owners, load[0])(gpus[place]) for place, load in loads_by_place)

    possible = (
        sorted(zip(places, layout.loads, strict=True))
        for layout in layouts
        if (len(layout.loads), layout.milli) == (len(gpus), milli)
        for places in matchings.match_requests_to_gpus([*map(preferred_places, layout.loads)], 1, [1] * len(gpus)) or ()
    )
    best = min(possible, key=distance_from_owners, default=None) if owners else next(possible, None)
    if best is None:
        problem = (
            f"the plan has {milli} milli of {', '.join(gpus) or 'no GPU'}, which does not serve the pod's requests"
        )
        raise needs.RequestError(f"node {node.own.topology.name}", problem, passing=True)
    matched: dict[tuple[str, str], list[str]] = {}
    for place, load in best:
        for need in load:
            matched.setdefault((need.claim, need.request), []).append(gpus[place])
    return matched


def _partitions(
    machine: nodes.NodeTopology, grant: claims.PodDevices, wanted: Sequence[needs.Need]
) -> list[claims.Partition]:
    """Resolve a grant's slice masks into MIG partitions of the requested profiles, or raise `ClaimError`."""
    profiles = [
        each
        for need in wanted
        if need.kind == "mig"
        for each in need.sort.split(devices.PROFILE_SEPARATOR) * need.count
    ]
    places = list(grant.partitions)
    if len(set(profiles)) < 2 or not places:
        return [claims.find_partition(machine, gpu, next(iter(profiles), ""), slices) for gpu, slices in places]
    possible = {
        profile: [
            part
            for gpu in sorted({gpu for gpu, _ in places})
            for part in claims.possible_mig_partitions(machine.gpus[gpu])
            if part.profile.name == profile and (gpu, part.slice_mask) in places
        ]
        for profile in profiles
    }
    # Profiles such as 3g and 4g can use the same slices, so one mask may match several.
    each = (itertools.combinations(possible[profile], count) for profile, count in Counter(profiles).items())
    for picks in itertools.product(*each):
        parts = [part for pick in picks for part in pick]
        if sorted((part.gpu.index, part.slice_mask) for part in parts) == sorted(places):
            return parts
    raise claims.ClaimError(f"the planned slices are not those of partitions {', '.join(profiles)}")


def _row(
    need: needs.Need,
    device_set: device_catalog.DeviceSet,
    own: node_devices.NodeDevices,
    name: str,
    share_ids: list[str],
) -> claims.Allocation:
    """Build the allocation result for one device, consuming one of `share_ids` if it allows multiple allocations."""
    share_id, consumed = "", {}
    if device_set.devices[name].seen.multiple:
        if not share_ids:
            raise ValueError(f"{name} of node {own.topology.name}: no share id is left for it")
        consumed = {key: math.ceil(amount) for key, amount in _consumed(need, device_set.devices[name].divided)}
        share_id, consumed[claims.MILLI] = share_ids.pop(0), need.milli
    elif need.kind == "gpu" and need.milli < devices.WHOLE_GPU_MILLI:
        raise needs.RequestError(
            need.where, f"{name} of node {own.topology.name} can only be allocated whole", passing=True
        )
    amounts = tuple(sorted(consumed.items()))
    driver, sharing = own.driver_of(name), need.sharing if share_id else None
    return claims.Allocation(driver, own.topology.name, name, need.request, share_id, amounts, sharing=sharing)


def _row_of_other(
    need: needs.Need, device: named_devices.NamedDevice, node: str, share_ids: list[str]
) -> claims.Allocation:
    """Build the allocation result for another driver's device."""
    row = claims.Allocation(device.seen.driver, device.pool_on(node), device.seen.name, need.request)
    if not device.seen.multiple:
        return row
    nano = quantities.NANO
    amounts = sorted((name, math.ceil(amount / nano) * nano) for name, amount in _consumed(need, device.capacities))
    return replace(
        row,
        share_id=share_ids.pop(0),
        consumed=tuple((name, int(amount)) for name, amount in amounts),
        fractions=tuple((name, amount % 1) for name, amount in amounts if amount % 1),
    )


def _consumed(need: needs.Need, capacities: request_policies.Capacities) -> Iterator[tuple[str, Fraction]]:
    """Yield how much of each device capacity a request consumes, as kube-scheduler counts and spells it."""
    taken = request_policies.consumed(capacities, need.consumed) or {}
    return ((capacities[name].spelling, amount) for name, amount in taken.items() if amount)


def _check_suits(
    need: needs.Need, device_set: device_catalog.DeviceSet, own: node_devices.NodeDevices, name: str
) -> None:
    """Raise `RequestError` unless the node publishes the device and it matches the class and request selectors."""
    device = device_set.devices.get(name)
    if device is None:
        raise needs.RequestError(need.where, f"node {own.topology.name} does not publish {name}", passing=True)
    for text in need.wanted.selectors:
        try:
            suits = _holds(text, device.seen, own)
        except cel_device.CelError as error:
            raise needs.RequestError(need.where, f"{text}: {error}") from error
        if not suits:
            problem = f"{name} of node {own.topology.name} does not match {text!r}"
            raise needs.RequestError(need.where, problem, passing=True)
