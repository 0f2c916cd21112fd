"""Holds workloads, overrides priorities and stops the queue. It writes as the user, so RBAC alone decides who may."""

import contextlib
import hashlib
import re
from collections.abc import Iterable, Iterator

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.common.scheduler_client import Answer, Refused
from scheduler.controller.messages import control_messages
from scheduler.core.model import names, reasons
from scheduler.core.model.queue_controls import QueueStop
from scheduler.kubectl.owned_objects import Finder, Object, highest_read

STOPS, OVERRIDES = (paths.of(names.API_VERSION, plural) for plural in ("queuestops", "priorityoverrides"))


async def hold(api: client.Client, namespace: str, workload: str) -> Answer:
    top, chains = await _find(api, namespace, workload)
    targets, note = _targets(top, chains)
    for each in targets:
        await _annotate(api, each, "true")
    specs = [chain[-1].item["spec"] for chain in chains]
    if running := sum("nodeName" in each for each in specs):
        note += f" Its {reasons.format_count(running, 'running pod is', 'running pods are')} not affected."
        note += " If the job is evicted, it stays on hold until you release it. A running service ignores the hold."
    elif not specs:
        note += " It has no pods now. The hold will apply to them only if Muster manages them."
    elif not any(map(_waits_for_muster, specs)):
        note += " The hold has no effect now, because none of its pods is waiting in Muster's queue."
    return _answer(f"{top} is on hold.{note}", targets)


def _waits_for_muster(spec: JsonDict) -> bool:
    return {"name": names.GATE} in (spec.get("schedulingGates") or ()) or spec.get("schedulerName") == names.SCHEDULER


async def release(api: client.Client, namespace: str, workload: str) -> Answer:
    """Remove the hold of a workload, and of what it owns: controllers copy annotations."""
    top, chains = await _find(api, namespace, workload)
    on_hold = [each for each in _family(top, chains).values() if each.hold]
    for each in on_hold:
        await errors.ignore_not_found(_annotate(api, each, None))
    return _answer(f"{top} is no longer on hold." if on_hold else f"{top} has no hold of its own.", on_hold)


async def set_priority(api: client.Client, namespace: str, workload: str, priority: int | None) -> Answer:
    """Override a workload's priority, or with None remove its overrides."""
    with _as_administrator("change a priority", "PriorityOverride"):
        existing, _ = await api.list(OVERRIDES)
    top, chains = await _find(api, namespace, workload)
    (targets, note), family = ([], "") if priority is None else _targets(top, chains), _family(top, chains)
    former = {each["metadata"]["name"] for each in existing if _spec(each).get("workload", {}).get("uid") in family}
    written = {_name(f"{namespace}-{each.target.name}", each.target.uid): each.target for each in targets}
    with _as_administrator("change a priority", "PriorityOverride"):
        for name, target in written.items():
            fields = {key: getattr(target, key) for key in ("kind", "namespace", "name", "uid")}
            spec = {"workload": {"apiVersion": target.api_version, **fields}, "priority": priority}
            await _put(api, OVERRIDES, "PriorityOverride", name, spec)
        for name in sorted(former - written.keys()):
            await errors.ignore_not_found(api.delete(f"{OVERRIDES}/{name}"))
    state = "its original priority" if priority is None else f"priority {priority}"
    return _answer(f"{top} has {state}.{note}", (f"PriorityOverride {name}" for name in sorted({*former, *written})))


async def stop(api: client.Client, tenant: str, reason: str) -> Answer:
    """Stop a tenant, or with "" the cluster."""
    made = QueueStop(_name(tenant, tenant) if tenant else "cluster", tenant, reason)
    scope: JsonDict = {"tenant": tenant} if tenant else {"cluster": True}
    with _as_administrator("stop the queue", "QueueStop"):
        await _put(api, STOPS, "QueueStop", made.name, scope | {"reason": reason})
    text = (
        f"{_sentence(control_messages.stopped(made))} Running jobs continue, and existing services can still scale up."
    )
    text += f" To end the stop, run: {control_messages.resume_command(made)}"
    with contextlib.suppress(errors.ApiError):  # A tenant needs no object, so this is only a warning.
        lists = (paths.of(names.API_VERSION, "tenants"), paths.of("v1", "namespaces")) if tenant else ()
        if lists and tenant not in {each["metadata"]["name"] for path in lists for each in (await api.list(path))[0]}:
            text = f"No Tenant or namespace is named {tenant}: check the spelling. {text}"
    return _answer(text, [f"QueueStop {made.name}"])


