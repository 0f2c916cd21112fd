"""Translates one device request of a claim into a `Need`: a count of GPUs, MIG partitions, NICs or other devices."""

import contextlib
import itertools
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction

from scheduler.core.model import devices, node_constraints, quantities
from scheduler.core.model.claims import DRIVER, HOST_NIC_CLASS, MAX_RESULTS, MILLI, NIC_CLASS, Partition
from scheduler.inputs.claims import device_catalog, share_sizes
from scheduler.inputs.objects import claims, device_classes, sharing_configs

type Classes = Mapping[str, device_classes.DeviceClass]

UNSUITED = "no device in the cluster matches its class and selectors"

PLAIN = {"gpu": {"type"}, "mig": {"type", "profile"}, "nic": {"type", "network"}}
"""For each device kind, the attributes that a selector can read without restricting the model."""


class RequestError(ValueError):
    """Muster cannot plan a device request. The message names the object, the field and the remedy.

    Attributes
    ----------
    passing : bool
        Whether the error is transient: the request is valid, but the cluster lacks a class or device that may appear.
    unsuited : bool
        Whether no published device matches the request, or one of its alternatives.
    """

    def __init__(self, where: str, problem: str, passing: bool = False, unsuited: bool = False) -> None:
        super().__init__(f"{where}: {problem}")
        self.where, self.problem, self.passing, self.unsuited = where, problem, passing, unsuited


@dataclass(frozen=True, slots=True)
class Need:
    """One device request of a claim, with its selectors resolved into a device kind, models and exclusions.

    Attributes
    ----------
    claim, request : str
        The request is named as in allocation results: ``request`` or ``request/alternative``.
    kind : str
        ``gpu``, ``mig``, ``nic``, ``accelerator`` for cards that are only counted (see `accelerator_cards`), ``other``
        for the devices of any other driver, or `nics_per_gpu.SHARED`.
    models : tuple of str or None
        The sorted matching GPU models, or None for any.
    sort : str
        The MIG profile. Profiles joined by `devices.PROFILE_SEPARATOR` count as one in `count`.
    milli : int
        The thousandths requested of each GPU.
    consumed : tuple of (str, Fraction)
        Other consumable capacity requested of each device.
    wanted : DeviceFilter
        The criteria that a device must meet.
    closed : tuple of str
        Excluded nodes, on which no device matches or the request resolves to another count. It also lists the
        non-matching GPUs of a matching model, in the format of `node_constraints.format_device_exclusion`.
    sized : bool
        Whether the request itself specifies how much of each device it needs.
    config : Config or None
        The configuration that Muster's driver will apply to its devices.
    is_for_cards : bool
        Whether it matches only cards of ``accelerator.muster.dev``.
    cards : tuple of (str, int)
        For the kind ``accelerator``, how many of the `count` cards are of each product.
    is_for_host_nics : bool
        Whether it matches front-end or storage ports. Otherwise `closed` need not list them.
    derived : tuple of (str, str)
        The request's derived attributes.
    of_other : Request or None
        For the kind ``other``, the request as it is written.
    """

    claim: str
    request: str
    kind: str
    count: int
    models: tuple[str, ...] | None
    sort: str
    milli: int
    consumed: tuple[tuple[str, Fraction], ...]
    wanted: device_catalog.DeviceFilter
    closed: tuple[str, ...] = ()
    sized: bool = True
    config: sharing_configs.Config | None = field(default=None, hash=False)
    is_for_cards: bool = False
    is_for_host_nics: bool = field(default=False, kw_only=True)
    cards: tuple[tuple[str, int], ...] = ()
    derived: tuple[tuple[str, str], ...] = ()
    of_other: claims.Request | None = field(default=None, hash=False)

    @property
    def takes_all(self) -> bool:
        """Return whether it is for all of another driver's matching devices. Their number depends on the node."""
        return self.of_other is not None and self.of_other.mode == "All"

    @property
    def sharing(self) -> str:
        """Return the sharing mode if the request is for shares, otherwise ""."""
        return sharing_configs.sharing_mode_of_config(self.config) if self.milli < devices.WHOLE_GPU_MILLI else ""

    @property
    def rows(self) -> int:
        """Return the number of devices, and so of allocation results, counting each partition of a combined profile."""
        return self.count * (self.sort.count(devices.PROFILE_SEPARATOR) + 1 if self.kind == "mig" else 1)

    @property
    def where(self) -> str:
        """Return the prefix that identifies this request in error messages."""
        return place(self.claim, self.request)


