"""Builds the allocation results of a pod's claims by assigning each device of its grant to a request."""

import itertools
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from scheduler.core.model import claims, devices, nodes, reasons
from scheduler.core.placement.feasibility import matchings
from scheduler.core.snapshot import snapshots
from scheduler.inputs.claims import (
    aligned_cpus,
    claim_drivers,
    constraints,
    device_catalog,
    device_division,
    gpu_layouts,
    named_nics,
    needs,
    pod_requests,
    request_configs,
    request_policies,
)
from scheduler.inputs.claims.selectors import cel, cel_device
from scheduler.inputs.objects import node_devices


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
        Each request's GPUs, if the pod has a `gpu_layouts.Layout`. `gpus` is empty in that case.
    """

    gpus: list[str]
    partitions: list[str]
    nics: list[str]
    owners: device_division.Owners
    accelerators: dict[str, list[str]]
    share_ids: list[str] = field(default_factory=list)
    matched: dict[tuple[str, str], list[str]] = field(default_factory=dict)

    def pile(self, need: needs.Need) -> list[str]:
        """Return the mutable list of unassigned devices for a request, or raise `RequestError` if too few remain."""
        gpus = self.matched.get((need.claim, need.request), self.gpus)
        pile = {"gpu": gpus, "mig": self.partitions, "nic": self.nics}.get(need.kind)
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
        The node's counted cards that other pods keep. A grant has only the number of such cards, not their names.
    leaving : sequence of str
        The counted cards that are still allocated but will be freed, most certain first. They are chosen last.
    """

    grant: claims.PodDevices
    share_ids: Sequence[str]
    taken: Collection[str] = ()
    leaving: Sequence[str] = ()


def most_shares(specs: pod_requests.Specs, grant: claims.PodDevices) -> int:
    """Return how many share ids a pod can need: each request may have a share of each GPU."""
    return len(grant.gpus) * sum(len(spec.requests) for spec in specs.values())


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
        Claims for admin access or for other drivers are omitted, because kube-scheduler allocates them.

    Raises
    ------
    RequestError
        The grant no longer satisfies the requests because the cluster has changed. The error is transient (`passing`).
    """
    device_set = catalog.device_set(own)
    if device_set is None:
        raise needs.RequestError(f"node {own.topology.name}", "publishes no devices", passing=True)
    planned, _ = claim_drivers.split(specs, classes, catalog)
    node, cpus = _Node(device_set, own, planned), aligned_cpus.of(specs, planned, classes, catalog)
    problem: needs.RequestError | None = None
    for wanted in pod_requests.choices(planned, classes, catalog):
        try:
            for rule in request_configs.requirements(wanted, catalog):
                if not rule.matches_value(own.topology.name):
                    raise needs.RequestError(f"node {own.topology.name}", rule.passing, passing=True)
            owners = device_division.choose_owners(catalog, own.topology, granted.grant, wanted)
            deal = _dealt(node, granted, wanted, gpu_layouts.of(planned, wanted, catalog), owners)
            rows = _rows(node, wanted, deal)
            return aligned_cpus.added(rows, cpus, own.topology, deal.share_ids)
        except needs.RequestError as error:
            problem = problem or error
    raise problem or needs.RequestError(f"node {own.topology.name}", "no request is left to serve", passing=True)


@dataclass(frozen=True, slots=True)
class _Node:
    """A node's published devices, together with the claims being allocated on it."""

    device_set: device_catalog.DeviceSet
    own: node_devices.NodeDevices
    specs: pod_requests.Specs

    def agrees(self, need: needs.Need, name: str, rows: Sequence[claims.Allocation]) -> bool:
        """Return whether a device matches a request's selectors and, together with `rows`, its claim's constraints."""
        if name not in self.device_set.devices or not _selected(need, self.device_set.devices[name].seen, self.own):
            return False
        for constraint in self.specs[need.claim].constraints:
            if constraints.concerns(constraint, need.request):
                others = [row.device for row in rows if constraints.concerns(constraint, row.request)]
                if not constraints.fulfilled(constraint, self.device_set, self.own, [*others, name], len(others) + 1):
                    return False
        return True


