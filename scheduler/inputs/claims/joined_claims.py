"""Decides which of a pod's claims for other drivers' devices Muster allocates together with the pod's GPUs.

kube-scheduler would take the first free device, wherever it is. So a claim for PCI devices, such as NICs, joins the
claims that Muster allocates, unless Muster could then not serve the pod on a node where kube-scheduler could.
"""

from collections.abc import Iterable, Iterator
from typing import cast

from scheduler.core.model import names, node_constraints
from scheduler.core.model.resource_slices import fields
from scheduler.inputs.claims import claim_drivers, device_catalog
from scheduler.inputs.claims.claim_drivers import Classes, Specs
from scheduler.inputs.objects import claims, device_classes, node_selection


def split(specs: Specs, classes: Classes, catalog: device_catalog.Catalog) -> tuple[Specs, Specs]:
    """Split a pod's claims into those that Muster allocates and those that kube-scheduler allocates.

    Raises
    ------
    RequestError
        See `claim_drivers.split`.
    """
    own, left = claim_drivers.split(specs, classes, catalog)
    planned = [option for option in _options(own.values()) if not option.admin] if left else []
    if not planned:
        return own, left
    tolerated = frozenset.intersection(*map(_tolerations, planned))
    left = {name: spec for name, spec in left.items() if not _can_join(spec, tolerated, classes, catalog)}
    return {name: spec for name, spec in specs.items() if name not in left}, left


def nic_claims(planned: Specs, classes: Classes, catalog: device_catalog.Catalog) -> Specs:
    """Return those of the `planned` claims that have joined for the NICs of a network driver."""
    _, joined = claim_drivers.split(planned, classes, catalog) if len(planned) > 1 else ({}, {})
    return {
        name: spec
        for name, spec in joined.items()
        if not any(catalog.is_for_others(device_classes.selectors_of(each, classes)) for each in _options([spec]))
    }


def is_for_pci_devices(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> bool:
    """Return whether Muster would choose the devices of a request for another driver, if its pod also had GPUs."""
    return _can_join(claims.Spec((request,)), _tolerations(request), classes, catalog)


def have_pcie_root(selectors: tuple[str, ...], catalog: device_catalog.Catalog) -> bool:
    """Return whether any of the other drivers' devices that match CEL selectors is published with its PCIe root."""
    seen = (device.seen for own in set(catalog.match_others(selectors).values()) for device in own)
    return any("pcieRoot" in device.attributes.get(fields.STANDARD_DOMAIN, ()) for device in seen)


def _options(specs: Iterable[claims.Spec]) -> Iterator[claims.Request]:
    return (option for spec in specs for request in spec.requests for option in request.alternatives or (request,))


def _tolerations(request: claims.Request) -> frozenset[node_constraints.Toleration]:
    return frozenset(each for each in node_selection.device_tolerations(request.tolerations) if each.key != names.OWNED)


def _can_join(
    spec: claims.Spec,
    tolerated: frozenset[node_constraints.Toleration],
    classes: Classes,
    catalog: device_catalog.Catalog,
) -> bool:
    """Return whether a claim can join others that all tolerate `tolerated`. The engine has one such set for a pod."""
    if any(option.admin or _tolerations(option) != tolerated for option in _options([spec])):
        return False
    every = [_survey(option, classes, catalog) for option in _options([spec])]
    return True in every and None not in every


def _survey(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> bool | None:
    """Return whether a request matches PCI devices, or None if it needs devices that Muster cannot allocate."""
    kind, selectors = claim_drivers.kind_of(request), device_classes.selectors_of(request, classes)
    key = selectors, kind, request.mode, request.count
    if key not in catalog.supplies:
        catalog.supplies[key] = _compare_with_supply(request, classes, catalog)
    return cast(bool | None, catalog.supplies[key])


def _compare_with_supply(request: claims.Request, classes: Classes, catalog: device_catalog.Catalog) -> bool | None:
    selectors = device_classes.selectors_of(request, classes)
    if catalog.is_for_others(selectors):
        counts = {node: len(own) for node, own in catalog.match_others(selectors).items()}
        is_pci = have_pcie_root(selectors, catalog)
    else:
        try:
            match = catalog.match(device_catalog.DeviceFilter(selectors))
        except device_catalog.SelectorError:
            return None
        if request.capacity:
            return None
        counts = {node: len(own) for node, _, own in catalog.by_node(match)}
        is_pci = bool(match.most)
    published = claim_drivers.supply(claim_drivers.kind_of(request), classes, catalog).devices
    for node in (machine.topology.name for alike in catalog.machines for machine in alike):
        there = len(published.get(node, ()))
        if counts.get(node, 0) < (there if request.mode == "All" else request.count) <= there:
            return None
    return is_pci