async def resume(api: client.Client, tenant: str) -> Answer:
    """Delete the stops of a tenant, or with "" those of the cluster, and name the others."""
    with _as_administrator("resume the queue", "QueueStop"):
        listed, _ = await api.list(STOPS)
        stops = [QueueStop(each["metadata"]["name"], _spec(each).get("tenant", "")) for each in listed]
        own = [each for each in stops if each.tenant == tenant]
        for each in own:
            await errors.ignore_not_found(api.delete(f"{STOPS}/{each.name}"))
    others = sorted({each.tenant or "the cluster" for each in stops if each not in own})
    left = f" Still stopped: {', '.join(others)}." if others else ""
    if not own:
        raise Refused(
            f"there is no QueueStop for {f'tenant {tenant}' if tenant else 'the cluster'}.{left}", missing=True
        )
    return _answer(_sentence(control_messages.resumed(own[0])) + left, (f"QueueStop {each.name}" for each in own))


async def _find(api: client.Client, namespace: str, workload: str) -> tuple[Object, list[list[Object]]]:
    finder = Finder(api, namespace)
    top = await finder.named(workload)
    return top, await finder.ownership_chains(top)


def _family(top: Object, chains: list[list[Object]]) -> dict[str, Object]:
    return {each.target.uid: each for chain in ([top], *chains) for each in chain}


def _targets(top: Object, chains: list[list[Object]]) -> tuple[list[Object], str]:
    """Return the highest objects of a workload that the scheduler reads, and a note if that is not the workload."""
    if top.is_read:
        return [top], ""
    if not (found := highest_read(chains)):
        raise Refused(f"{top} has no pods, and Muster does not support its kind directly; try again when it has pods")
    some = reasons.summarize_names(sorted(map(str, found)), 3)
    return found, f" This applies to {some}, but not to objects that the workload creates later."


async def _annotate(api: client.Client, target: Object, value: str | None) -> None:
    await api.patch(target.path, {"metadata": {"uid": target.target.uid, "annotations": {names.HOLD: value}}})


async def _put(api: client.Client, path: str, kind: str, name: str, spec: JsonDict) -> None:
    try:
        await api.create(
            path, {"apiVersion": names.API_VERSION, "kind": kind, "metadata": {"name": name}, "spec": spec}
        )
    except errors.AlreadyExists:
        await api.patch(f"{path}/{name}", {"spec": spec})


@contextlib.contextmanager
def _as_administrator(action: str, kind: str) -> Iterator[None]:
    try:
        yield
    except errors.NotFound as error:
        raise Refused(f"the cluster has no kind {kind}; upgrade Muster's chart") from error
    except errors.ApiError as error:
        if error.status != 403:
            raise
        remedy = "ask an administrator, or request the ClusterRole muster-queue-admin"
        raise Refused(f"only administrators may {action}: {remedy} ({error.message})") from error


def _spec(item: JsonDict) -> JsonDict:
    """Return the spec that is in force, or will be."""
    return dict((item.get("status") or {}).get("accepted") or item.get("spec") or {})


def _name(readable: str, unique: str) -> str:
    words = re.findall("[a-z0-9]+", readable.lower()[:200])
    return "-".join((*words, hashlib.sha256(unique.encode()).hexdigest()[:8]))


def _sentence(text: str) -> str:
    return f"{text[0].upper()}{text[1:]}."


def _answer(message: str, changed: Iterable[object]) -> Answer:
    return {"message": message, "changed": list(map(str, changed))}
