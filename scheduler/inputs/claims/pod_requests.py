"""Derives a pod's `PodRequest` from its claims, claim templates and extended resources."""

import itertools
from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol

import msgspec

from scheduler.core.model import devices, levels, names, node_constraints, requests
from scheduler.core.model.claims import Partition
from scheduler.inputs.claims import (
    claim_drivers,
    claim_sizes,
    constrained_devices,
    constraints,
    device_catalog,
    gpu_layouts,
    joined_claims,
    needs,
    nics_per_gpu,
    passthrough_requests,
    plugin_requests,
    rail_alternatives,
    request_configs,
    selector_costs,
)
from scheduler.inputs.claims.needs import RequestError
from scheduler.inputs.objects import (
    device_classes,
    extended_claims,
    node_devices,
    node_selection,
    nodes,
    pods,
    sharing_configs,
)
from scheduler.inputs.objects.claims import Claim, Request, Spec, read_spec

type Key = tuple[str, str]
"""A namespace and a name, as the informer store keys objects."""

type Specs = Mapping[str, Spec]

type Amounts = tuple[tuple[str, int], ...]


class Fleet(Protocol):
    """The part of the `Fleet` inventory's interface that is needed to derive requests."""

    def catalog(self) -> device_catalog.Catalog:
        """Return the distinct published devices."""

    def machines(self) -> Iterable[node_devices.NodeDevices]:
        """Return all nodes with their devices."""

    def node(self, name: str) -> nodes.Node | None:
        """Return a node with all its labels."""

    def anywhere(self, resource: str) -> bool:
        """Return whether any node advertises an extended resource."""


class _Resources(NamedTuple):
    """A pod's extended resources, by who provides them.

    These are accelerators of device plugins, DeviceClasses that Muster plans, DeviceClasses for which kube-scheduler
    makes a claim, and resources that are only counted on a node.
    """

    of_plugins: Amounts = ()
    of_classes: tuple[Request, ...] = ()
    left: tuple[Request, ...] = ()
    counted: Amounts = ()


def asked(pod: pods.Pod, claims: Mapping[Key, Claim], templates: Mapping[Key, Spec]) -> dict[str, Spec]:
    """Return the spec of each of a pod's claims, by claim name, in the pod's order.

    A claim that does not exist yet is read from its template, under the name of the pod's entry. Templates for extended
    resources need not exist, because the leader creates them when a pod refers to them.

    Raises
    ------
    RequestError
        Neither the claim nor its template exists. The error is transient (`passing`).
    """
    specs: dict[str, Spec] = {}
    for ref in pod.claims:
        made = claims.get((pod.namespace, ref.claim)) if ref.claim else None
        if made is not None:
            specs[ref.claim] = made.spec
        elif ref.template and (pod.namespace, ref.template) in templates:
            specs[ref.claim or ref.name] = templates[pod.namespace, ref.template]
        elif (coming := extended_claims.template(ref.template)) is not None:
            specs[ref.claim or ref.name] = read_spec(coming["spec"]["spec"])
        else:
            what = f"ResourceClaimTemplate {ref.template}" if ref.template else f"ResourceClaim {ref.claim}"
            raise RequestError(f"pod {pod.key}", f"spec.resourceClaims {ref.name}: there is no {what}", passing=True)
    return specs


MAX_CHOICES = 32
"""The maximum number of combinations of alternatives per pod. One prioritised list has at most eight entries."""

MAX_DEVICES = 1 << 16
"""The most devices of one kind in a request. No node has as many, and larger counts would overflow in the engine."""

MAX_CACHED = 4096
"""The maximum number of distinct claim sets and pod templates whose requests a catalog caches."""