def place(claim_name: str, request: str) -> str:
    """Return "claim X: request Y" for error messages, or "extended resource Y" if there is no claim."""
    return f"claim {claim_name}: request {request}" if claim_name else f"extended resource {request}"


def listed(wanted: Sequence[Need], remark: Callable[[Need], str] = lambda _: "") -> str:
    """List several requests for an error message, naming each claim once and appending `remark` to each request."""
    phrases = []
    for claim, own in itertools.groupby(sorted(wanted, key=lambda need: need.where), lambda need: need.claim):
        first, *rest = own
        phrases.append(first.where + remark(first))
        phrases += [(f"request {need.request}" if claim else need.where) + remark(need) for need in rest]
    return " and ".join(phrases)


def select_different_devices(wanted: Sequence[Need]) -> bool:
    """Return whether requests exclude different GPUs or NICs of some node."""
    return len({(need.is_for_host_nics, *(name for name in need.closed if "/" in name)) for need in wanted}) > 1


def choices_of(
    name: str, spec: claims.Spec, classes: Classes, catalog: device_catalog.Catalog
) -> tuple[tuple[Need, ...], ...]:
    """Return, for each request of a claim, the options (device kind, models and count) that satisfy it, best first.

    Admin-access requests are skipped, because kube-scheduler allocates them. Raise `RequestError` if the claim cannot
    be planned.
    """
    if len({request.admin for request in spec.requests}) > 1:
        problem = "mixes admin access with devices of its own: can't be planned by Muster; use two claims"
        raise RequestError(f"claim {name}", problem)
    each = tuple(_choices(name, request, classes, catalog) for request in spec.requests if not request.admin)
    fewest = [min(need.rows for need in choices) for choices in each]
    least = sum(fewest)
    if least > MAX_RESULTS:
        raise RequestError(f"claim {name}", f"{least} devices, a claim can have {MAX_RESULTS}: use several claims")
    # The API server rejects more results. kube-scheduler skips an alternative that exceeds the limit, but fails on a
    # node that does.
    return tuple(
        tuple(need for need in choices if least - own + need.rows <= MAX_RESULTS)
        for choices, own in zip(each, fewest, strict=True)
    )


