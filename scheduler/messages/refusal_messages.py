"""The words for a `Rejection`, and for the causes that the engine, the machine and the diagnosis give it."""

from collections.abc import Sequence

from scheduler.gang import run_times
from scheduler.gang.reservations import reserved_capacity
from scheduler.messages import calendar_messages, tenant_messages, wording
from scheduler.model import devices, gangs, node_admission, requests
from scheduler.model.causes import Cause
from scheduler.model.node_admission import Admission, Taint
from scheduler.model.reasons import Reason, Rejection, amount, called, counted, first, some

NAMED = 3
"""Taints, nodes and domains that are named."""

WHOLE_FLEET = "cluster"
"""The name of the domain that has all nodes."""


def summary(refusal: Rejection) -> str:
    """Return a refusal as the engine sees it, in a sentence about the whole fleet."""
    return around(refusal, _of_fleet(refusal))


def text(refusal: Rejection) -> str:
    """Return a refusal for a cluster's users."""
    return f"{refusal.reason.value}: {message(refusal)}"


def message(refusal: Rejection) -> str:
    """Return `text` without the reason. What the engine calls the cluster is only the nodes that the gang may use."""
    if refusal.nearest != WHOLE_FLEET or refusal.reason is Reason.QUOTA:
        return _of_fleet(refusal) + _bracketed(refusal)
    where = "among" if requests.decoded(refusal.resource).kind in requests.SINGLE else "on"
    lacks = f"gang {refusal.gang} lacks {_lack(refusal.missing, refusal.resource)} {where} the nodes that it may use"
    return lacks + ", even when empty" * refusal.permanent + _bracketed(refusal)


def detail(refusal: Rejection) -> str:
    """Return the words for the causes of a refusal."""
    return wording.describe(refusal.causes)


def around(refusal: Rejection, words: str) -> str:
    """Return words between the reason and the detail."""
    return f"{refusal.reason.value}: {words}{_bracketed(refusal)}"


def _bracketed(refusal: Rejection) -> str:
    return f" ({detail(refusal)})" if refusal.causes else ""


def _of_fleet(refusal: Rejection) -> str:
    """Claim a lack of capacity only where that is known: a gang may wait beside free devices."""
    gang, missing = refusal.gang, refusal.missing
    match refusal.reason:
        case Reason.QUOTA:
            lacks = f"lacks {amount(missing, refusal.resource)}" if missing else "is too small"
            when = "even when unused" if refusal.permanent else "now"
            words = f"the quota of {refusal.nearest or 'its tenant'} {lacks} for gang {gang} {when}"
        case Reason.QUEUED:
            words = f"gang {gang} waits for its turn"
        case Reason.SLOW:
            words = f"gang {gang} could start now, but on slow links"
        case Reason.SEARCH_LIMIT:
            words = f"no place was found for gang {gang}, though there may be one"
        case _:
            place = f"no {refusal.level} can" if refusal.level else "the fleet cannot"
            place = "the assigned places cannot" if refusal.confined else place
            words = f"{place} hold gang {gang} {'even when empty' if refusal.permanent else 'now'}"
            words += f"; nearest is {refusal.nearest}, which lacks {_lack(missing, refusal.resource)}" * bool(
                refusal.nearest
            )
    return words


def _lack(missing: int, unit: str) -> str:
    return f"{'room for ' * (unit == 'pods')}{amount(missing, unit)}"


def _listed(names: Sequence[str]) -> str:
    return ", ".join([*names[:NAMED], *[f"and {len(names) - NAMED} more"] * (len(names) > NAMED)])


def _taints(taints: Sequence[tuple[Taint, int]]) -> str:
    return _listed([f"{node_admission.spelled(taint)} ({counted(count, 'node')})" for taint, count in taints])


def _excluded(domains: Sequence[str], causes: Sequence[Cause]) -> str:
    rules = ", ".join(dict.fromkeys(wording.describe([cause]) for cause in causes))
    return "closed to it: " + "; others by ".join(filter(None, (_listed(domains), rules)))


def _every(count: int, gpus: bool) -> str:
    return ("the only node" if count == 1 else f"all {count} nodes") + " with such devices" * gpus


def _none_selected(count: int, gpus: bool, nodes: Admission) -> str:
    such = " with such devices" * gpus
    return f"the only node{such} does not have {nodes}" if count == 1 else f"none of {count} nodes{such} has {nodes}"