def of(
    pod: pods.Pod, specs: Specs, classes: Mapping[str, device_classes.DeviceClass], fleet: Fleet
) -> requests.PodRequest:
    """Build the pod's complete request for devices and node resources, including any `firstAvailable` alternatives.

    Parameters
    ----------
    specs : dict of claim name to Spec
        The result of `asked`.
    classes : dict of name to DeviceClass

    Raises
    ------
    RequestError
        The message names the claim, the request and the remedy. If `passing` is true, the cluster lacks something that
        may still appear. Otherwise the pod must change.
    """
    catalog = fleet.catalog()
    extended = _sort_resources(pod.extended, classes, fleet)
    of_devices = msgspec.json.encode((tuple(specs.values()), extended, classes))
    of_node = msgspec.json.encode((pod.cpu_milli, pod.memory_mib, pod.nodes, pod.resources, pod.caps))

    def for_devices() -> tuple[requests.PodRequest, ...]:
        # The key omits the names of the pod and its claims. They appear only in errors, which are not cached.
        return _device_requests(f"pod {pod.key}", specs, extended, classes, catalog)

    def for_pod() -> tuple[requests.PodRequest, ...]:
        every = _cached(catalog, of_devices, for_devices)
        if named := pod.nodes.pinned_node_names:
            _check_named_nodes(named, every, specs, classes, catalog)
        ways = (_for_pod(way, pod) for way in _on_selected_nodes(every, pod.nodes, fleet))
        preferred, *others = itertools.islice(dict.fromkeys(ways), MAX_CHOICES)
        return (replace(preferred, alternatives=tuple(others), mixes=True) if others else preferred,)

    return _cached(catalog, of_devices + of_node, for_pod)[0]


def _on_selected_nodes(
    options: Sequence[requests.PodRequest], selection: node_constraints.NodeConstraints, fleet: Fleet
) -> Sequence[requests.PodRequest]:
    """Drop the options whose GPUs are on none of the nodes that a pod selects, unless that leaves none.

    A quota is charged for the largest option, so one that the pod cannot get must not count.
    """
    if len(options) < 2 or not (terms := node_selection.asked_by(selection.user_declared_constraints)):
        return options
    selected = [
        machine
        for machine in (own.topology for own in fleet.machines())
        if (node := fleet.node(machine.name)) and node_selection.selects(terms, node.name, dict(node.labels))
    ]

    def is_offered(option: requests.PodRequest) -> bool:
        closed = set(option.nodes.closed)
        gpus = (gpu for machine in selected if machine.name not in closed for gpu in machine.gpus)
        matching = (gpu for gpu in gpus if not option.gpu_models or gpu.model.name in option.gpu_models)
        return any(
            not option.mig or (gpu.mig_enabled and gpu.model.mig_layouts_by_slice_mask(option.mig)) for gpu in matching
        )

    offered = [each for each in options if not each.gpus or is_offered(each)]
    if 0 < len(offered) < len(options):
        fleet.catalog().narrowed_by_labels.add(selection)
    return offered or options


def _check_named_nodes(
    named: frozenset[str],
    options: Sequence[requests.PodRequest],
    specs: Specs,
    classes: needs.Classes,
    catalog: device_catalog.Catalog,
) -> None:
    """Raise `RequestError` if a pod is pinned to nodes whose counted cards Muster cannot plan for its claims.

    `options` merely skip such nodes, so the engine would blame the pod's node selector.
    """
    machines = [own for alike in catalog.machines for own in alike if own.topology.name in named]
    if not any(own.topology.accelerators for own in machines):
        return
    for machine, option in itertools.product((own.topology for own in machines), options):
        has_cards = Counter(dict(option.accelerators)) <= Counter(card.kind for card in machine.accelerators)
        has_gpus = not option.gpu_models or any(gpu.model.name in option.gpu_models for gpu in machine.gpus)
        if has_cards and has_gpus and machine.name not in option.nodes.closed:
            return
    planned, _ = joined_claims.split(specs, classes, catalog)
    there = device_catalog.of(machines, catalog.drivers)
    try:
        wanted = choices(planned, classes, there)[0]
        constrained_devices.Translation((), constraints.narrowing(planned, wanted, there), there)
    except RequestError as error:
        if not error.passing:
            raise