def _choices(name: str, request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> tuple[Need, ...]:
    """Return the device options that satisfy a request, including each `firstAvailable` entry that some node could serve.

    An unsupported alternative raises an error if it precedes all usable ones, because it would have been preferred.
    """
    if not request.alternatives:
        return exact_choices(name, request, classes, catalog)
    possible: list[Need] = []
    lacking: dict[str, RequestError] = {}
    for alternative in request.alternatives:
        try:
            choices = exact_choices(name, alternative, classes, catalog)
        except RequestError as error:
            if not (error.passing or possible):
                raise
            lacking[alternative.name] = error
            continue
        possible += [need for need in choices if need.of_other or catalog.match(need.wanted).most >= need.count]
    if not possible:
        tried = ", ".join(alternative.name for alternative in request.alternatives)
        why = "".join(f"; {alternative}: {error.problem}" for alternative, error in lacking.items())
        problem, unsuited = (
            f"no node of the cluster can serve any of {tried}{why}",
            any(each.unsuited for each in lacking.values()),
        )
        raise RequestError(place(name, request.name), problem, passing=True, unsuited=unsuited)
    return tuple(possible)


def exact_choices(
    name: str, request: claims.Request, classes: Classes, catalog: device_catalog.Catalog
) -> tuple[Need, ...]:
    """Resolve a request without alternatives into options (device kind, models and count), or raise `RequestError`.

    Usually there is one. There can be one per device count for `allocationMode: All`, per share size, per matching
    MIG profile, or per product of cards that are only counted.
    """
    where = place(name, request.name)
    own = classes.get(request.device_class)
    if own is None:
        problem = f"there is no DeviceClass {request.device_class}; create it, or name another in deviceClassName"
        raise RequestError(where, problem, passing=True)
    selectors = device_classes.selectors_of(request, classes)
    if name and catalog.is_for_others(selectors):
        return (_of_other_driver(name, request, selectors),)
    milli, rest = _shares(where, request)
    wanted = device_catalog.DeviceFilter(selectors, rest)
    try:
        match = catalog.match(wanted)
    except device_catalog.SelectorError as error:
        if error.of_nic:
            problem = f"{UNSUITED} now: {error}; a driver may leave that out while a pod has the NIC"
            raise RequestError(where, problem, passing=True, unsuited=True) from error
        owner = f"DeviceClass {own.name}" if error.expression in own.selectors else "selectors"
        shown = error.expression if len(error.expression) <= 200 else error.expression[:197] + "..."
        raise RequestError(
            where, f"can't be planned by Muster; {owner}: {shown!r}: {error}; rewrite the selector"
        ) from error
    if own.shares_by_memory and not milli and _is_memory_of_shares(wanted, catalog):
        milli = 1  # the size of a share is the largest fraction that it requests
    if match.are_cards and len(match.kinds) > 1:
        return _whole_or_counted(name, request, wanted, milli, catalog)
    if len(match.profiles) < 2:
        return _of_filter(name, request, wanted, milli, catalog)
    each = (_of_filter(name, request, replace(wanted, profile=profile), milli, catalog) for profile in match.profiles)
    alike = tuple(itertools.chain.from_iterable(each))
    return tuple(_all_partitions(alike, wanted, catalog)) if request.mode == "All" else alike


def _of_other_driver(name: str, request: claims.Request, selectors: tuple[str, ...]) -> Need:
    wanted = device_catalog.DeviceFilter(selectors, tuple(_capacities(place(name, request.name), request)))
    count, whole = 1 if request.mode == "All" else request.count, devices.WHOLE_GPU_MILLI
    need = Need(name, request.name, "other", count, None, "", whole, wanted.capacity, wanted)
    return replace(need, derived=request.derived, of_other=request)


def _whole_or_counted(
    name: str, request: claims.Request, wanted: device_catalog.DeviceFilter, milli: int, catalog: device_catalog.Catalog
) -> tuple[Need, ...]:
    """Return the options for a request that matches both whole and counted cards. A `Need` is for only one of the two.

    Nodes on which Muster cannot plan the request are excluded. Raise `RequestError` if no other node could serve it.
    """
    options = _of_filter(name, request, replace(wanted, kind="gpu"), milli, catalog)
    try:
        options += _of_filter(name, request, replace(wanted, kind="accelerator"), milli, catalog)
    except RequestError:
        if catalog.match(options[0].wanted).most < options[0].count:
            raise
    if request.mode != "All":
        return options
    matching = {
        node: [device_set.devices[card] for card in cards]
        for node, device_set, cards in catalog.by_node(catalog.match(wanted))
        if cards
    }
    mixed = {node for node, cards in matching.items() if len({card.kind for card in cards}) > 1}
    if able := tuple(
        replace(need, closed=tuple(sorted(mixed.union(need.closed))))
        for need in options
        if any(
            cards and node not in mixed and node not in need.closed
            for node, _, cards in catalog.by_node(catalog.match(need.wanted))
        )
    ):
        return able
    products = " and ".join(sorted({card.sort for card in matching[min(mixed)]}))
    problem = f"allocationMode All matches {products} on node {min(mixed)}, which are of different kinds"
    raise RequestError(place(name, request.name), f"{problem}; write one request for each, and select it by kind")


def _is_memory_of_shares(wanted: device_catalog.DeviceFilter, catalog: device_catalog.Catalog) -> bool:
    """Return whether a filter requests memory of GPUs that are divided in thousandths, as those of Muster's driver are."""
    if not any(name.rpartition("/")[2] == "memory" for name, _ in wanted.capacity):
        return False
    matching = zip(catalog.device_sets, catalog.match(wanted).devices, strict=True)
    return any(MILLI in device_set.devices[name].divided for device_set, names in matching for name in names)


def _all_partitions(
    alike: Sequence[Need], wanted: device_catalog.DeviceFilter, catalog: device_catalog.Catalog
) -> Iterator[Need]:
    """Yield the ways to satisfy an `allocationMode: All` request that matches several MIG profiles, or raise `RequestError`.

    Nodes with mixed profiles get combined options. The per-profile options in `alike` are restricted to the other
    nodes.
    """
    match, mixed = catalog.match(wanted), dict[tuple[str, int], set[str]]()
    for device_set, names, machines in zip(catalog.device_sets, match.devices, catalog.machines, strict=True):
        nodes: dict[frozenset[str], list[str]] = {}
        for node in (machine.topology.name for machine in machines):
            nodes.setdefault(match.own.get(node, names), []).append(node)
        for partitions, several in nodes.items():
            if layout := _mixed_layout(alike[0].where, device_set, partitions, several[0]):
                mixed.setdefault(layout, set()).update(several)
    for (profiles, gpus), own in sorted(mixed.items()):
        closed = tuple(sorted(set(catalog.nodes) - own))
        yield replace(alike[0], count=gpus, sort=profiles, models=None, wanted=wanted, closed=closed)
    for need in alike:
        others = set(need.closed).union(*mixed.values())
        suiting = zip(catalog.match(need.wanted).devices, catalog.machines, strict=True)
        if any(machine.topology.name not in others for names, machines in suiting if names for machine in machines):
            yield replace(need, closed=tuple(sorted(others)))


def _mixed_layout(
    where: str, device_set: device_catalog.DeviceSet, names: frozenset[str], node: str
) -> tuple[str, int] | None:
    """Return the joined profiles of one GPU and the GPU count, or None if the partitions in `names` have one profile.

    Raises
    ------
    RequestError
        The partitions overlap, differ between GPUs, or are only some of the node's. A grant cannot express that.
    """
    parts = {name: device.real for name, device in device_set.devices.items() if isinstance(device.real, Partition)}
    profiles = sorted({parts[name].profile.name for name in names})
    if len(profiles) < 2:
        return None
    by_gpu: dict[str, set[tuple[str, int]]] = {}
    for part in parts.values():
        by_gpu.setdefault(part.gpu.name, set()).add((part.profile.name, part.slice_mask))
    first, *rest = by_gpu.values()
    if any(slices & others for (_, slices), (_, others) in itertools.combinations(first, 2)):
        why = "which overlap"
    elif len(names) < len(parts) or any(layout != first for layout in rest):
        why = "and Muster plans several only as all partitions of GPUs that are partitioned alike"
    else:
        return devices.PROFILE_SEPARATOR.join(sorted(profile for profile, _ in first)), len(by_gpu)
    problem = f"allocationMode All means MIG profiles {', '.join(profiles)} on node {node}, {why}"
    raise RequestError(where, f"{problem}; give a count, or select one by device.attributes[...].profile == '...'")


def _of_filter(
    name: str, request: claims.Request, wanted: device_catalog.DeviceFilter, milli: int, catalog: device_catalog.Catalog
) -> tuple[Need, ...]:
    """Resolve a request that matches at most one MIG profile into device kind, models and count, or raise `RequestError`."""
    if request.mode != "All" and catalog.match(wanted).has_host_nics:
        wanted = replace(wanted, rails=request.count)
    where, match = place(name, request.name), catalog.match(wanted)
    if wanted not in catalog.meanings:
        _check_capacity(where, request, wanted, catalog)
        if not match.most:
            _check_host_nics(where, request, catalog)
        catalog.meanings[wanted] = _meaning(where, match, catalog)
    kind, sorts, profile, closed = catalog.meanings[wanted]
    if milli and (kind != "gpu" or match.are_cards):
        named = "accelerator" if match.are_cards else kind
        raise RequestError(
            where, f"capacity.requests.{MILLI}: only whole GPUs can be shared, not devices of type {named}"
        )
    need = Need(
        claim=name,
        request=request.name,
        kind=kind,
        count=request.count,
        models=None if kind in ("nic", "accelerator") else sorts,
        sort=profile,
        milli=milli or devices.WHOLE_GPU_MILLI,
        consumed=wanted.capacity,
        wanted=wanted,
        closed=closed,
        is_for_cards=match.are_cards,
        is_for_host_nics=match.has_host_nics,
        derived=request.derived,
    )
    is_all = request.mode == "All"
    # Without a capacity request, `All` means whole GPUs, even on a node that has only one.
    need = replace(need, sized=bool(milli) or (is_all and not wanted.capacity))
    counted = _all_of_a_node(need, match, catalog) if is_all else (need,)
    if kind == "accelerator":
        return _by_product(tuple(counted), match, catalog)
    if 0 < milli < devices.WHOLE_GPU_MILLI:
        return tuple(share for each in counted for share in _shares_by_size(each, milli, catalog))
    return tuple(counted)


def _check_host_nics(where: str, request: claims.Request, catalog: device_catalog.Catalog) -> None:
    """Raise `RequestError` with the right class if a request for rails selects only front-end or storage ports."""
    if request.device_class != NIC_CLASS or not request.selectors:
        return
    with contextlib.suppress(device_catalog.SelectorError):
        if catalog.match(device_catalog.DeviceFilter(request.selectors)).has_host_nics:
            problem = f"{UNSUITED}: the selectors match front-end or storage ports; request the class {HOST_NIC_CLASS}"
            raise RequestError(where, problem, passing=True, unsuited=True)


def within_rails(wanted: Sequence[Need], catalog: device_catalog.Catalog) -> tuple[Need, ...]:
    """Let the smallest of a pod's requests for the same NICs have other ports too, if no node has rails for all of them."""
    widened, taken = dict[Need, Need](), Counter[tuple[frozenset[str], ...]]()
    for need in sorted((need for need in wanted if need.wanted.rails), key=lambda need: -need.count):
        rails = catalog.match(need.wanted)
        if taken[rails.devices] + need.count <= rails.most:
            taken[rails.devices] += need.count
            continue
        every = replace(need.wanted, rails=0)
        *_, closed = _meaning(need.where, catalog.match(every), catalog)
        widened[need] = replace(need, wanted=every, closed=closed, is_for_host_nics=True)
    return tuple(widened.get(need, need) for need in wanted)


def _by_product(
    wanted: Sequence[Need], match: device_catalog.Match, catalog: device_catalog.Catalog
) -> tuple[Need, ...]:
    """Return variants of a request for counted cards, for each mix of products that a node has, single products first.

    The engine cannot exclude single cards, so a variant excludes the nodes on which a card of its products does not
    match. If no node has enough cards, the only variant lets the engine explain that.

    Raises
    ------
    RequestError
        Only such excluded nodes have enough matching cards.
    """
    alike: dict[tuple[device_catalog.DeviceSet, frozenset[str]], list[str]] = {}
    for node, device_set, names in catalog.by_node(match):
        alike.setdefault((device_set, names), []).append(node)
    stocks, unsuited, problem = [], dict[str, set[str]](), ""
    for (device_set, names), nodes in alike.items():
        stock = Counter(device_set.devices[name].sort for name in names)
        for name, card in _rivals(device_set, "accelerator", ""):
            if name not in names:
                unsuited.setdefault(card.sort, set()).update(nodes)
                if stock.pop(card.sort, 0) and len(names) >= wanted[-1].count:
                    own = min(each for each in names if device_set.devices[each].sort == card.sort)
                    problem = f"{card.sort} ({own} of node {nodes[0]} matches and {name} does not)"
        stocks.append((stock, set(nodes)))
    variants = [
        (need, mix)
        for need in wanted
        for mix in _mixes([stock for stock, nodes in stocks if nodes.difference(need.closed)], need.count)
    ]
    if problem and not variants:
        problem = f"its selectors tell apart devices of {problem}: can't be planned by Muster"
        raise RequestError(wanted[0].where, f"{problem}; select by an attribute that all of them share")
    if not variants:
        device_set, names = max(alike, key=lambda each: len(each[1]))
        variants = [(wanted[0], ((min(device_set.devices[name].sort for name in names), wanted[0].count),))]
    return tuple(
        replace(need, cards=mix, closed=tuple(sorted(set(need.closed).union(*(unsuited.get(p, ()) for p, _ in mix)))))
        for need, mix in variants
    )


def _mixes(stocks: Sequence[Counter[str]], total: int) -> list[tuple[tuple[str, int], ...]]:
    """Return the ways to take `total` cards from one of the `stocks`, those with the fewest products first."""
    mixes = {
        tuple((product, count) for product, count in zip(sorted(stock), counts, strict=True) if count)
        for stock in stocks
        for counts in itertools.product(*(range(min(stock[product], total) + 1) for product in sorted(stock)))
        if sum(counts) == total
    }
    return sorted(mixes, key=lambda mix: (len(mix), mix))


def _check_capacity(
    where: str, request: claims.Request, wanted: device_catalog.DeviceFilter, catalog: device_catalog.Catalog
) -> None:
    """Raise `RequestError` if devices match the selectors but none has the requested capacity.

    The general error would send the user looking for a mistake in the selectors.
    """
    if not wanted.capacity or any(catalog.match(wanted).devices):
        return
    if any(catalog.match(replace(wanted, capacity=())).devices):
        amounts = ", ".join(f"{name}: {text}" for name, text in request.capacity if name in dict(wanted.capacity))
        problem = f"{UNSUITED} and can also give capacity.requests {{{amounts}}}; request less, or remove that field"
        raise RequestError(where, problem, passing=True, unsuited=True)


def as_published(choices: Sequence[Need], catalog: device_catalog.Catalog, only: bool = True) -> tuple[Need, ...]:
    """Turn GPU requests without an explicit size into GPU fractions, as the devices' request policies prescribe.

    In Muster's driver the default is the whole GPU. A request without any capacity gets whole GPUs, unless it is for
    one GPU and is the pod's `only` GPU request.
    """
    shared: list[Need] = []
    for need in choices:
        divided = need.kind == "gpu" and not need.sized and (need.consumed or (only and need.count == 1))
        shared += _shares_by_size(need, 0, catalog) if divided else (need,)
    return tuple(shared)


def _capacities(where: str, request: claims.Request) -> Iterator[tuple[str, Fraction]]:
    for name, text in request.capacity:
        try:
            yield name, quantities.parse(text)
        except quantities.QuantityError as error:
            raise RequestError(where, f"capacity.requests.{name}: {error}") from error


def _shares(where: str, request: claims.Request) -> tuple[int, tuple[tuple[str, Fraction], ...]]:
    """Parse `capacity.requests` into the milli-GPUs per device (0 if not requested) and the other capacities."""
    milli, rest = 0, []
    for name, amount in _capacities(where, request):
        if name in (MILLI, f"{DRIVER}/{MILLI}"):
            milli = max(1, -int(-amount // 1))
        else:
            rest.append((name, amount))
    if milli > devices.WHOLE_GPU_MILLI:
        raise RequestError(where, f"capacity.requests.{MILLI}: {milli}, a GPU has {devices.WHOLE_GPU_MILLI}")
    return milli, tuple(rest)


def _shares_by_size(need: Need, milli: int, catalog: device_catalog.Catalog) -> Iterator[Need]:
    """Yield a variant of a fractional GPU request for each size that it has on different GPUs.

    `milli` is its explicit amount, or 0.
    """
    if (need.wanted, milli) not in catalog.shares:
        catalog.shares[need.wanted, milli] = share_sizes.of(need.wanted, milli, catalog)
    sizes = catalog.shares[need.wanted, milli]
    for size, models, closed in sizes:
        others = tuple(sorted({*need.closed, *closed}))
        yield replace(need, milli=size, models=need.models if len(sizes) == 1 else models, closed=others)


def _all_of_a_node(need: Need, match: device_catalog.Match, catalog: device_catalog.Catalog) -> Iterator[Need]:
    """Expand an `allocationMode: All` request into one variant per number of matching devices on a node, largest first.

    Each variant excludes the nodes with a different number.
    """
    nodes: dict[int, list[str]] = {}
    for names, machines in zip(match.devices, catalog.machines, strict=True):
        for node in (machine.topology.name for machine in machines):
            if suiting := match.own.get(node, names):
                nodes.setdefault(len(suiting), []).append(node)
    for count in sorted(nodes, reverse=True):
        others = (name for other, names in nodes.items() if other != count for name in names)
        yield replace(need, count=count, closed=tuple(sorted({*need.closed, *others})))


def _meaning(
    where: str, match: device_catalog.Match, catalog: device_catalog.Catalog
) -> tuple[str, tuple[str, ...] | None, str, tuple[str, ...]]:
    """Summarise matching devices as ``(kind, models or None for all, MIG profile, exclusions)``."""
    suit = [
        device_set.devices[n]
        for device_set, names in zip(catalog.device_sets, match.devices, strict=True)
        for n in sorted(names)
    ]
    if not suit:
        none = not any(device_set.devices for device_set in catalog.device_sets)
        why = ": no node publishes such devices; check that the driver is running on the GPU nodes" if none else ""
        raise RequestError(where, f"{UNSUITED}{why}", passing=True, unsuited=True)
    kinds = sorted({device.kind for device in suit})
    if len(kinds) > 1:
        raise RequestError(
            where, f"means devices of types {' and '.join(kinds)}: select one by device.attributes[...].type"
        )
    (kind,) = kinds
    profile = next(iter(match.profiles), "")
    if kind == "accelerator":
        return kind, None, "", ()
    taken, left = _sorted(kind, profile, match, catalog)
    # A request for cards always names its products. Messages then show them, and no GPU that joins later suits it.
    everything = not (left or match.are_cards or (kind == "gpu" and catalog.plugged)) and match.read <= PLAIN[kind]
    closed: tuple[str, ...] = ()
    if not everything:
        closed = tuple(sorted(_closed(where, Kind(kind, taken, profile), match, catalog)))
    return kind, None if everything else taken, profile, closed


@dataclass(frozen=True, slots=True)
class Kind:
    """A class of devices that placement treats as interchangeable: a kind, GPU models and an optional MIG profile."""

    kind: str
    models: tuple[str, ...]
    profile: str = ""


def _closed(where: str, kind: Kind, match: device_catalog.Match, catalog: device_catalog.Catalog) -> Iterator[str]:
    """Yield exclusion entries for the devices of `kind` that do not match, or for the whole node if none matches.

    Raises
    ------
    RequestError
        Only some partitions of one GPU match. The engine can exclude only whole GPUs.
    """
    for device_set, names, machines in zip(catalog.device_sets, match.devices, catalog.machines, strict=True):
        alike: dict[str, set[str]] = {}
        for name, rival in _rivals(device_set, kind.kind, kind.profile):
            if rival.sort in kind.models and (match.has_host_nics or not rival.is_host_nic):
                alike.setdefault(rival.real.gpu.name if isinstance(rival.real, Partition) else name, set()).add(name)
        if kind.kind == "gpu":
            alike |= {name: {name} for name, model in device_set.unpublished.items() if model in kind.models}
        if all(several <= names for several in alike.values()) and not match.own:
            continue
        for node in (machine.topology.name for machine in machines):
            suiting = match.own.get(node, names)
            for several in alike.values():
                if several & suiting and several - suiting:
                    first = f"{min(several & suiting)} of node {node} matches and {min(several - suiting)} does not"
                    problem = f"its selectors tell apart partitions of one GPU ({first}): can't be planned by Muster"
                    raise RequestError(where, f"{problem}; select them by profile, or by attributes of their GPU")
            others = {name for name, several in alike.items() if not several & suiting}
            if others:
                yield node if others == alike.keys() else node_constraints.format_device_exclusion(node, others)


def _sorted(
    kind: str, profile: str, match: device_catalog.Match, catalog: device_catalog.Catalog
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the models that have a matching device, and the models that have a non-matching one. They may overlap."""
    yes, no = set[str](), set[str]()
    for device_set, names in zip(catalog.device_sets, match.devices, strict=True):
        for name, rival in _rivals(device_set, kind, profile):
            (yes if name in names else no).add(rival.sort)
        if kind == "gpu":
            no.update(device_set.unpublished.values())
    return tuple(sorted(yes)), tuple(sorted(no))


def _rivals(
    device_set: device_catalog.DeviceSet, kind: str, profile: str
) -> Iterator[tuple[str, device_catalog.PublishedDevice]]:
    """Yield (name, device) for a node type's devices that have the given kind and, for partitions, MIG profile."""
    for name, device in device_set.devices.items():
        if device.kind == kind and (not isinstance(device.real, Partition) or device.real.profile.name == profile):
            yield name, device


def narrowed(needs: Sequence[Need]) -> tuple[str, ...] | None:
    """Return the GPU models that all device requests accept, or None for any.

    Raise `RequestError` if they have none in common.
    """
    common: set[str] | None = None
    for need in needs:
        if need.models is not None:
            common = set(need.models) if common is None else common & set(need.models)
            if not common:
                models = ", ".join(need.models)
                raise RequestError(
                    need.where,
                    f"requires {models}, but another request of the pod requires a different model: use two pods",
                )
    return None if common is None else tuple(sorted(common))