def _all_excluded(
    count: int, gpus: bool, nodes: Admission | None, tainted: bool, domains: Sequence[str], causes: Sequence[Cause]
) -> str:
    have, suit, are = ("has", "suits", "is") if count == 1 else ("have", "suit", "are")
    which = (suit if nodes is None else f"{have} {nodes}") + " and whose taints it tolerates" * tainted
    return f"{_every(count, gpus)} that {which} {are} {_excluded(domains, causes)}"


def _label_rule(label: str, rule: gangs.LabelRule) -> str:
    if rule.kind == "even":
        few = f", and minDomains {rule.wanted} where nodes have {len(rule.there)}" * (len(rule.there) < rule.wanted)
        return f"its pods have to be even over {label}, with those that run: maxSkew {rule.skew}{few}"
    if rule.kind == "together":
        return f"its pods need room on nodes with one value of {label}, for their podAffinity or what they share"
    who = f"roles {' and '.join(rule.roles)}" if len(rule.roles) > 1 else "pods"
    return f"the podAntiAffinity of its {who} needs room on nodes with more values of {label}"


def _gpus(milli: int) -> str:
    return f"{milli / devices.WHOLE_GPU_MILLI:g}"


wording.define(
    ", ",
    AdvanceReservation=calendar_messages.excluding,
    # Which pods were counted.
    Role="role {role}",
    Roles=lambda roles: f"{'roles ' + ' and '.join(roles) if roles else 'all roles'} together",
    Pool=lambda roles, several: (
        f"{' and '.join(roles) or ('all roles' if several else 'its pods')} together, on the nodes that they may use"
    ),
    Followers="with the pods that follow its leaders",
    LaterStages="with the pods of its later stages",
    FirstAlternatives="with their first alternatives",
    Unproven="every role fits by itself",
    NeverAtOnce="there is never room for all of them at once",
    # Which nodes it may use.
    NoneSelected=_none_selected,
    AllTainted=lambda count, gpus, taints: (
        f"{_every(count, gpus)} {'has' if count == 1 else 'have'} taints that it does not tolerate: {_taints(taints)}"
    ),
    AllExcluded=_all_excluded,
    Selected=lambda count, total, gpus, nodes: f"{count} of {total} nodes{' with such devices' * gpus} have {nodes}",
    SelectedWithoutDevices=lambda count, names: (
        f"{counted(count, 'more node that it selects publishes', 'more nodes that it selects publish')} "
        f"no such devices: {first(names, NAMED)}"
    ),
    Tainted=lambda count, taints: f"taints keep it off {count}: {_taints(taints)}",
    Excluded=_excluded,
    NodeRule=lambda words, names: f"{words} [{first(names, NAMED)}]" if names else words,
    SpreadFull=lambda words, names, label: f"{words}, and {first(names, NAMED)} can take no more of its like",
    EmptyTerm="the required node affinity of a pod has only empty terms, which match no node: fill them, or remove it",
    NoNodeInDomain=lambda role, domain, tainted: (
        f"the pods of role {role} {'tolerate' if tainted else 'select'} no node in {domain}"
    ),
    DifferentNodes=lambda counts: (
        "the pods that wait need different nodes: "
        + some([f"{count} with {str(nodes) or 'any labels'}" for nodes, count in counts], reserved_capacity.NAMED)
    ),
    CapacityElsewhere=lambda missing, unit: (
        f"nodes that it may not use have room, the others lack {_lack(missing, unit)}"
    ),
    TooFewNodes="they could not hold it even if nothing ran",
    # Which resource is short.
    Oversized=lambda pods, each, unit, most: (
        f"{'one pod asks' if pods == 1 else f'{pods} pods ask together'} "
        f"for {each} {requests.decoded(unit)}, and the largest node has {most}"
    ),
    MorePods=lambda pods: f"for one more pod, and {counted(pods, 'pod lacks', 'pods lack')} room",
    OnDifferentNodes=lambda units: (
        f"enough {requests.decoded(units[0])} in all, "
        f"but not on nodes with enough {', '.join(str(requests.decoded(unit)) for unit in units[1:])}"
    ),
    ScatteredGPUs="a pod needs {each} GPUs of one node, and no node has more than {most} free",
    ScatteredShare="a pod needs {each} GPU milli of one GPU, and no GPU has that much free",
    ScatteredParts=lambda gpus, milli: (
        f"a pod needs {f'{milli} GPU milli of each of ' * bool(milli)}{gpus} GPUs "
        "of one node that suit its requests, and no node has these free"
    ),
    BesideDevices=lambda units: f"it has the devices, but lacks {' and '.join(map(called, units))} beside them",
    OtherResources=lambda units: f"other nodes lack only {' or '.join(map(called, units))}",
    NoCommonAttribute=lambda names: f"its devices have to agree on {' and '.join(names)}, which no device here has",
    CommonAttribute=lambda names, nearest: (
        f"its devices have to agree on {' and '.join(names)}; {nearest} comes nearest"
    ),
    # Which topology constraint binds.
    UnknownLevel=lambda fields, levels: f"{' and '.join(fields)}: write one of {', '.join(levels)}",
    AtLevel="at level {level}",
    Segment=lambda size, level: f"only a segment of {counted(size, 'pod')} needs one {level}",
    Leaders=lambda count, level, size: (
        f"{'the leader needs one' if count == 1 else f'each of {count} leaders needs another'} "
        f"{level} with room for all {size} pods of its group"
    ),
    Spread=node_admission.SPREAD_OVER + "{label}",
    PodsPerDomain="one {label} takes {most} of its like",
    Skew=lambda skew, most: (
        "its pods have to be even over the domains, with those that run: "
        + (f"maxSkew {skew}" if skew else f"at most {most}")
    ),
    DisksTaken="they lack {disks}",
    DisksElsewhere="the nodes that have room for its pods lack {disks}",
    LabelRule=_label_rule,
    RolesApart=lambda rules: "; ".join(
        f"its roles {' and '.join(each.roles)} may not share one {each.level}" for each in rules
    ),
    Assigned=lambda pods, role: f"it was assigned for {counted(pods, 'pod')}{f' of role {role}' * bool(role)}",
    AssignedDomainGone="domain {domain}, to which the gang is assigned, is not in the fleet",
    AssignedApart=lambda domains, level: (
        f"the gang is bound to places in {', '.join(domains) or f'no {level}'}, and asks for one {level}"
    ),
    AssignedTooMany="{pods} pods are bound to {domain}, and {most} may be there",
    # The queue and quotas.
    Behind="behind gang {gang}",
    BehindQuota="behind gang {gang}, for which the quota of tenant {tenant} is kept",
    NodesReserved=lambda nodes: f"kept for it as they get free: {some(nodes, reserved_capacity.NAMED)}",
    FasterLinks=lambda wait_s, wanted_mb_s, free_mb_s: (
        f"waits up to {run_times.span(wait_s)} "
        f"for {wanted_mb_s / 1000:.0f} GB/s; {free_mb_s / 1000:.0f} GB/s is free now"
    ),
    FasterAssumedLinks=lambda wait_s, wanted_mb_s, free_mb_s: (
        f"waits up to {run_times.span(wait_s)} "
        f"for {wanted_mb_s / 1000:.0f} GB/s; {free_mb_s / 1000:.0f} GB/s is free now (links assumed)"
    ),
    QuotaUsed=lambda used, nominal, borrow, need, minimum: (
        f"uses {_gpus(used)} of {nominal}+{borrow} GPUs and asks for {_gpus(need)} more"
        + f" for its minimum of {counted(minimum, 'pod')}" * bool(minimum)
    ),
    Guaranteed=lambda used, nominal, need: (
        "non-preemptible gangs of KAI and Koordinator borrow nothing; "
        f"they use {_gpus(used)} of the tenant's own {counted(nominal, 'GPU')}, and this one asks for {_gpus(need)} more"
    ),
)

wording.define(**tenant_messages.WORDS)

wording.define(
    NothingToBorrow=lambda gpus: (
        f"tenants lend only their own, and all of them together have {counted(gpus, 'nominal GPU')}"
    ),
    LendersBusy="other tenants leave too little idle",
    QuotaReserved="what gets free of it is kept for this gang",
    QuotaAndNodes="quota alone would not help: too few nodes are open to it now",
    QuotaAndSize=lambda causes: f"quota alone would not help: {wording.describe(causes)}",
    HigherPriorityFirst="more important gangs still go first",
    PodsTerminating="pods that are being deleted still hold enough for it",
    DaemonsExpected="room is kept for a few seconds for pods that DaemonSets may make; it starts if they make none",
    VolumesDetaching="there is enough for it once volumes are detached that no pod uses any more",
    NoMoves="no moves of running gangs were found that would help",
    NoVictims="no gang of lower priority",
    TooFewVictims=lambda count, proven: (
        f"evicting {'the gang' if count == 1 else f'all {count} gangs'} of lower priority "
        + ("would not help" if proven else "was not found to help in time")
    ),
)