def _cached(
    catalog: device_catalog.Catalog, key: bytes, derive: Callable[[], tuple[requests.PodRequest, ...]]
) -> tuple[requests.PodRequest, ...]:
    """Return the result of `derive`, cached in the catalog. `key` must cover all its inputs except the catalog."""
    if (known := catalog.pod_requests.get(key)) is None:
        known = derive()
        if len(catalog.pod_requests) >= MAX_CACHED:
            catalog.pod_requests.clear()
        catalog.pod_requests[key] = known
    return known


def _device_requests(
    where: str,
    specs: Specs,
    extended: _Resources,
    classes: Mapping[str, device_classes.DeviceClass],
    catalog: device_catalog.Catalog,
) -> tuple[requests.PodRequest, ...]:
    """Translate claims and extended resources into alternative requests, best first, or raise `RequestError`.

    The result is the same for all pods of a template.
    """
    selector_costs.check(specs, classes, catalog)
    planned, left = joined_claims.split(specs, classes, catalog)
    passthrough_requests.check_apart(planned, left, classes, catalog)
    # Pods whose claims kube-scheduler allocates draw on the same NICs, so a claim that has joined counts against its class.
    left = {
        **left,
        **joined_claims.nic_claims(planned, classes, catalog),
        **{each.name: Spec((each,)) for each in extended.left},
    }
    limits = claim_drivers.limits(left, classes, catalog)
    of_classes = [_of_resource(request, classes, catalog) for request in extended.of_classes]
    merged: list[requests.PodRequest] = []
    written = choices(planned, classes, catalog)
    aligned = rail_alternatives.with_own_gpus(written, catalog)[: MAX_CHOICES - len(written)]
    every = list(itertools.product((*aligned, *written), itertools.product(*of_classes)))
    possible = [(choice, more) for choice, more in every if gpu_layouts.are_possible((*choice, *more), catalog)]
    for choice, by_class in possible or every:
        try:
            wanted = [*claim_sizes.narrowed(choice, catalog), *by_class]
            able = (*request_configs.requirements(wanted, catalog), *nics_per_gpu.requirements(wanted, catalog))
            tied = [need.of_other for need in wanted if need.of_other]
            both = claim_drivers.limits_with_tied(left, tied, classes, catalog) if tied else limits
            only_shares = {need.kind for need in wanted} == {nics_per_gpu.SHARED}
            resources = (*both.resources, *[(requests.SHARED_NIC_USERS, 1)] * only_shares)
            merged += [
                replace(option, nodes=replace(option.nodes, selector=(*able, *both.closed)), resources=resources)
                for option in _options(where, planned, wanted, catalog)
            ]
        except RequestError:
            if not merged:
                raise
    if extended.of_plugins:
        merged = _with_plugin_devices(where, merged[0], extended.of_plugins, catalog)
    if any(
        max(option.gpus, option.nics, *(count for _, count in option.accelerators)) > MAX_DEVICES for option in merged
    ):
        raise RequestError(where, f"requests more than {MAX_DEVICES} devices: request at most those of one node")
    others = {need.where for choice, _ in every for need in choice if need.of_other}
    distinct = list(dict.fromkeys(merged))
    ruled = min(sum(bool(option.device_rules) for option in distinct), MAX_CHOICES)
    return tuple(
        replace(
            option,
            resources=tuple(sorted((*extended.counted, *option.resources))),
            caps=((levels.HOSTNAME, limits.most),) if limits.most else (),
            device_tolerations=device_tolerations(planned, others),
            device_rules=tuple(replace(rules, alternatives=ruled) for rules in option.device_rules),
        )
        for option in distinct
    )


