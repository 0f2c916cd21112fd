"""Warns about a pod or template with a `schedulerName` under which it may never start."""

from collections.abc import Iterator

from scheduler.common.apiserver import timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.messages import scheduler_names
from scheduler.core.model import names, plugin_resources
from scheduler.endpoints.webhook import bypass_review, document_review
from scheduler.inputs.cluster import ownership


def warnings(present: document_review.Present | None, spec: JsonObject) -> Iterator[str]:
    """Yield the warnings for a pod spec. A replica that is not synced has none."""
    scheduler = spec.get("schedulerName")
    if present is None or not (scheduler and isinstance(scheduler, str)) or spec.get("nodeName"):
        return
    loop, _ = present
    if scheduler == names.SCHEDULER and not loop.cache.options.binds:
        yield scheduler_names.NOT_BINDING
    causes = []
    if loop.cache.schedulers.seems_inactive(scheduler, timestamps.now()):
        causes.append(scheduler_names.inactive_scheduler_warning(scheduler))
    if scheduler in ownership.OTHER_SCHEDULERS and bypass_review.has_rules(loop.machine) and _requests_gpus(spec):
        causes.append(scheduler_names.bypasses(scheduler))
    if causes:
        yield from (*causes, scheduler_names.REMEDY)


def _requests_gpus(spec: JsonObject) -> bool:
    containers = (*(spec.get("containers") or ()), *(spec.get("initContainers") or ()))
    limits = ((container.get("resources") or {}).get("limits") or {} for container in containers)
    return any(
        plugin_resources.is_accelerator_resource(name) and str(each[name]) != "0" for each in limits for name in each
    )