def _rows(node: _Node, wanted: Sequence[needs.Need], deal: _Deal) -> dict[str, tuple[claims.Allocation, ...]]:
    """Assign the devices of `deal` to the requests, and return the allocation results by claim.

    Raise `RequestError` if a device is missing, left over, or violates a selector or constraint.
    """
    rows: dict[str, list[claims.Allocation]] = {name: [] for name in node.specs}
    # A request for a specific NIC has no choice. Assign it before the GPU that must share an attribute with it.
    for need in sorted(wanted, key=lambda need: need.kind != "nic") if named_nics.differ(wanted) else wanted:
        # The node may have changed since planning, so that the count planned for `allocationMode: All` is now wrong.
        if node.own.topology.name in need.closed:
            raise needs.RequestError(need.where, "other devices match on this node than the plan has", passing=True)
        own_rows, pile = rows[need.claim], deal.pile(need)
        for _ in range(need.rows):
            name = deal.take(need, pile, partial(node.agrees, need, rows=own_rows))
            _check_suits(need, node.device_set, node.own, name)
            own_rows.append(_row(need, node.device_set, node.own, name, deal.share_ids))
    if deal.rest():
        problem = f"the plan has {', '.join(deal.rest())}, which no request asks for"
        raise needs.RequestError(f"node {node.own.topology.name}", problem, passing=True)
    for name, spec in node.specs.items():
        _check_constraints(name, spec.constraints, node.device_set, node.own, rows[name])
    return {name: tuple(given) for name, given in rows.items() if given}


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
    return _Deal(
        gpus=[] if layouts else gpus,
        partitions=[
            next((name for name in part.possible_device_names if name in node.device_set.devices), part.device_name)
            for part in parts
        ],
        nics=[nic.device_name for nic in machine.nics if grant.nic_mask >> nic.index & 1],
        owners=owners,
        accelerators=_cards(machine, granted),
        share_ids=list(granted.share_ids),
        matched=_matched(node, gpus, grant.milli, layouts, owners) if layouts else {},
    )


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
        share_id, consumed = (
            share_ids.pop(0),
            dict(_consumed(need, device_set.devices[name])) | {claims.MILLI: need.milli},
        )
    elif need.kind == "gpu" and need.milli < devices.WHOLE_GPU_MILLI:
        raise needs.RequestError(
            need.where, f"{name} of node {own.topology.name} can only be allocated whole", passing=True
        )
    amounts = tuple(sorted(consumed.items()))
    driver, sharing = own.driver_of(name), need.sharing if share_id else None
    return claims.Allocation(driver, own.topology.name, name, need.request, share_id, amounts, sharing=sharing)


def _consumed(need: needs.Need, device: device_catalog.PublishedDevice) -> Iterator[tuple[str, int]]:
    """Yield how much of each device capacity a request consumes, as kube-scheduler counts it, rounded up."""
    taken = request_policies.consumed(device.divided, need.consumed) or {}
    return ((name, math.ceil(amount)) for name, amount in taken.items() if amount)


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


def _check_constraints(
    name: str,
    rules: Sequence[Mapping[str, object]],
    device_set: device_catalog.DeviceSet,
    own: node_devices.NodeDevices,
    rows: Sequence[claims.Allocation],
) -> None:
    """Raise `RequestError` if the devices allocated to a claim violate one of its constraints."""
    for constraint in rules:
        concerned = [row.device for row in rows if constraints.concerns(constraint, row.request)]
        if concerned and not constraints.fulfilled(constraint, device_set, own, concerned, len(concerned)):
            attribute = constraint.get("matchAttribute") or constraint.get("distinctAttribute")
            problem = f"{', '.join(concerned)} of node {own.topology.name} do not fulfil it"
            raise needs.RequestError(f"claim {name}: constraint on {attribute}", problem, passing=True)