def _options(
    where: str, specs: Specs, wanted: Sequence[needs.Need], catalog: device_catalog.Catalog
) -> Iterator[requests.PodRequest]:
    """Yield the engine's requests for one choice among a pod's alternatives: one for each layout of its shares."""
    rules, is_on_one_gpu = constraints.narrowing(specs, wanted, catalog), constraints.on_one_gpu(specs, wanted)
    layouts = gpu_layouts.of(specs, wanted, catalog)
    if not layouts:
        request_configs.check_daemons((need,) for need in wanted if need.config for _ in range(need.rows))
    omits = gpu_layouts.omit_constrained_groupings(layouts, specs, rules, catalog)
    for layout in layouts or (None,):
        option = _laid_out(where, wanted, layout) if layout else _merged(where, wanted, is_on_one_gpu)
        slots = constrained_devices.slots_of(wanted, layout, is_on_one_gpu)
        if constrained_devices.are_needed(slots, rules, layout):
            every = constrained_devices.Translation(slots, rules, catalog).for_cluster()
            option = replace(option, device_rules=tuple(replace(each, omits_groupings=omits) for each in every))
        yield option


def _with_plugin_devices(
    where: str, claimed: requests.PodRequest, amounts: Amounts, catalog: device_catalog.Catalog
) -> list[requests.PodRequest]:
    """Return the variants of `claimed` with device-plugin resources added. Raise `RequestError` if it already has GPUs."""
    if claimed.gpus:
        raise RequestError(
            f"{where}: resources.requests {amounts[0][0]}",
            "GPUs of a device plugin beside claims can't be planned by Muster: request all of them with claims",
        )
    return list(plugin_requests.added(claimed, amounts, catalog)) or [plugin_requests.unserved(claimed, amounts)]


def _for_pod(option: requests.PodRequest, pod: pods.Pod) -> requests.PodRequest:
    """Add the pod's CPU, memory, other resources and node constraints to a request derived from its devices."""
    allowed, caps = pod.nodes, dict(pod.caps)
    if option.nodes.selector:
        allowed = replace(allowed, selector=tuple(sorted({*allowed.selector, *option.nodes.selector})))
    if option.nodes.closed:
        allowed = replace(allowed, closed=tuple(sorted({*allowed.closed, *option.nodes.closed})))
    caps |= {label: min(most, caps.get(label, most)) for label, most in option.caps}
    return replace(
        option,
        cpu_milli=pod.cpu_milli,
        memory_mib=pod.memory_mib,
        nodes=allowed,
        resources=tuple(sorted((*pod.resources, *option.resources))),
        caps=tuple(sorted(caps.items())),
    )


def device_tolerations(specs: Specs, ignored: Container[str] = ()) -> tuple[node_constraints.Toleration, ...]:
    """Return the device tolerations common to all of a pod's requests, except for the taint reserving devices for Muster.

    `ignored` has the `needs.place` of requests that do not count.
    """
    asked = [
        alternative
        for name, spec in specs.items()
        for request in spec.requests
        for alternative in request.alternatives or (request,)
        if needs.place(name, alternative.name) not in ignored
    ]
    several = [node_selection.device_tolerations(request.tolerations) for request in asked if not request.admin]
    return tuple(each for each in node_constraints.intersect_tolerations(several) if each.key != names.OWNED)


def choices(
    specs: Specs, classes: Mapping[str, device_classes.DeviceClass], catalog: device_catalog.Catalog
) -> tuple[tuple[needs.Need, ...], ...]:
    """Return the ways to satisfy the claims, each with one device option per request, in kube-scheduler's order of trying.

    Raise `RequestError` if a request cannot be planned.
    """
    able = {name: constraints.with_attributes(name, spec, classes, catalog) for name, spec in specs.items()}
    each = [request for name, spec in able.items() for request in needs.choices_of(name, spec, classes, catalog)]
    each = [
        tuple(request_configs.applied(need, specs[need.claim], classes, catalog) for need in options)
        for options in each
    ]
    of_gpus = [
        place
        for place, options in enumerate(each)
        if any(need.kind in ("gpu", "mig") and not need.is_for_cards for need in options)
    ]
    for place in of_gpus:
        each[place] = needs.as_published(each[place], catalog, only=len(of_gpus) == 1)
    every = itertools.islice(_combinations(specs, each, catalog), MAX_CHOICES**2)
    possible = (
        needs.within_rails(combination, catalog)
        for combination in every
        if gpu_layouts.are_possible(combination, catalog)
    )
    suitable = (constraints.on_suitable_nodes(specs, combination, catalog) for combination in possible)
    allowed = (own for each in suitable if each is not None for own in nics_per_gpu.sized(each, specs, catalog))
    return tuple(itertools.islice(allowed, MAX_CHOICES)) or (tuple(options[0] for options in each),)


