"""Compares the devices of a service's replicas with those that its template requests now. Sizes are in milli-GPUs."""

from scheduler.controller.lifecycle.context import Context
from scheduler.core.gang.queries import replicas, vacant_devices
from scheduler.core.gang.tenants import quotas
from scheduler.core.model import gangs, plugin_resources, requests
from scheduler.inputs.claims import pod_requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import services


def of_template(ctx: Context, service: services.Service) -> int:
    """Return the size of the replicas that a service creates now, or 0 if it is unknown."""
    templates = service.spec.templates if service.spec else ()
    try:
        return sum(quotas.pods_cost_milli(count, _request(ctx, pod)) for count, pod in templates)
    except ValueError:
        return 0


def _request(ctx: Context, pod: pods.Pod) -> requests.PodRequest:
    if accelerators := plugin_resources.filter_accelerator_amounts(pod.extended):
        return requests.PodRequest(accelerators=accelerators)
    specs = pod_requests.asked(pod, ctx.cache.store["claims"], ctx.cache.store["templates"])
    return pod_requests.of(pod, specs, ctx.cache.device_classes(), ctx.cache.live)


def is_whole(gang: gangs.Gang) -> bool:
    """Return whether a gang has all pods of its replica, rather than only its leader or its workers."""
    return not (gang.parents or any(role.followers for role in gang.roles))


def of_replica(ctx: Context, key: str) -> int:
    """Return the size of the replica that a gang is, or whose leader or workers it has, or 0 if it is unknown."""
    if (gang := vacant_devices.find_gang_by_name(ctx.machine, key)) is None:
        return 0
    leaders = (vacant_devices.find_gang_by_name(ctx.machine, name) for name in gang.parents)
    return with_workers(next(filter(None, leaders), gang))


def with_workers(gang: gangs.Gang) -> int:
    return max(quotas.requested_gpu_milli(gang), quotas.requested_gpu_milli(quotas.smallest_startable_gang(gang)))


def awaited(ctx: Context, service: services.Service, key: str) -> int:
    """Return the total size of the replicas that a rollout has yet to place, if they are larger than that of `key`."""
    size = of_template(ctx, service)
    if not (service.spec and 0 < of_replica(ctx, key) < size):
        return 0
    updated = sum(with_workers(each) >= size for each in replicas.list_gangs_of_service(ctx.machine, service.name))
    return max(0, service.spec.wanted - service.spec.exempt - updated) * size


def is_progressing(ctx: Context, service: services.Service) -> bool:
    """Return whether an updated replica is starting, after which the controller removes an outdated one."""
    placed = service.placed_replicas(ctx.cache.plans.planned)
    updated = [each for each in placed if each.revision == service.target_revision]
    return len(updated) < len(placed) and not all(each.is_ready for each in updated)
