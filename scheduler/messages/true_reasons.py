"""The reason that a waiting gang is given where the engine's own would mislead.

The engine counts only what is open to a gang, so it says that GPUs lack where a rule keeps the gang off free ones. Its
refusals are in decision logs word for word, and stay as they are.
"""

from collections import Counter
from collections.abc import Callable
from dataclasses import replace

import numpy as np

from scheduler.claims import claim_drivers
from scheduler.cluster import foreign_usage
from scheduler.gang import decision_machine, effects, events, machine_state, queues, replacements, serving
from scheduler.gang.constraints import excluded_domains, spread_placement
from scheduler.gang.reservations import followed_gangs, reserved_capacity
from scheduler.model import gangs, node_admission, reasons, requests
from scheduler.placement import alternatives, engine
from scheduler.placement.feasibility import blocks, node_capacity, refusals, role_pools, short_resources, unsuited_nodes
from scheduler.snapshot import admissions, snapshots, trees

Reason = reasons.Reason

SHORTAGES = refusals.SCARCE | {Reason.SHAPE, Reason.PARTITION, Reason.ACCELERATORS}
"""Reasons which say that the fleet has too little free."""

IN_VAIN = "they could not hold it even if nothing ran"

EMPTY_TERM = "the required node affinity of a pod has only empty terms, which match no node: fill them, or remove it"

LATER_STAGES = "with the pods of its later stages"

OTHERS_FIRST = "; more important gangs still go first"

BY_LEADERS = frozenset({Reason.SEGMENT, Reason.SPREAD})
"""The rules as which the engine is told that a leader needs a domain for itself and its followers."""

WITHOUT_PODS = {
    foreign_usage.COMING: "room is kept for a few seconds for pods that DaemonSets may make; it starts if they make none",
    foreign_usage.DETACHING: "there is enough for it once volumes are detached that no pod uses any more",
}
"""What is said for `serving.ENDING` where a gang needs the room of holders that are no pods, by their kind."""


def why(machine: decision_machine.Machine, name: str) -> reasons.Rejection | None:
    """Return why a gang waits as of now, None when it does not wait."""
    refusal = machine.why(name)
    return None if refusal is None else restated(machine, _with_ending_pods(machine, refusal))