def _combinations(
    specs: Specs, each: Sequence[Sequence[needs.Need]], catalog: device_catalog.Catalog
) -> Iterable[tuple[needs.Need, ...]]:
    """Return the combinations of one device option per request, in order, without those whose MIG profiles are incompatible.

    They are pruned after each request, because four requests for any profile have thousands of mostly useless
    combinations.
    """
    if not any(need.wanted.profile for options in each for need in options):
        return itertools.product(*each)
    parts = (
        device.real for device_set in catalog.device_sets for device in device_set.devices.values() if len(each) > 1
    )
    models = {id(part.gpu.model): part.gpu.model for part in parts if isinstance(part, Partition)}.values()
    begun: list[tuple[needs.Need, ...]] = [()]
    for options in each:
        distinct: dict[frozenset[tuple[object, int]], tuple[needs.Need, ...]] = {}
        for combination in ((*before, need) for before in begun for need in options):
            if (key := _unordered(combination)) not in distinct and _profiles_agree(specs, combination, models):
                distinct[key] = combination
        begun = list(distinct.values())[: MAX_CHOICES**2]
    return begun


def _unordered(wanted: Sequence[needs.Need]) -> frozenset[tuple[object, int]]:
    """Return a key that is equal for combinations which differ only in which request got which MIG profile."""
    kinds = ((need.sort, need.count, need.models, need.closed) if need.wanted.profile else need for need in wanted)
    return frozenset(Counter(kinds).items())


def _profiles_agree(specs: Specs, wanted: Sequence[needs.Need], models: Iterable[devices.GpuModel]) -> bool:
    """Return whether the profiles chosen for multi-profile MIG requests are all equal, or are tied to one GPU and fit it."""
    parts = [need for need in wanted if need.kind == "mig"]
    if not any(need.wanted.profile for need in parts) or len({need.sort for need in parts}) == 1:
        return True
    return constraints.on_one_gpu(specs, wanted) and any(
        model.mig_layouts_by_slice_mask(_beside(parts)) for model in models
    )


def _beside(parts: Sequence[needs.Need]) -> str:
    """Join the profiles of all requested partitions into one combined profile name for a single GPU."""
    return devices.PROFILE_SEPARATOR.join(sorted(need.sort for need in parts for _ in range(need.count)))


def _sort_resources(extended: Amounts, classes: needs.Classes, fleet: Fleet) -> _Resources:
    of_plugins, of_classes, left, counted = [], [], [], []
    for resource, count in (each for each in extended if each[1]):
        if plugin_requests.is_left_to_plugin(resource, classes, fleet.catalog()):
            of_plugins.append((resource, count))
        elif (own := device_classes.of_resource(classes.values(), resource)) is None:
            counted.append((resource, count))
        elif (
            claim_drivers.planned(request := Request(resource, own.name, count=count), classes, fleet.catalog())
            is not False
        ):
            of_classes.append(request)
        elif fleet.anywhere(resource):
            counted.append((resource, count))
        else:
            left.append(request)
    return _Resources(tuple(of_plugins), tuple(of_classes), tuple(left), tuple(counted))


def _of_resource(request: Request, classes: needs.Classes, catalog: device_catalog.Catalog) -> list[needs.Need]:
    """Return the device options for an extended resource that a DeviceClass backs, or raise `RequestError`."""
    options = needs.exact_choices("", request, classes, catalog)
    options = options if options[0].is_for_cards else options[:1]
    return [request_configs.applied(need, Spec((request,)), classes, catalog) for need in options]


