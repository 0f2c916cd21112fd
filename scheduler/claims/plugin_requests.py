"""What a pod asks of device plugins, as devices of the fleet."""

import itertools
from collections.abc import Iterator, Mapping
from dataclasses import replace

from scheduler.claims import device_catalog
from scheduler.model import plugin_resources, requests
from scheduler.objects import device_classes


def is_left_to_plugin(
    resource: str, classes: Mapping[str, device_classes.DeviceClass], catalog: device_catalog.Catalog
) -> bool:
    """Return whether a pod that keeps an extended resource gets it from a device plugin.

    No node need offer it yet: a pool may be scaled to zero. Only a DeviceClass of that name means otherwise then.
    """
    if not plugin_resources.is_accelerator(resource):
        return False
    return is_offered(resource, catalog) or device_classes.of_resource(classes.values(), resource) is None


def is_offered(resource: str, catalog: device_catalog.Catalog) -> bool:
    """Return whether a node of the fleet has devices of a plugin under a name."""
    return bool(_models(resource, catalog)) or resource in catalog.plugin_slices


def added(
    request: requests.PodRequest, amounts: plugin_resources.Amounts, catalog: device_catalog.Catalog
) -> Iterator[requests.PodRequest]:
    """Yield the ways to serve a request together with some accelerators of device plugins, whole GPUs first.

    One name may count whole GPUs on some nodes and slices on others. A node has whole GPUs under one name only.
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
    """Return a request with accelerators that no node has now: it is refused until one comes."""
    resource, count = next((each for each in amounts if each[0] in plugin_resources.WHOLE), ("", 0))
    models = (plugin_resources.model_name(resource, "any"),) if resource else ()
    return _with(request, count, models, tuple(each for each in amounts if each[0] != resource))


def _models(resource: str, catalog: device_catalog.Catalog) -> tuple[str, ...]:
    return tuple(model for model in catalog.plugged if plugin_resources.resource_of(model) == resource)


def _with(
    request: requests.PodRequest, gpus: int, models: tuple[str, ...], slices: plugin_resources.Amounts
) -> requests.PodRequest:
    return replace(request, gpus=gpus, gpu_models=models, accelerators=tuple(sorted((*request.accelerators, *slices))))