def _with_ending_pods(machine: decision_machine.Machine, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a lack of room with whether pods that end leave enough: the machine says so only in a pass over the queue."""
    if refusal.reason in (Reason.QUOTA, Reason.QUEUED, Reason.SLOW) or serving.ENDING in refusal.detail:
        return refusal
    return serving.with_ending_pods(machine, machine.queue.waiting[refusal.gang], refusal)


def _by_kind_of_holder(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a refusal that says what is about to be free: the machine takes all of that for pods that are being deleted."""
    staying: set[str] = set()
    for kind, words in WITHOUT_PODS.items() if serving.ENDING in refusal.detail else ():
        own = {holder for holder in machine.foreign.ending if holder.startswith(f"{kind}/")}
        staying |= own
        if own and not serving.starts_soon(machine, entry, staying):
            return replace(refusal, detail=refusal.detail.replace(serving.ENDING, words))
    return refusal


def says_soon(text: str) -> bool:
    """Return whether the words of a refusal say that enough is about to be free."""
    return any(words in text for words in (serving.ENDING, *WITHOUT_PODS.values()))


def of_effect(
    machine: decision_machine.Machine, effect: effects.Effect, event: events.Event | None = None
) -> effects.Effect:
    """Return an effect as it is reported; the `event` that it follows says which pods of a gang run."""
    if isinstance(effect, effects.Reject):
        refusal = _of_skew(effect.gang, _of_places(machine, effect.gang, effect.rejection))
        return replace(effect, rejection=_of_leaders(machine, effect.gang, refusal))
    if not isinstance(effect, effects.Wait):
        return effect
    if isinstance(event, events.GangChanged) and event.gang == effect.gang and event.gang.name in machine.held:
        refusal = _of_segment(event.gang, _of_growth(machine, event, effect.rejection))
        return replace(effect, rejection=_of_leaders(machine, effect.gang, refusal))
    refusal = restated(machine, effect.rejection)
    if effect.gang.name in machine.held and _with_usable_domain(machine, effect.gang, refusal) is not refusal:
        refusal = replace(
            refusal, nearest=""
        )  # others left for it in the same decision: what it lacked is not known now
    return replace(effect, rejection=refusal)


def restated(machine: decision_machine.Machine, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal with the constraint that blocks."""
    entry, refusal = machine.queue.waiting.get(refusal.gang), _by_constraint(machine, refusal)
    return refusal if entry is None else _of_skew(entry.gang, refusal)


def _by_constraint(machine: decision_machine.Machine, refusal: reasons.Rejection) -> reasons.Rejection:
    entry = machine.queue.waiting.get(refusal.gang)
    refusal = refusal if entry is None else _by_kind_of_holder(machine, entry, refusal)
    if refusal.reason is Reason.SPREAD and gangs.DISKS in refusal.detail:
        return replace(refusal, reason=Reason.RESOURCE, level=entry.gang.constraint.required if entry else "")
    if entry is None:
        return refusal
    refusal = _with_own_nodes(machine, refusal)
    if refusal.reason is Reason.QUOTA:
        return _with_closed_nodes(machine, entry, refusal)
    if (astray := _of_places(machine, entry.gang, refusal)) is not refusal:
        return astray
    if refusal.reason in BY_LEADERS:
        return _of_spread(
            entry.gang, _of_leaders(machine, entry.gang, _with_usable_domain(machine, entry.gang, refusal))
        )
    if refusal.reason is Reason.SEARCH_LIMIT and any(role.followers for role in entry.gang.roles):
        refusal = _with_later_stages(machine, entry, refusal)
    refusal = _with_usable_domain(machine, entry.gang, refusal)
    if refusal.reason is Reason.DOMAIN:
        return _beside_devices(machine, entry, refusal)
    if refusal.reason is Reason.SEARCH_LIMIT:
        refusal = _on_usable_nodes(machine, entry, refusal)
    elif refusal.reason is Reason.GPUS and entry.gang.size > 1 and alternatives.exist(entry.gang):
        refusal = _by_any_alternative(machine, entry, refusal)
    refusal = _without_idle_rules(machine, entry, refusal)
    refusal = _by_rule(machine, entry, refusal) if refusal.reason in SHORTAGES else refusal
    refusal = _by_spread(machine, entry, refusal) if refusal.reason is Reason.CLOSED else refusal
    refusal = _by_closed_nodes(machine, entry.gang, refusal) if refusal.reason in SHORTAGES else refusal
    return _with_other_shortages(machine, entry, refusal) if refusal.reason in SHORTAGES else refusal


def _with_own_nodes(machine: decision_machine.Machine, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal with the nodes that are kept for its gang: the machine names them only in the quick queue."""
    starving = machine.reservations.starving
    if starving is None or starving.owner.name != refusal.gang or not starving.nodes or OTHERS_FIRST in refusal.detail:
        return refusal
    kept = f"kept for it as they get free: {starving.node_names}"
    detail = refusal.detail if kept in refusal.detail else ", ".join(filter(None, (refusal.detail, kept)))
    return replace(refusal, detail=detail.replace(kept, kept + OTHERS_FIRST))


def selects_any(machine: decision_machine.Machine, gang: gangs.Gang, nodes: frozenset[str]) -> bool:
    """Return whether the selectors and tolerations of a gang let a pod of it on one of some nodes."""
    fleet = machine.scoring.topology
    rows = [fleet.row[name] for name in nodes if name in fleet.row]
    return bool(admissions.of_any_pod(fleet, gang).lasting[rows].any())


def _of_skew(gang: gangs.Gang, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal without a number of pods where a topology spread binds: the engine counts equal parts, not the skew."""
    rule = next((rule for rule in gang.balances if rule.skew and not (rule.soft or rule.most)), None)
    if rule is None or refusal.resource != "pods" or gang.size < 2:
        return refusal
    return replace(refusal, nearest="", detail=refusal.detail or spread_placement.refusal(gang, rule, gang.size).detail)


def _of_places(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return selectors or taints as the reason where pods may use no node of their assigned place, however empty it is."""
    if refusal.reason is Reason.NO_SUCH_NODE and any(role.request.nodes.terms == ((),) for role in gang.roles):
        return replace(refusal, detail=EMPTY_TERM)
    if refusal.reason not in SHORTAGES | {Reason.DOMAIN, Reason.TOO_LARGE} or gang.minimum < gang.size:
        return refusal
    fleet = machine.scoring.topology
    for role in gang.roles:
        for name in [place.domain for place in role.places] or [gang.within]:
            there = admissions.rows_of(fleet, name) if name else None
            if there is None:
                continue
            own = admissions.admitted(fleet, role.request.nodes)
            if own.lasting.any() and not own.lasting[there].any():
                reason, verb = (
                    (Reason.TAINTS, "tolerate") if own.selected[there].any() else (Reason.NO_SUCH_NODE, "select")
                )
                detail = f"the pods of role {role.name} {verb} no node in {name}"
                return replace(refusal, reason=reason, nearest="", detail=detail, confined=True)
    return refusal


def _of_leaders(machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal of leaders with their followers as a lack of domains: nobody wrote its segments or its spread."""
    named = refusal.detail.partition(",")[0].removeprefix("role ")
    role = next((role for role in gang.roles if len(gang.roles) == 1 or role.name == named), None)
    if refusal.reason not in BY_LEADERS or role is None or role.followers is None or not role.followers.level:
        return refusal
    level, size = role.followers.level, role.followers.count + 1
    if refusal.reason is Reason.SPREAD and (role.count == 1 or any(cap[0] != level for cap in role.request.caps)):
        return refusal  # the pods have a rule of their own
    who = "the leader needs one" if role.count == 1 else f"each of {role.count} leaders needs another"
    detail = blocks.join(f"{who} {level} with room for all {size} pods of its group", refusal.detail)
    refusal = replace(refusal, reason=Reason.DOMAIN, detail=detail)
    if gang.size > 1 or gang.within or role.places or role.request.alternatives:
        return refusal
    [asked] = machine.asked(gang).roles
    group = gangs.Role(role.name, size, replace(asked.request, caps=()))
    whole = gangs.Gang(gang.name, (group,), constraint=gangs.TopologyConstraint(level))
    own = refusals.refuse(machine.open_to(gang), whole, [machine.scoring.demand(group.request)])
    if own.reason is not Reason.DOMAIN or own.permanent != refusal.permanent:
        return refusal
    return replace(refusal, level=level, nearest=own.nearest, missing=own.missing, resource=own.resource)


def _of_spread(gang: gangs.Gang, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal that does not read as if a gang had to fit into one of the domains over which it is spread."""
    if refusal.reason is not Reason.SPREAD or refusal.nearest or refusal.level in ("", gang.constraint.required):
        return refusal
    return replace(refusal, level="", detail=blocks.join(f"at level {refusal.level}", refusal.detail))


def _with_later_stages(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return what the pods of a gang lack together with those that follow them: the engine sums no role with followers."""
    whole = machine.asked_whole(entry)
    whole = replace(whole, roles=tuple(replace(role, followers=None) for role in whole.roles))
    wanted = [machine.scoring.demand(role.request) for role in whole.roles]
    summed = refusals.refuse(machine.open_to(entry.gang), whole, wanted)
    if summed.permanent or summed.reason is Reason.SEARCH_LIMIT:
        return refusal
    detail = blocks.join(LATER_STAGES, summed.detail)
    return replace(summed, detail=refusal.detail.replace(refusals.UNPROVEN, detail))


def _on_usable_nodes(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return what the roles of a gang lack together: the engine sums also over nodes that they may not use."""
    whole = machine.asked_whole(entry)
    block = _short(machine, entry, whole)
    if block is None and alternatives.exist(whole):
        block = _short(machine, entry, next(alternatives.alike(whole)).gang)
        block = block and replace(block, detail=f"with their first alternatives, {block.detail}")
    if block is None:
        return refusal
    later = any(role.followers for role in entry.gang.roles)
    detail = blocks.join(LATER_STAGES if later else "", block.detail)
    return replace(block, detail=refusal.detail.replace(refusals.UNPROVEN, detail)).of(entry.gang)


def _by_any_alternative(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return how many GPUs a gang lacks whichever alternatives its pods get: the engine speaks of one combination."""
    block = _short(machine, entry, machine.asked_whole(entry))
    if block is None or (block.reason, block.level) != (refusal.reason, refusal.level):
        return refusal
    return replace(refusal, nearest=block.nearest, missing=block.missing, resource=block.resource)


def _short(machine: decision_machine.Machine, entry: queues.Waiting, asked: gangs.Gang) -> blocks.Block | None:
    """Return what a way to ask for a waiting gang provably lacks on the nodes that it may use."""
    wanted = [role_pools.least(role.request, machine.scoring.demand) for role in asked.roles]
    return role_pools.short(machine.open_to(entry.gang), asked, wanted)


def _with_usable_domain(
    machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a refusal whose nearest domain has a node for the gang: where none has room, the engine names the first."""
    fleet = machine.scoring.topology
    named = trees.vertices(fleet.tree).get(refusal.nearest, 0) if refusal.level else 0
    if not named:
        return refusal
    entry, empty = machine.queue.waiting.get(gang.name), node_capacity.empty_fleet(fleet)
    asked = machine.asked_whole(entry) if entry else followed_gangs.with_followers(machine.asked(gang), fleet)
    wanted = [machine.scoring.demand(role.request) for role in asked.roles]
    room = sum(fleet.tree.sums(node_capacity.pods_that_fit(empty, pod).astype(np.int64)) for pod in wanted)
    room = room * (fleet.tree.level == fleet.tree.level[named])
    if room[named] or not room.any():
        return refusal
    own = () if entry else machine.held[gang.name].placement.grants  # for pods that are all made anew
    there = refusals.refuse(machine.open_to(gang, own), asked, wanted, int(room.argmax()))
    return replace(refusal, nearest=there.nearest, missing=there.missing, resource=there.resource)


def _beside_devices(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a lack of domains with what the nearest one lacks, if that is not devices: everybody looks at those."""
    tree, asked = machine.scoring.topology.tree, machine.asked_whole(entry)
    nearest = trees.vertices(tree).get(refusal.nearest)
    if nearest is None or len(asked.roles) > 1 or not asked.gpus or alternatives.exist(asked):
        return refusal
    part = slice(int(tree.first_node[nearest]), int(tree.last_node[nearest]))
    devices, *others = node_capacity.limits(machine.open_to(entry.gang), machine.scoring.demand(asked.roles[0].request))
    pods = devices.pods[part]
    short = [each.unit for each in others if np.minimum(each.pods[part], pods).sum() < asked.minimum <= pods.sum()]
    detail = f"it has the devices, but lacks {' and '.join(map(reasons.called, short))} beside them" if short else ""
    return replace(refusal, detail=blocks.join(detail, refusal.detail))


def _with_other_shortages(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a shortage with the other resources whose lack alone keeps pods off enough nodes: the engine names one."""
    asked, units = machine.asked_whole(entry), dict[str, None]()
    if alternatives.exist(asked) or refusal.level:
        return refusal
    room, of_gpus = machine.open_to(entry.gang), short_resources.DEVICES
    for role in asked.roles:
        need = min(role.count, asked.minimum)
        for limit in short_resources.decisive(room, machine.scoring.demand(role.request), need):
            name = short_resources.called(limit.unit)
            named = (
                name == short_resources.called(refusal.resource)
                or limit.unit in refusal.detail
                or name in refusal.detail
            )
            if not (named or (limit.reason in of_gpus and refusal.reason in of_gpus)):
                units[name] = None
    detail = f"other nodes lack only {' or '.join(units)}" if units else ""
    return replace(refusal, detail=blocks.join(refusal.detail, detail))


def _without_idle_rules(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a shortage without the rules that close only domains which its gang could not use anyway."""
    if not entry.gang.balances or refusal.reason not in SHORTAGES:
        return refusal
    fleet, asked = machine.scoring.topology, machine.asked_whole(entry)
    closed = (vertex for vertex, _ in excluded_domains.excess(asked, machine.held, fleet, soft=False))
    if admissions.may_use(fleet, asked, closed):
        return refusal
    pod = machine.scoring.demand(asked.roles[0].request)
    idle = unsuited_nodes.crowded(fleet.tree, asked, pod).split(", ")
    return replace(refusal, detail=blocks.join(*(part for part in refusal.detail.split(", ") if part not in idle)))


def _by_rule(machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return the rule that keeps a gang off nodes with room, if it would start there; else the shortage."""

    def fits(asked: gangs.Gang) -> bool:
        return engine.fits(machine.open_to(entry.gang), asked, machine.scoring, machine.tiers)

    return _kept_off(machine, entry.gang, machine.asked_whole(entry), refusal, fits)


def _by_spread(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a topology spread in the place of closed nodes, if the gang would start without it."""

    def unspread(nodes: node_admission.Admission) -> node_admission.Admission:
        kept = (each for each in nodes.selector if not each.passing.startswith(node_admission.SPREAD_OVER))
        return replace(nodes, selector=tuple(kept))

    others = tuple(rule for rule in entry.gang.balances if not rule.skew)
    free = replace(gangs.with_nodes(entry.gang, unspread), balances=others)
    if free == entry.gang:
        return refusal
    asked = machine.asked_whole(replace(entry, gang=free))
    fits = engine.fits(machine.open_to(entry.gang), asked, machine.scoring, machine.tiers)
    return replace(refusal, reason=Reason.SPREAD) if fits else refusal


def _by_closed_nodes(
    machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return taints or closed nodes as the reason where the other nodes could not hold a gang even if they were idle.

    Where they could, the gang waits for room: tainted nodes are mostly those of other people.
    """
    fleet, idle = machine.scoring.topology, machine.idle_for(gang)
    if alternatives.exist(gang) or (idle is None and not admissions.tainted(fleet)):
        return refusal

    def holds(asked: gangs.Gang) -> bool:
        wanted = [machine.scoring.demand(role.request) for role in asked.roles]
        answer = refusals.refuse(idle or node_capacity.empty_fleet(fleet), asked, wanted)
        return answer.permanent or answer.reason is Reason.SEARCH_LIMIT

    anywhere = refusals.lasting(gang)
    roles = (_tolerating(role, own.request.nodes) for role, own in zip(anywhere.roles, gang.roles, strict=True))
    if holds(replace(anywhere, roles=tuple(roles))):
        return refusal
    reason = Reason.TAINTS if holds(anywhere) else Reason.CLOSED
    return replace(refusal, reason=reason, detail=blocks.join(IN_VAIN, refusal.detail))


def _with_closed_nodes(
    machine: decision_machine.Machine, entry: queues.Waiting, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a lack of quota with the nodes that are closed to a gang too. Its quota would then go to later gangs."""
    asked = machine.asked_whole(entry)
    if refusal.permanent or alternatives.exist(asked):
        return refusal
    idle = machine.idle_for(entry.gang) or node_capacity.empty_fleet(machine.scoring.topology)
    answer = refusals.refuse(idle, asked, [machine.scoring.demand(role.request) for role in asked.roles])
    if answer.reason is Reason.SEARCH_LIMIT:
        return refusal
    closed = blocks.join("too few nodes are open to it now", answer.detail)
    quota = refusal.detail.replace(machine_state.QUOTA_KEPT, "")
    return replace(refusal, detail=f"{quota}; quota alone would not help: {closed}")


def _tolerating(role: gangs.Role, own: node_admission.Admission) -> gangs.Role:
    """Return a role that tolerates only what its pods do."""
    return replace(role, request=role.request.with_nodes(lambda nodes: replace(nodes, tolerations=own.tolerations)))


def _of_growth(
    machine: decision_machine.Machine, event: events.GangChanged, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return the same for the new pods of a gang that runs, which have to fit beside the others."""
    grants = machine.held[event.gang.name].placement.grants
    kept = machine.staying(event.gang, event.stays)
    refusal = (
        _with_domain_to_grow(machine, event, kept, refusal)
        if kept
        else _with_usable_domain(machine, event.gang, refusal)
    )
    if refusal.reason is Reason.QUOTA:
        refusal = _with_oversized_pods(machine, event.gang, refusal)
    if refusal.reason not in SHORTAGES and not (kept and refusal.reason is Reason.TOO_LARGE):
        return restated(machine, refusal)
    asked = machine.asked(event.gang)
    room = machine.open_to(event.gang, [grant for old, grant in enumerate(grants) if old not in event.stays])
    if refusal.reason is Reason.TOO_LARGE:
        return machine.never(event.gang) or _of_too_many(machine, room, _new_pods(asked, kept), refusal)
    refusal = _of_all_new_pods(machine, room, asked, kept, refusal) if kept else refusal

    def fits(opened: gangs.Gang) -> bool:
        return not isinstance(replacements.fill(room, opened, kept, machine.scoring, machine.tiers), reasons.Rejection)

    said = _kept_off(machine, event.gang, asked, refusal, fits)
    return _by_own_pods(asked, refusal, fits) if said is refusal and kept else said


def _by_own_pods(
    asked: gangs.Gang, refusal: reasons.Rejection, fits: Callable[[gangs.Gang], bool]
) -> reasons.Rejection:
    """Return the rule in the place of a shortage where only the pods that run keep a new one off nodes with room."""

    def uncapped(request: requests.PodRequest) -> requests.PodRequest:
        return replace(request, caps=(), alternatives=tuple(map(uncapped, request.alternatives)))

    free = replace(
        asked, roles=tuple(replace(role, request=uncapped(role.request)) for role in asked.roles), roles_apart=()
    )
    if free == asked or not fits(free):
        return refusal
    spread = any(rule.skew and not rule.soft for rule in asked.balances)
    return _with_room_elsewhere(refusal, Reason.SPREAD if spread else Reason.CLOSED)


def _with_domain_to_grow(
    machine: decision_machine.Machine, event: events.GangChanged, kept: replacements.Kept, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a refusal whose nearest domain has a node for the new pods: where none has room, the engine names the first.

    For a segment, the usable domain with the most free GPUs is named instead, within the domain of the whole gang.
    """
    fleet, asked = machine.scoring.topology, machine.asked(event.gang)
    tree = fleet.tree
    named = trees.vertices(tree).get(refusal.nearest, 0) if refusal.level else 0
    role = next((role for rank, role, _ in asked.ranks() if rank not in kept), None)
    if not named or role is None:
        return refusal
    empty, pod = node_capacity.empty_fleet(fleet), machine.scoring.demand(role.request)
    new = {role.request for rank, role, _ in asked.ranks() if rank not in kept}
    ways = (way for request in new for way in (request, *request.alternatives))
    if any(
        tree.sums(node_capacity.pods_that_fit(empty, machine.scoring.demand(way)).astype(np.int64))[named]
        for way in ways
    ):
        return refusal
    top = tree.level_index(asked.constraint.required) or 0
    inside = short_resources.inside(empty, int(tree.ancestor[top][next(iter(kept.values())).node]))
    fit = node_capacity.pods_that_fit(empty, pod)
    room = tree.sums((fit * inside).astype(np.int64)) * (tree.level == tree.level[named])
    segment = role.segment if role.segment and role.segment.level == refusal.level else None
    if len(new) > 1 or not room.any() or segment is None or role.constraint.required:
        return replace(refusal, nearest="")  # the engine does not say which of the new pods it has refused
    grants = machine.held[event.gang.name].placement.grants
    now = machine.open_to(event.gang, [grant for old, grant in enumerate(grants) if old not in event.stays])
    free = tree.sums(np.bitwise_count(now.free_mask).astype(np.int64) * (fit > 0))
    vertex = int(np.where(room > 0, free, -1).argmax())
    there = refusals.refuse(
        now, gangs.Gang(asked.name, (gangs.Role(role.name, segment.size, role.request),)), [pod], vertex
    )
    if there.permanent or there.reason is Reason.SEARCH_LIMIT:
        return replace(refusal, nearest="")
    return replace(refusal, nearest=tree.names[vertex], missing=there.missing, resource=there.resource)


def _of_segment(gang: gangs.Gang, refusal: reasons.Rejection) -> reasons.Rejection:
    """Return a refusal that does not read as if a whole gang had to fit into the domain that only a segment needs."""
    segments = (role.segment for role in gang.roles if role.segment and role.segment.size < gang.size)
    sizes = {segment.size for segment in segments if segment.level == refusal.level}
    if len(sizes) != 1 or refusal.reason not in SHORTAGES or refusal.level in ("", gang.constraint.required):
        return refusal
    detail = f"only a segment of {reasons.counted(min(sizes), 'pod')} needs one {refusal.level}"
    return replace(refusal, detail=blocks.join(detail, refusal.detail))


def _of_all_new_pods(
    machine: decision_machine.Machine,
    room: snapshots.Snapshot,
    asked: gangs.Gang,
    kept: replacements.Kept,
    refusal: reasons.Rejection,
) -> reasons.Rejection:
    """Return what the new pods of a gang lack together: the engine names what the first role, segment or pod lacks."""
    tree = machine.scoring.topology.tree
    vertex = trees.vertices(tree).get(refusal.nearest)
    binds_all = vertex == 0 or (vertex and tree.level_index(asked.constraint.required) == tree.level[vertex])
    new = _new_pods(asked, kept) if len(kept) < asked.size - 1 else None
    if vertex is None or not binds_all or new is None or alternatives.exist(asked):
        return refusal
    wanted = [machine.scoring.demand(role.request) for role in new.roles]
    summed = _at_least(refusal, refusals.refuse(room, new, wanted, vertex))
    summed = _at_least(summed, role_pools.short(room, new, wanted, vertex))
    by_nodes = Counter(str(role.request.nodes) or "any labels" for _, role, _ in new.ranks())
    if summed.missing == refusal.missing or len(by_nodes) == 1:
        return summed
    each = [f"{count} with {nodes}" for nodes, count in by_nodes.items()]  # the engine has named those of the first pod
    return replace(
        summed, detail=f"the pods that wait need different nodes: {reasons.some(each, reserved_capacity.NAMED)}"
    )


def _at_least(refusal: reasons.Rejection, summed: reasons.Rejection | blocks.Block | None) -> reasons.Rejection:
    """Return a refusal with the amount of a sum that shows a greater lack of the same thing in the same place."""
    if summed is None:
        return refusal
    alike = (summed.reason, summed.nearest, summed.resource) == (refusal.reason, refusal.nearest, refusal.resource)
    return replace(refusal, missing=summed.missing) if alike and summed.missing > refusal.missing else refusal


def _new_pods(asked: gangs.Gang, kept: replacements.Kept) -> gangs.Gang:
    """Return the pods of a gang that have no devices, without its rules."""
    counts = Counter(role.request for rank, role, _ in asked.ranks() if rank not in kept)
    roles = (
        gangs.Role(f"new-{turn}", count, replace(pod, caps=())) for turn, (pod, count) in enumerate(counts.items())
    )
    return gangs.Gang(asked.name, tuple(roles))


def _of_too_many(
    machine: decision_machine.Machine, room: snapshots.Snapshot, new: gangs.Gang, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return what new pods lack now that the fleet could not hold all at once: they join as room gets free."""
    if any(machine.never(replace(new, roles=(replace(role, count=1),))) for role in new.roles):
        return refusal
    block = role_pools.short(room, new, [role_pools.least(role.request, machine.scoring.demand) for role in new.roles])
    if block is None:
        return refusal
    return replace(block, detail=blocks.join("there is never room for all of them at once", refusal.detail)).of(new)


def _with_oversized_pods(
    machine: decision_machine.Machine, gang: gangs.Gang, refusal: reasons.Rejection
) -> reasons.Rejection:
    """Return a lack of quota with the pods that no node could hold: the quota is checked first."""
    never = engine.never(replace(gang, min_member=0), machine.scoring)
    if never is None or never.reason is not Reason.POD_TOO_LARGE:
        return refusal
    return replace(refusal, detail=f"{refusal.detail}; quota alone would not help: {never.detail}")


def _kept_off(
    machine: decision_machine.Machine,
    gang: gangs.Gang,
    asked: gangs.Gang,
    refusal: reasons.Rejection,
    fits: Callable[[gangs.Gang], bool],
) -> reasons.Rejection:
    """Return the rule in the place of a shortage where a gang would fit on nodes which it may not use.

    A spread is the reason only if the gang would fit without it, and still be beside its volumes and the pods it needs.
    """
    own = {name for role in gang.roles for name in _closed(role.request)}  # such as GPUs that its claims don't select
    reopened = gangs.with_nodes(
        asked, lambda nodes: replace(nodes, closed=tuple(filter(own.__contains__, nodes.closed)))
    )
    anywhere = gangs.with_nodes(reopened, _unbound)
    if anywhere == asked or not fits(anywhere):
        return refusal
    reason = _closing(machine, asked)
    if reason is not Reason.CLOSED and reopened != anywhere and not fits(reopened):
        reason = Reason.CLOSED
    return _with_room_elsewhere(refusal, reason)


def _with_room_elsewhere(refusal: reasons.Rejection, reason: Reason) -> reasons.Rejection:
    """Return a shortage in the words of the rule that closes the nodes with room."""
    lacks = f"{'room for ' if refusal.resource == 'pods' else ''}{reasons.amount(refusal.missing, refusal.resource)}"
    detail = blocks.join(f"nodes that it may not use have room, the others lack {lacks}", refusal.detail)
    return replace(refusal, reason=reason, nearest="", detail=detail)


def _closed(request: requests.PodRequest) -> set[str]:
    return {name for each in (request, *request.alternatives) for name in each.nodes.closed}


def _unbound(nodes: node_admission.Admission) -> node_admission.Admission:
    """Return the nodes of a request without what other pods and its volumes require of their labels.

    Nodes that lack the devices of another driver stay closed: they have no room for it, whatever else is free there.
    """
    selector = tuple(
        each
        for each in nodes.selector
        if each.passing.startswith(claim_drivers.TOO_FEW) or not (each.passing or each.volume)
    )
    terms = tuple(tuple(each for each in term if not (each.passing or each.volume)) for term in nodes.terms)
    anywhere = any(before and not term for before, term in zip(nodes.terms, terms, strict=True))
    return replace(nodes, selector=selector, terms=() if anywhere else terms)


def _closing(machine: decision_machine.Machine, gang: gangs.Gang) -> Reason:
    """Return the reason for a gang that fits only on nodes which are closed to it."""
    for rule in gang.balances:
        full = excluded_domains.overfull(replace(gang, balances=(rule,)), machine.held, machine.scoring.topology)
        if (rule.skew or rule.group.startswith(gangs.DISKS)) and any(full):
            return Reason.SPREAD if rule.skew else Reason.RESOURCE
    return Reason.CLOSED
