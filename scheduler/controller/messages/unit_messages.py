"""Explains the wait of a replica whose unit of serving, such as prefill and decode of one model, starts whole."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace

from scheduler.controller.lifecycle.context import Context
from scheduler.controller.lifecycle.holds import whole_units
from scheduler.controller.lifecycle.tracked_gangs import TrackedGang
from scheduler.controller.messages import calendar_messages, wording
from scheduler.core.gang.constraints import joint_gangs
from scheduler.core.model import reasons, serving_units
from scheduler.core.model.causes import Cause
from scheduler.inputs.workloads.observed_gangs import ObservedGang

type OwnWait = Callable[[TrackedGang], tuple[str, str]]
"""Returns the cause of a gang's own wait and its remedy, or empty strings if they are not known yet."""


def _without_replica(role: str, service: str, has_pods: bool, until: float) -> str:
    if not service:
        return f"Muster is waiting a few seconds for a workload with the role {role}"
    state = f"the pods of {service} are not in the queue yet" if has_pods else f"{service} has no pods yet"
    return f"{state}, and Muster waits for them until {calendar_messages.moment(until)} at the latest"


wording.define(RoleWaits="{text}", RoleWithoutReplica=_without_replica)


def find_joint_workload(ctx: Context, refusal: reasons.Rejection) -> ObservedGang | None:
    """Return the replicas that a rejection is about as one workload, or None if it is about a single gang.

    The workload has the identity of the first replica, under whose name the decision machine knows the joint gang.
    """
    keys: tuple[str, ...] = refusal.message_argument_of_cause("UnitStartsWhole", "replicas") or ()
    parts = [gang.workload for key in keys if (gang := ctx.registry.gangs.get(key))]
    if not keys or len(parts) < len(keys):
        return None
    entry = ctx.machine.queue.waiting.get(keys[0])
    joint = entry.joint if entry else None
    if joint is None and len(replicas := [each.gang for each in parts if each.gang and each.gang.replica]) == len(keys):
        joint = joint_gangs.join_replicas(replicas, ctx.machine.scoring.topology)  # A rejected one has left the queue.
    if joint is None or tuple(each.name for each in joint.replicas) != keys:
        return None
    roles, members = iter(joint.gang.roles), []
    for part, whole in zip(parts, joint.with_followers, strict=True):
        renamed = {role.name: next(roles).name for role in whole.roles}
        members += [replace(each, role=renamed.get(each.role, each.role)) for each in part.members]
    return replace(parts[0], gang=ctx.machine.with_current_quota_charge(joint.gang), members=tuple(members))


def explain_lacking_roles(
    ctx: Context, gang: TrackedGang, refusal: reasons.Rejection, own_wait: OwnWait
) -> reasons.Rejection:
    """If a replica waits for other roles of its unit, add to that cause why they do not start."""
    lacks = next((each for each in refusal.causes if each.reason == "UnitLacksRoles"), None)
    if lacks is None or gang.workload.gang is None or gang.workload.gang.replica is None:
        return refusal
    parts = list(whole_units.parts_of_unit(ctx, gang.workload.identity.namespace, gang.workload.gang.replica))
    unit, roles = lacks.get_fact("unit"), lacks.get_fact("roles")
    causes, remedies = zip(*(_explain_role(ctx, role, parts, own_wait) for role in roles), strict=True)
    explained = Cause.from_facts("UnitLacksRoles", unit=unit, roles=roles, causes=causes, remedy=remedies[0])
    return refusal.with_cause_replaced(lacks, explained)


def _explain_role(ctx: Context, role: str, parts: Sequence[whole_units.Part], own_wait: OwnWait) -> tuple[Cause, str]:
    """Return why no replica of a role starts, and the remedy."""
    own = [part for part in parts if part.stage == role]
    for other in _replicas(ctx, own):
        text, remedy = own_wait(other)
        if text:
            return Cause.from_facts("RoleWaits", text=text), remedy
    oldest = min((pod.created for part in parts for pod in part.members), default="")
    left_s = ctx.seconds_until(oldest, whole_units.STAGE_TIMEOUT_S) if oldest else 0.0
    cause = Cause.from_facts(
        "RoleWithoutReplica",
        role=role,
        service=str(own[0].service.name) if own else "",
        has_pods=any(part.members for part in own),
        until=60 * math.ceil(round(ctx.wall_clock() + left_s) / 60),
    )
    return cause, "if this persists, check that workload's Events, or scale it to zero" if own else ""


def _replicas(ctx: Context, parts: Sequence[whole_units.Part]) -> Iterator[TrackedGang]:
    """Yield the replicas that do not themselves wait for other roles, the oldest first."""
    members = sorted((pod for part in parts for pod in part.members), key=lambda pod: (pod.created, pod.name))
    for key in dict.fromkeys(identity.key for pod in members if (identity := ctx.gang_of(pod))):
        gang, entry = ctx.registry.gangs.get(key), ctx.machine.queue.waiting.get(key)
        if gang and gang.workload.gang and serving_units.unit_of(gang.workload.gang) and not (entry and entry.hold):
            yield gang
