"""Leaders that run while the pods which follow them are not made yet: room is kept for these, and the status says so."""

import time

from scheduler.common.apiserver import timestamps
from scheduler.gang import events
from scheduler.gang.reservations import reserved_capacity, short_gangs
from scheduler.gang.reservations.reserved_capacity import Purpose
from scheduler.lifecycle import patience, tracked_gangs
from scheduler.model import reasons
from scheduler.service.loop import decisions
from scheduler.workloads import identities, well_known

NO_WORKERS = (
    "the leader runs without its workers, and no room is kept for them any more; they are made when it is ready, and "
    "the Events of its StatefulSet and its LeaderWorkerSet say what else holds them up"
)


def restore(core: decisions.Decisions, now: float) -> None:
    """Have nodes kept again for the followers of adopted gangs, when the machine knows all that is taken."""
    for gang in list(core.registry.gangs.values()):
        if _leads(gang):
            members = core.known.gangs.members(identities.base(gang.workload.identity).key)
            if not any(pod.phase == "Succeeded" for pod in members):  # else the followers may have come and gone
                core.decide(events.FollowersAwaited(gang.key), now)


def say(core: decisions.Decisions, gang: tracked_gangs.TrackedGang, now: float) -> bool:
    """Say what is kept for the followers of a bound gang, or that they have not come; return whether there was such news."""
    holding, identity = core.holding(gang), gang.workload.identity
    if holding is None or not _leads(gang) or any(member.pod.deleting for member in gang.workload.members):
        return False
    later = [stage for stage in core.registry.stages(identities.base(identity).key) if stage is not gang]
    kept = core.machine.reservations.of(Purpose.FOLLOWERS).get(gang.key)
    if kept is not None and now < kept.until:
        said_at = holding.since + patience.SAY_S
        core.registry.look_at(gang, said_at if now < said_at else kept.until)
        if now < said_at or not kept.nodes:
            return False
        core.executor.say_followed(gang, _kept(kept, now))
        return True
    if identity.kind != well_known.LWS or later or holding.ran_s(now) < short_gangs.LEADER_S:
        return False
    core.executor.say_short(gang, NO_WORKERS)
    return True


def _leads(gang: tracked_gangs.TrackedGang) -> bool:
    return gang.placement is not None and any(role.followers for role in gang.placement.gang.roles)


def _kept(kept: reserved_capacity.Reservation, now: float) -> str:
    pods = reasons.counted(kept.pods, "more pod follows", "more pods follow")
    nodes, until = reasons.some(sorted(kept.nodes), reserved_capacity.NAMED), time.time() + kept.until - now
    return f"the gang runs, and {pods} it; room is kept on {nodes} until {timestamps.timestamp(until)}"
