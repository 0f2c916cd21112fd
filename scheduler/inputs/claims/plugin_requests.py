"""Translates a pod's device-plugin resources, such as `nvidia.com/gpu`, into the engine's device requests."""

import itertools
from collections.abc import Iterator, Mapping
from dataclasses import replace

from scheduler.core.model import plugin_resources, requests
from scheduler.inputs.claims import device_catalog
from scheduler.inputs.objects import device_classes


def is_left_to_plugin(
    resource: str, classes: Mapping[str, device_classes.DeviceClass], catalog: device_catalog.Catalog
) -> bool:
    """Return whether an extended resource is an accelerator that a device plugin provides, rather than DRA.

    If no node offers it yet, as in a pool scaled to zero, that is assumed unless a DeviceClass maps the resource.
    """
    if not plugin_resources.is_accelerator_resource(resource):
        return False
    return is_offered(resource, catalog) or device_classes.of_resource(classes.values(), resource) is None


def is_offered(resource: str, catalog: device_catalog.Catalog) -> bool:
    """Return whether a device plugin on any node offers GPUs, partitions or time slices under this resource name."""
    return bool(_models(resource, catalog)) or resource in catalog.plugin_slices


def added(
    request: requests.PodRequest, amounts: plugin_resources.Amounts, catalog: device_catalog.Catalog
) -> Iterator[requests.PodRequest]:
    """Yield each variant of `request` that adds the device-plugin resources in `amounts`, whole GPUs first.

    One resource name may count whole GPUs on some nodes and slices on others. A node offers whole GPUs under only one
    name.
    """
    if not amounts:
        yield request
        return
    for resource, count in itertools.chain(amounts, (("", 0),)):
        slices = tuple(each for each in amounts if each[0] != resource)
        models = _models(resource, catalog)
        if (models or not resource) and all(name in catalog.plugin_slices for name, _ in slices):
            yield _with(request, count, models, slices)


def unserved(request: requests.PodRequest, amounts: plugin_resources.Amounts) -> requests.PodRequest:
    """Add device-plugin resources that no node offers to a request, so that it waits until such a node joins."""
    resource, count = next(
        (each for each in amounts if each[0] in plugin_resources.whole_accelerator_resources()), ("", 0)
    )
    models = (plugin_resources.prefix_model_with_resource(resource, "any"),) if resource else ()
    return _with(request, count, models, tuple(each for each in amounts if each[0] != resource))


def _models(resource: str, catalog: device_catalog.Catalog) -> tuple[str, ...]:
    return tuple(model for model in catalog.plugged if plugin_resources.resource_prefix_of_model(model) == resource)


def _with(
    request: requests.PodRequest, gpus: int, models: tuple[str, ...], slices: plugin_resources.Amounts
) -> requests.PodRequest:
    return replace(request, gpus=gpus, gpu_models=models, accelerators=tuple(sorted((*request.accelerators, *slices))))