def _together(wanted: Sequence[needs.Need]) -> list[needs.Need]:
    """Merge a pod's MIG requests into one request for a combined profile on a single GPU, and keep its other requests."""
    parts = [need for need in wanted if need.kind == "mig"]
    closed = tuple(sorted({name for need in parts for name in need.closed}))
    joined = replace(parts[0], count=1, sort=_beside(parts), models=needs.narrowed(parts), closed=closed)
    return [joined, *(need for need in wanted if need.kind != "mig")]


def _laid_out(where: str, wanted: Sequence[needs.Need], layout: gpu_layouts.Layout) -> requests.PodRequest:
    """Merge a pod's device requests into one, with `layout` assigning them to GPUs."""
    gpus, parts = [need for need in wanted if need.kind == "gpu"], layout.parts
    rest = _merged(where, [need for need in wanted if need.kind != "gpu"])
    closed = {*rest.nodes.closed, *(name for need in gpus for name in need.closed if "/" not in name)}
    models = {model for part in parts for model in part.models} if all(part.models for part in parts) else ()
    return replace(
        rest,
        gpus=len(layout.loads),
        gpu_milli=layout.milli,
        gpu_models=tuple(sorted(models)),
        gpu_parts=parts if len(parts) <= requests.MAX_PARTS else (requests.GpuPart(len(layout.loads)),),
        sharing=layout.sharing,
        nodes=replace(rest.nodes, closed=tuple(sorted(closed))),
    )


def _merged(where: str, wanted: Sequence[needs.Need], is_on_one_gpu: bool = False) -> requests.PodRequest:
    """Merge the device requests of a pod's claims into the single request that the placement engine takes.

    Raises
    ------
    RequestError
        The needs mix MIG profiles, or partitions with GPUs.
    """
    wanted = _together(wanted) if is_on_one_gpu else wanted
    gpus = [need for need in wanted if need.kind in ("gpu", "mig")]
    nics = [need for need in wanted if need.kind == "nic"]
    kinds = {(need.kind, need.sort, need.milli) for need in gpus}
    count, models = sum(need.count for need in gpus), needs.narrowed(gpus)
    if len(kinds) > 1:
        listed = needs.listed(gpus, lambda need: f" ({_described(need)})")
        remedy = "use one kind, or two pods"
        if all(need.kind == "mig" for need in gpus):
            remedy += ", or keep them on one GPU by one claim with matchAttribute on parentUUID"
        raise RequestError(where, f"{listed} can't be planned by Muster in one pod: {remedy}")
    kind, profile, milli = next(iter(kinds), ("", "", devices.WHOLE_GPU_MILLI))
    closed = {node for need in wanted if need.kind in ("other", nics_per_gpu.SHARED) for node in need.closed}
    for alike in (gpus, [need for need in wanted if need.cards], nics):
        # If the requests select different devices, the pod's rules say which.
        is_exact = not needs.select_different_devices(alike)
        closed.update(name for need in alike for name in need.closed if is_exact or "/" not in name)
    cards = sum((Counter(dict(need.cards)) for need in wanted), Counter[str]())
    return requests.PodRequest(
        gpus=count,
        gpu_milli=milli,
        sharing=gpus[0].sharing if gpus else "",
        no_mig_mode=any(sharing_configs.time_slice_index_of_config(need.config) for need in gpus),
        mig=profile if kind == "mig" else "",
        nics=sum(need.count for need in nics),
        accepts_host_nics=any(need.is_for_host_nics for need in nics),
        gpu_models=models or (),
        accelerators=tuple(sorted(cards.items())),
        nodes=node_constraints.NodeConstraints(closed=tuple(sorted(closed))),
    )


def _described(need: needs.Need) -> str:
    if need.is_for_cards:
        return " or ".join(need.models or ())
    if need.kind == "mig":
        return f"partitions {need.sort}"
    return "whole GPUs" if need.milli == devices.WHOLE_GPU_MILLI else f"{need.milli} milli of a GPU"
