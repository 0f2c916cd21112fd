"""Derives gangs that have no pods from their owners' templates. An unreadable template gives no gang."""

import functools
from dataclasses import replace

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.views import gang_views
from scheduler.core.model import names, requests
from scheduler.inputs.cluster import cached_objects
from scheduler.inputs.node_rules import registry
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, identities, recognition, roles, services
from scheduler.inputs.workloads.observed_gangs import Identity, ObservedGang

QUEUE_LABEL = f"{kueue.GROUP}/queue-name"
"""Kueue admits such pods first, and may give their quota to another Workload."""


def of_owner(ctx: Context, identity: Identity) -> ObservedGang | None:
    """Return the first gang that a workload's pods will form, unless Kueue has to admit the workload before that."""
    return None if QUEUE_LABEL in gang_specs.labels(ctx.view.owner(identity)) else of_templates(ctx, identity)


def of_templates(ctx: Context, identity: Identity) -> ObservedGang | None:
    """Return the first gang that a workload's pods would form."""

    def request_of(pod: pods.Pod) -> requests.PodRequest:
        return ctx.view.wanted(pod, ctx.compiled)

    def admitted(kind: str, namespace: str, name: str, stored: JsonObject | None) -> JsonObject | None:
        return stored and ctx.objects.after_admission(namespace, stored)

    try:
        objects = cached_objects.CachedObjects(ctx.cache, admitted)
        first = next(recognition.with_templates(identity, objects, request_of), None)
        return _constrained(ctx, *first) if first else None
    except ValueError:
        return None


def replica_pod(ctx: Context, service: services.Service, number: int) -> pods.Pod | None:
    """Return a pod like those that a Deployment or StatefulSet creates now."""
    name, spec = service.name, service.spec
    if spec is None or not spec.template:
        return None
    owner = {"apiVersion": spec.api_version, "kind": name.kind, "name": name.name, "uid": spec.uid, "controller": True}
    own = {"namespace": name.namespace, "name": f"{name.name}-missing-{number}", "ownerReferences": [owner]}
    try:
        item = ctx.objects.after_admission(name.namespace, spec.template)
        pod = pods.read_template({**item, "metadata": {**(item.get("metadata") or {}), **own}}, name.name)
    except ValueError:
        return None
    is_ours = ctx.cache.managed(name.namespace) or names.GATE in pod.gates
    return pod if is_ours and QUEUE_LABEL not in pod.labels and not recognition.foreign_gate(pod) else None


def of_replica(ctx: Context, pod: pods.Pod) -> ObservedGang | None:
    """Return the gang of a `replica_pod`, or None if such pods are members of a larger gang."""
    try:
        identity = identities.gang_of(pod, ctx.objects)
        if identity is None or identity.kind != identities.STANDALONE:
            return None
        request_of = functools.partial(ctx.view.wanted, compiled=ctx.compiled)
        seen = recognition.recognize(identity, [pod], ctx.objects, request_of)[0]
        return _constrained(ctx, seen, {member.role: pod for member in seen.members})
    except ValueError:
        return None


def _constrained(ctx: Context, seen: ObservedGang, templates: dict[str, pods.Pod]) -> ObservedGang | None:
    if seen.gang is None or not any(roles.has_devices(role.request) for role in seen.gang.roles):
        return None
    spelled = replace(seen, gang=gang_views.spelled(seen.gang, ctx.compiled.spellings), members=())
    whole = registry.with_constraints_from_templates(spelled, templates, ctx.view.context(ctx.compiled))
    return replace(whole, missing=whole.gang.size) if whole.gang and not whole.problem else None
