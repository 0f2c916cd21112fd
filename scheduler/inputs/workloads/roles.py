"""Splits the pods of a gang's spec into roles (pods with identical requests), and orders the roles by rank."""

import itertools
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace

from scheduler.common import bad_input
from scheduler.core.model import annotations, causes, gangs, names, node_constraints, reasons, requests
from scheduler.inputs.objects import pod_spreading, pods
from scheduler.inputs.workloads import gang_specs, observed_gangs, operators, ranks, topology_requests
from scheduler.inputs.workloads.groups import group_labels

PARTED = "-from-"
"""The separator between role name and start index in the name of a split-off role, as in ``worker-from-4``."""

type RequestOf = Callable[[pods.Pod], requests.PodRequest]

type Hopeless = Callable[[gangs.Gang], bool]
"""Returns whether a gang would not fit even in an empty cluster."""

MOST_RUNS = 64
"""The maximum number of roles into which affinity rules may split a template. The roles are compared pairwise."""

RUNS = "the parts of "
"""The prefix of the group name under which the pieces of a split role still share one domain."""

ANYWHERE = "cluster"
"""The level of a segment that only makes its pods start together and does not constrain their placement."""


@dataclass(frozen=True, slots=True)
class Role:
    """A role under construction, with its pods.

    Attributes
    ----------
    by_position : dict
        The pods by position in the role.
    request : PodRequest or None
        None until a pod's request can be read.
    unread : str
        Describes what a pod's request is waiting for, or "".
    numbers : tuple of int
        The user-visible gang rank of each position. It stays the same when other pods finish.
    spare : int
        How many trailing pods exceed the role's minimum and may be omitted if capacity is short.
    group : str
        The name under which the pieces of a split role share a domain (see `RUNS`), or "".
    of_jobs : bool
        Whether the pods form several `runs` with different affinity, but the role could not be split.
    own_minimum : bool
        Whether a minimum annotated on the pods applies to this role instead of the gang.
    """

    name: str
    count: int
    part: gang_specs.RoleSpec
    by_position: dict[int, pods.Pod]
    request: requests.PodRequest | None
    unread: str = ""
    numbers: tuple[int, ...] = ()
    spare: int = 0
    group: str = ""
    of_jobs: bool = False
    own_minimum: bool = False


def of(gang_spec: gang_specs.GangSpec, request_of: RequestOf, hopeless: Hopeless | None = None) -> tuple[Role, ...]:
    """Build a gang's roles in rank order, omitting roles whose pods have all finished.

    Roles without devices, such as drivers and launchers, are omitted too, because they have no rank: see
    `gangs.Companions`. They are retained if the gang has no other roles.

    Raises
    ------
    ValueError
        The pods contradict each other, or a request is invalid.
    """
    placed: list[Role] = []
    others: list[Role] = []
    first, owner = 0, gang_specs.annotations(gang_spec.item)
    of_group = hopeless if gang_spec.min_member else None
    for part in gang_spec.parts:
        if not part.slots:
            first += part.span if part.claims else 0
            continue
        before = len(placed)
        several = _uniform(part, request_of, first) if part.role else _mixed(part, request_of, first, of_group)
        for role in _grouped([each for whole in several for each in _by_rules(whole, owner)], gang_spec):
            (placed if role.request is None or has_devices(role.request) else others).append(role)
        if len(placed) > before:
            first += part.span or len(part.slots)
    placed = _with_tasks(_with_minimums(placed, gang_spec))
    extra = _left_out(placed, gang_spec, hopeless) or _of_optional_tasks(placed, owner)
    needed = [role for role in placed if role.name not in extra] or others
    return (*_spare_last(needed, owner), *_whole_or_not(extra.values(), owner))


def without_refused(gang_spec: gang_specs.GangSpec, request_of: RequestOf) -> gang_specs.GangSpec:
    """Empty the optional roles that contain a pod with an invalid request, if the gang can do without all of them."""

    def is_refused(part: gang_specs.RoleSpec) -> bool:
        return any(
            problem(indexed.pod, request_of)
            for indexed in part.indexed_pods
            if not indexed.pod.is_finished_or_abandoned
        )

    optional = (part for part in gang_spec.parts if gang_spec.spare_parts and part.optional and part.slots)
    refused = {part.role for part in optional if is_refused(part)}
    if not 0 < len(refused) <= gang_spec.spare_parts:
        return gang_spec
    parts = (replace(part, slots=(), least=0) if part.role in refused else part for part in gang_spec.parts)
    return replace(gang_spec, parts=tuple(parts), spare_parts=gang_spec.spare_parts - len(refused))


def problem(pod: pods.Pod, request_of: RequestOf) -> str:
    """Return the error that makes a pod's request invalid, or "" if it is valid or cannot be read yet."""
    try:
        request_of(pod)
    except gang_specs.NotYet:
        return ""
    except ValueError as error:
        return str(error)
    return ""


def _with_minimums(several: list[Role], gang_spec: gang_specs.GangSpec) -> list[Role]:
    """Apply the min-member annotations of plain pods per named role, if they cannot be meant for the whole gang.

    That is the case if they differ between roles, or are below the pod group's minimum.
    """
    if any(role.part.role or role.request is None for role in several):
        return several
    firsts = [role.by_position[min(role.by_position)] for role in several]
    if len({pod.annotations.get(names.ROLE) for pod in firsts}) < 2:
        return several
    own = [_minimum_on(pod) for pod in firsts]
    if len(set(own) - {0}) < 2 and not 0 < max(own) < gang_spec.min_member:
        return several
    return [
        replace(role, spare=max(0, role.count - least) if least else 0, own_minimum=True)
        for role, least in zip(several, own, strict=True)
    ]


def _with_tasks(several: list[Role]) -> list[Role]:
    """Mark the pods beyond their tasks' minimums as optional (`spare`). A role that mixes tasks is all-or-nothing."""
    if not several or not several[0].part.task_minimums or any(role.request is None for role in several):
        return several
    needs = Counter(several[0].part.task_minimums)
    tasks = {indexed.pod.uid: indexed.task for indexed in several[0].part.indexed_pods}
    positioned = {pod.uid for role in several for pod in role.by_position.values()}
    # Pods without devices count for their tasks too.
    needs -= Counter(indexed.task for indexed in _staying(several[0].part) if indexed.pod.uid not in positioned)
    kept = []
    for role in several:
        has = Counter(tasks[pod.uid] for pod in role.by_position.values())
        needed = role.count if len(has) > 1 and has & needs else (has & needs).total()
        needs -= has
        spare = role.count - needed
        kept.append(replace(role, spare=min(role.spare, spare) if role.own_minimum else spare))
    return kept


def _minimum_on(pod: pods.Pod) -> int:
    return annotations.parse_and_validate(pod.annotations, f"pod {pod.key}", includes_owner=False).min_member


def below_minimums(several: Sequence[Role]) -> Iterator[str]:
    """Yield a message for each role with fewer pods than its own minimum.

    Other roles' extra pods would take its capacity.

    Yield nothing if no pod is waiting, or if the gang is running and a required pod is waiting.
    """
    own = [role for role in several if role.own_minimum]
    members = [pod for role in own for pod in role.by_position.values()]
    running = Counter(pod.annotations.get(names.ROLE, "") for pod in members if pod.ungated)
    waiting = [pod for pod in members if not pod.ungated]
    needed = (running[pod.annotations.get(names.ROLE, "")] < (_minimum_on(pod) or len(members)) for pod in waiting)
    if not waiting or (running and any(needed)):
        return
    there = (
        indexed.pod
        for indexed in own[0].part.indexed_pods
        if not indexed.pod.is_finished_or_abandoned or gang_specs.has_succeeded(indexed.pod)
    )
    has = Counter(pod.annotations.get(names.ROLE, "") for pod in there)
    for role in own:
        pod = role.by_position[min(role.by_position)]
        name, least = pod.annotations.get(names.ROLE, ""), _minimum_on(pod)
        if has[name] < least:
            yield f"{least - has[name]} of {reasons.format_count(least, 'pod')} of role {name or role.name} ({names.MIN_MEMBER})"


def _left_out(several: Sequence[Role], gang_spec: gang_specs.GangSpec, hopeless: Hopeless | None) -> dict[str, Role]:
    """Choose the optional roles that a gang may start without: the largest, returned by name in ascending size.

    Roles that can never fit count as the largest. A template stays required if its pods have different requests or
    their own segments.
    """
    most, owner = gang_spec.spare_parts, gang_specs.annotations(gang_spec.item)
    if not most:
        return {}

    def size(role: Role) -> tuple[bool, int]:
        if hopeless is None or role.request is None:
            return False, _least_gpus(role)
        own = gangs.TopologyConstraint(_asked(role, owner).constraint.required)
        least = gangs.Role(role.name, role.count - role.spare, replace(role.request, caps=()), own)
        alone = gangs.Gang(role.name, (least,), constraint=gangs.TopologyConstraint(gang_spec.required))
        return hopeless(alone), _least_gpus(role)

    parts = Counter(role.part.role for role in several)
    able = [role for role in several if role.part.optional and parts[role.part.role] == 1]
    able = sorted((role for role in able if _asked(role, owner).segment is None), key=size)
    return {role.name: role for role in able[max(0, len(able) - min(most, len(several) - 1)) :]}


def _of_optional_tasks(several: Sequence[Role], owner: topology_requests.Notes) -> dict[str, Role]:
    """Return, by name, the roles of optional tasks that a group may start without. At least one role stays required.

    A task also stays required if it does not map to exactly one role, or has its own segments.
    """
    if not several or not (optional := several[0].part.optional_tasks):
        return {}
    task_of = {indexed.pod.uid: indexed.task for indexed in several[0].part.indexed_pods}
    tasks = {role.name: {task_of[pod.uid] for pod in role.by_position.values()} for role in several}
    shared = {task for task, count in Counter(itertools.chain(*tasks.values())).items() if count > 1}
    able = [
        role
        for role in several
        if len(tasks[role.name]) == 1 and tasks[role.name] <= optional - shared
        if role.request is not None and role.spare < role.count and _asked(role, owner).segment is None
    ]
    return {role.name: role for role in able[len(able) == len(several) :]}


def _least_gpus(role: Role) -> int:
    """Estimate the milli-GPUs that a role's required pods need."""
    request = role.request or requests.PodRequest()
    return (role.count - role.spare) * request.total_gpu_milli


def _whole_or_not(extra: Iterable[Role], owner: topology_requests.Notes) -> Iterator[Role]:
    """Yield the minimum of each optional role as an all-or-nothing unit, followed by the pods above those minimums.

    A gang that starts partially always has whole segments (fixed-size sets of pods), so each minimum becomes one
    segment with no placement constraint.
    """
    above = []
    for role in extra:
        if role.spare and not _has_topology(role, owner):
            role, spare = _parted(role, role.count - role.spare)
            above.append(spare)
        segment = gangs.Segment(role.count, ANYWHERE)
        yield replace(role, spare=role.count, part=replace(role.part, segment=segment))
    yield from above


def _by_rules(role: Role, owner: topology_requests.Notes) -> Iterator[Role]:
    """Split a role into runs of consecutive pods whose affinity and spread rules select the same pods.

    The rules differ through ``matchLabelKeys``, for example per Job of a JobSet. The role is not split if its owner
    generated the rules, or if splitting would break its topology constraint.
    """
    written = role.part.role and pod_spreading.has_label_keys(role.part.template.get("spec") or {})
    if not written or role.part.segment or len(role.by_position) < role.count:
        yield role
        return
    sizes = [len(run) for run in runs(role.by_position[position] for position in range(role.count))]
    if not 1 < len(sizes) <= MOST_RUNS or not _can_be_parted(role, sizes, owner):
        yield replace(role, of_jobs=len(sizes) > 1)
        return
    for start, count in zip(itertools.accumulate(sizes, initial=0), sizes, strict=False):
        yield replace(
            role,
            name=_part_name(role.name, start),
            count=count,
            by_position={position: role.by_position[start + position] for position in range(count)},
            numbers=role.numbers[start : start + count],
            spare=max(0, min(count, start + count - role.count + role.spare)),
        )


def runs(members: Iterable[pods.Pod]) -> list[list[pods.Pod]]:
    """Return the runs of consecutive pods whose affinity and spread select the same pods."""
    return [list(run) for _, run in itertools.groupby(members, key=lambda pod: (pod.affinity, pod.spread))]


def _grouped(several: Sequence[Role], gang_spec: gang_specs.GangSpec) -> Sequence[Role]:
    """Give the roles that affinity rules split from one template a common `group`, so that they still share a domain.

    Affinity also splits a role while a pod is replaced, because the new pod requires nodes near its peers. A gang's
    only template needs no group without ``matchLabelKeys``, because its domain is the gang's.
    """
    if len(several) < 2 or not several[0].part.role:
        return several
    part, owner = several[0].part, gang_specs.annotations(gang_spec.item)
    drawn = len(gang_spec.parts) > 1 and any(pod.affinity for role in several for pod in role.by_position.values())
    if not (drawn or pod_spreading.has_label_keys(part.template.get("spec") or {})):
        return several
    free = _asked(several[0], owner).constraint == gangs.TopologyConstraint()
    if free or not all(_can_be_parted(role, (), owner) for role in several):
        return several
    return [replace(role, group=f"{RUNS}{part.role}") for role in several]


def _can_be_parted(role: Role, sizes: Sequence[int], owner: topology_requests.Notes) -> bool:
    """Return whether a role can be split into pieces of the given sizes without breaking its topology constraints.

    A role with Kueue topology annotations cannot, because Kueue assigns domains to whole roles.
    """
    asked = _asked(role, owner)
    by_kueue = any(
        key in pod.annotations for pod in role.by_position.values() for key in topology_requests.KUEUE_LEVELS
    )
    if by_kueue or asked.spread or asked.together or role.part.followers:
        return False
    return asked.segment is None or not any(size % asked.segment.size for size in sizes)


def _spare_last(several: Sequence[Role], owner: topology_requests.Notes) -> tuple[Role, ...]:
    """Reorder and split roles so that all optional pods get the last ranks, which a partially started gang omits.

    One role may straddle the boundary between required and optional pods. Other mixed roles are split in two, unless
    they have a topology constraint, in which case all their pods become required. The pieces of a subgroup's role still
    share the domain of their `Role.group`.
    """
    mixed = [role for role in several if 0 < role.spare < role.count]
    ungrouped = (role for role in mixed if role.part.role or not role.group)
    bound = {role.name for role in ungrouped if len(mixed) > 1 and _has_topology(role, owner)}
    border = max(mixed, key=lambda role: (role.name in bound, _is_protected(role), role.spare), default=None)
    first: list[Role] = []
    last: list[Role] = []
    for role in several:
        if role is border:
            continue
        if role.name in bound:
            first.append(replace(role, spare=0))
        elif 0 < role.spare < role.count:
            needed, spare = _parted(role, role.count - role.spare)
            first.append(needed)
            last.append(spare)
        else:
            (last if role.spare else first).append(role)
    rest = (*((border,) if border else ()), *sorted(last, key=_is_protected, reverse=True))
    return (*first, *rest)


def _is_protected(role: Role) -> bool:
    """Return whether a role has a non-preemptible pod. A gang cannot shrink past that pod's rank."""
    return any(map(group_labels.is_protected, role.by_position.values()))


def _has_topology(role: Role, owner: topology_requests.Notes) -> bool:
    """Return whether a role constrains its pods' topology, or reserves capacity for pods that are created after it starts."""
    return _asked(role, owner).binds or role.part.followers is not None


def _asked(role: Role, owner: topology_requests.Notes) -> topology_requests.TopologyRequest:
    members = [role.by_position[position] for position in sorted(role.by_position)]
    return topology_requests.of_role(topology_requests.notes(role.part, members), owner, role.part, role.count)


def _parted(role: Role, count: int) -> tuple[Role, Role]:
    """Split a role into its first `count` pods, which are required, and the remaining optional pods."""
    first = {position: pod for position, pod in role.by_position.items() if position < count}
    rest = {position - count: pod for position, pod in role.by_position.items() if position >= count}
    return (
        replace(role, count=count, by_position=first, numbers=role.numbers[:count], spare=0),
        replace(
            role, name=_part_name(role.name, count), count=role.spare, by_position=rest, numbers=role.numbers[count:]
        ),
    )


def has_devices(request: requests.PodRequest) -> bool:
    """Return whether a pod needs devices, so that Muster places it."""
    return bool(request.gpus or request.nics or request.accelerators) or requests.SHARED_NIC_USERS in dict(
        request.resources
    )


def _uniform(part: gang_specs.RoleSpec, request_of: RequestOf, first: int) -> Iterator[Role]:
    """Yield the role of one template, or one role per run of consecutive ranks if the pods' requests differ.

    They can differ if a LimitRange or autoscaler changes pods at creation, or if volumes tie pods to different zones.
    """
    chosen = ranks.assign_positions(part.slots, part.numbered, part.indexed_pods, first, part.numbers)
    numbers = tuple(first + number for number in part.numbers or range(len(part.slots)))
    spare = len(part.slots) - part.least if part.least else 0
    asked: dict[int, requests.PodRequest] = {}
    unread = ""
    for position in sorted(chosen):
        try:
            asked[position] = request_of(chosen[position])
        except gang_specs.NotYet as missing:
            unread = unread or str(missing)
    if len(set(asked.values())) > 1:
        asked = _alike(_in_same_words(_with_same_preferences(asked, chosen)), chosen)
    if len(set(asked.values())) < 2:
        yield Role(part.role, len(part.slots), part, chosen, next(iter(asked.values()), None), unread, numbers, spare)
        return
    start, last = 0, next(iter(asked.values()))
    every = [last := asked.get(position, last) for position in range(len(part.slots))]
    for request, run in itertools.groupby(every):
        count = len(tuple(run))
        by_position = {
            position - start: chosen[position] for position in range(start, start + count) if position in chosen
        }
        name = _part_name(part.role, start)
        above = max(0, min(count, start + count - len(part.slots) + spare))
        yield Role(name, count, part, by_position, request, unread, numbers[start : start + count], above)
        start += count


def _with_same_preferences(
    asked: dict[int, requests.PodRequest], chosen: dict[int, pods.Pod]
) -> dict[int, requests.PodRequest]:
    """Give placed pods the preferred node affinity of otherwise identical waiting pods.

    A soft preference must not split a role, because the role's topology constraint is hard.
    """
    wishing = (request for position, request in asked.items() if request.nodes.preferred and not chosen[position].place)
    waiting = {_without_preferences(request): request for request in wishing}
    return {
        position: waiting.get(_without_preferences(request), request) if waiting and chosen[position].place else request
        for position, request in asked.items()
    }


def _without_preferences(asked: requests.PodRequest) -> requests.PodRequest:
    return asked.map_node_constraints(lambda nodes: replace(nodes, preferred=()))


def _in_same_words(asked: dict[int, requests.PodRequest]) -> dict[int, requests.PodRequest]:
    """Unify requests that differ only in their explanations of why nodes are excluded, which may name a pod's own Job."""
    first: dict[requests.PodRequest, requests.PodRequest] = {}
    return {position: first.setdefault(_without_words(request), request) for position, request in asked.items()}


def _without_words(asked: requests.PodRequest) -> requests.PodRequest:
    def wordless(nodes: node_constraints.NodeConstraints) -> node_constraints.NodeConstraints:
        selector = tuple(
            replace(each, passing="closed", source=causes.Source.NONE) if each.passing else each
            for each in nodes.selector
        )
        return replace(nodes, selector=selector)

    return asked.map_node_constraints(wordless)


def _alike(asked: dict[int, requests.PodRequest], chosen: dict[int, pods.Pod]) -> dict[int, requests.PodRequest]:
    """Merge the requests into one if all pods are bound and differ only in node constraints, such as Kueue's host selectors."""
    first = next(iter(asked.values()))
    fixed = any(requirement.field for request in asked.values() for requirement in request.nodes.selector)
    if fixed or not all(pod.node for pod in chosen.values()) or len(set(map(_anywhere, asked.values()))) > 1:
        return asked
    nodes = node_constraints.shared_constraints(list(dict.fromkeys(request.nodes for request in asked.values())))
    return dict.fromkeys(
        asked, replace(first.map_node_constraints(lambda own: replace(nodes, closed=own.closed)), nodes=nodes)
    )


def _anywhere(asked: requests.PodRequest) -> requests.PodRequest:
    return asked.map_node_constraints(lambda _: node_constraints.NodeConstraints())


def expected(part: gang_specs.RoleSpec, identity: observed_gangs.Identity, request_of: RequestOf) -> Role:
    """Predict a role from its pod template, with one sample pod. Raise `BadInput` if there is no template."""
    if not part.template:
        raise bad_input.BadInput("has no pod template", file=part.where, remedy="wait until the pods exist")
    named = {
        **(part.template.get("metadata") or {}),
        "name": f"{identity.owner}-{part.role}",
        "namespace": identity.namespace,
    }
    workload, job = operators.registry().workloads[identity.kind].placeholder_workload_and_job_labels(identity, part)
    pod = pods.read_template({"metadata": named, "spec": part.template.get("spec") or {}}, workload, job)
    count, request = together(pod, len(part.slots), request_of)
    return Role(part.role, count, part, {0: pod}, request, spare=max(0, count - part.least) if part.least else 0)


def in_order(
    foreseen: Sequence[Role], owner: topology_requests.Notes, gang_spec: gang_specs.GangSpec | None = None
) -> tuple[Role, ...]:
    """Order and split roles predicted from templates as the real pods will be.

    Each piece keeps its template's sample pod.

    `gang_spec` determines which roles are optional.
    """
    extra = _left_out(foreseen, gang_spec, None) if gang_spec else {}
    needed = [role for role in foreseen if role.name not in extra]
    ordered = (*_spare_last(needed, owner), *_whole_or_not(extra.values(), owner))
    templates = {role.part.role: role.by_position for role in foreseen}
    return tuple(replace(role, by_position=role.by_position or templates[role.part.role]) for role in ordered)


def _part_name(name: str, start: int) -> str:
    """Return the name of the piece of a split role that begins at index `start`. The first piece keeps the original name."""
    return f"{name}{PARTED}{start}" if start else name


def origin(name: str) -> str:
    """Return the name of the role that this role was split from, or "" if it is not a later piece of a split role."""
    return name.rpartition(PARTED)[0]


def together(pod: pods.Pod, count: int, request_of: RequestOf) -> tuple[int, requests.PodRequest]:
    """Return the (pod count, request per pod) to plan for `count` copies of a pod.

    Pods that share their claims are planned as a single pod with their summed resources, because they need the same
    node.
    """
    request = request_of(pod)
    if count < 2 or not shares_devices(pod) or not has_devices(request):
        return count, request
    several = replace(
        pod,
        cpu_milli=count * pod.cpu_milli,
        memory_mib=count * pod.memory_mib,
        resources=tuple((name, count * amount) for name, amount in pod.resources),
        extended=tuple((name, count * amount) for name, amount in pod.extended),
    )
    return 1, request_of(several)


def shares_devices(pod: pods.Pod) -> bool:
    """Return whether a pod has claims and references all of them by name, so that its replicas share the same devices."""
    return bool(pod.claims) and all(ref.claim and not ref.template for ref in pod.claims)


type Kind = tuple[str, requests.PodRequest, str]
"""The key that groups mixed pods into roles: (role annotation, request, task)."""


def _mixed(part: gang_specs.RoleSpec, request_of: RequestOf, first: int, hopeless: Hopeless | None) -> Iterator[Role]:
    """Split pods without a common template into roles, by role annotation, request and task.

    Until all pods exist and their requests can be read, yield a single placeholder role.
    """
    staying = _staying(part)
    if len(staying) < len(part.slots):
        yield _unknown(part, staying, first)
        return
    kinds: dict[Kind, list[gang_specs.IndexedPod]] = {}
    try:
        asked = {position: request_of(indexed.pod) for position, indexed in enumerate(staying)}
    except gang_specs.NotYet as missing:
        yield _unknown(part, staying, first, str(missing))
        return
    asked = _with_same_preferences(asked, {position: indexed.pod for position, indexed in enumerate(staying)})
    for indexed, request in zip(staying, asked.values(), strict=True):
        kinds.setdefault((indexed.pod.annotations.get(names.ROLE, ""), request, _task(indexed)), []).append(indexed)
    called = _called(kinds, part.where)
    left = part.numbers or range(len(part.slots))
    several = Counter(indexed_pods[0].neighbours for indexed_pods in kinds.values())
    ranked = any(
        names.RANK in indexed.pod.annotations for indexed in staying
    )  # reordering would clash with these ranks
    if len(kinds) < 2 or part.task_minimums:
        hopeless = None
    turns = {
        kind: ()
        if ranked
        else (_comes_last(kind[1], indexed_pods, hopeless), min(indexed.turn for indexed in indexed_pods))
        for kind, indexed_pods in kinds.items()
    }
    for kind in sorted(kinds, key=lambda kind: (_lowest(kinds[kind]), turns[kind], kind[:2], _order(kinds[kind][0]))):
        pods_of = kinds[kind]
        numbers = tuple(first + each for each in left[: len(pods_of)])
        places: Sequence[int] = numbers
        if not ranked and names.SEGMENT_SIZE in pods_of[0].pod.annotations:
            every = (first + each for each in part.numbers or range(len(part.slots)))
            places = ranks.as_ungated(
                [indexed.pod for indexed in pods_of], [indexed.pod for indexed in staying], numbers, every
            )
        chosen = ranks.assign_positions(range(len(pods_of)), False, pods_of, 0, places)
        role = Role(called[kind], len(pods_of), part, chosen, kind[1], numbers=numbers)
        if near := pods_of[0].neighbours:
            role = replace(role, part=replace(part, required=near.level), group=near.name if several[near] > 1 else "")
        yield role if ranked else _leaders_first(role, pods_of)
        left = left[len(pods_of) :] if has_devices(kind[1]) else left


def _comes_last(
    request: requests.PodRequest, indexed_pods: Sequence[gang_specs.IndexedPod], hopeless: Hopeless | None
) -> bool:
    """Return whether identical pods should be ranked last: they can never fit, and none is a leader or was ungated."""
    if hopeless is None or not has_devices(request):
        return False
    needed = any(indexed.pod.ungated or group_labels.leads(indexed.pod) for indexed in indexed_pods)
    return not needed and hopeless(gangs.build_single_pod_gang("pod", replace(request, caps=())))


def _leaders_first(role: Role, indexed_pods: Sequence[gang_specs.IndexedPod]) -> Role:
    """Reorder a role's ungated pods so that higher-priority pods and leaders come first, preserving user-visible ranks.

    A gang's last pods are evicted first, and a leader may have been created after the other pods.
    """
    turns = {indexed.pod.uid: indexed.turn for indexed in indexed_pods}
    if len(set(turns.values())) < 2 or role.part.segment:
        return role
    if any(
        key in indexed.pod.annotations
        for indexed in indexed_pods
        for key in (names.SEGMENT_SIZE, *topology_requests.KUEUE)
    ):
        return role  # their placement depends on their ranks
    ungated = sorted(position for position, pod in role.by_position.items() if pod.ungated)
    source = dict(
        zip(ungated, sorted(ungated, key=lambda position: turns[role.by_position[position].uid]), strict=True)
    )
    return replace(
        role,
        by_position={position: role.by_position[source.get(position, position)] for position in role.by_position},
        numbers=tuple(role.numbers[source.get(position, position)] for position in range(len(role.numbers))),
    )


def _task(indexed: gang_specs.IndexedPod) -> str:
    """Return the name that separates a pod's role from others with the same request, built from its task and subgroup."""
    task, near = indexed.task if indexed.parted else "", indexed.neighbours.name if indexed.neighbours else ""
    if task and indexed.neighbours and indexed.neighbours.nested:
        return task  # the task alone determines the subgroup
    return near if not task or f"{near}-".startswith(f"{task}-") else "-".join(filter(None, (task, near)))


def _order(indexed: gang_specs.IndexedPod) -> list[str | int]:
    """Return the sort key for a pod's role: the task name, in natural order for subgroups so that ranks follow them."""
    return ranks.by_numbers(_task(indexed)) if indexed.neighbours else [_task(indexed)]


def _unknown(part: gang_specs.RoleSpec, staying: Sequence[gang_specs.IndexedPod], first: int, unread: str = "") -> Role:
    """Return one placeholder role, without a request, for mixed pods that cannot be split yet. Ranks may still change."""
    chosen = ranks.assign_positions(part.slots, False, staying, first, part.numbers)
    numbers = tuple(first + number for number in part.numbers or range(len(part.slots)))
    return Role("pods", len(part.slots), part, chosen, None, unread, numbers)


def _staying(part: gang_specs.RoleSpec) -> list[gang_specs.IndexedPod]:
    """Pick at most one unfinished pod per slot, preferring non-terminating and then placed pods. Terminating pods come last."""
    living = [indexed for indexed in part.indexed_pods if not indexed.pod.is_finished_or_abandoned]
    living.sort(
        key=lambda indexed: (indexed.pod.deleting, not (indexed.pod.ungated or indexed.pod.node), indexed.pod.name)
    )
    return sorted(living[: len(part.slots)], key=lambda indexed: (indexed.pod.deleting, indexed.pod.name))


def _lowest(members: Sequence[gang_specs.IndexedPod]) -> int:
    """Return the lowest user-set rank among a role's pods, or 0 if there is none. Roles are ordered by it."""
    return min((rank for rank in (ranks.written_rank(member.pod) for member in members) if rank is not None), default=0)


def _called(kinds: dict[Kind, list[gang_specs.IndexedPod]], where: str) -> dict[Kind, str]:
    """Give each group of identical pods a role name: its annotation, its task or "pods", numbered if necessary."""
    unnamed = sorted(kind for kind in kinds if not (kind[0] or kind[2]))
    called = {kind: f"pods-{number}" if len(unnamed) > 1 else "pods" for number, kind in enumerate(unnamed)}
    for kind in (kind for kind in kinds if kind[0]):
        role = kind[0]
        if any(each[0] == role for each in called) and not _updated(kinds, role):
            _check_free([indexed_pods for each, indexed_pods in kinds.items() if each[0] == role], role)
        numbered = (f"{role}-{number}" for number in itertools.count(sum(each[0] == role for each in called)))
        called[kind] = next(name for name in itertools.chain((role,), numbered) if name not in called.values())
    for kind in sorted(kind for kind in kinds if kind[2]):
        numbered = (f"{kind[2]}-{number}" for number in itertools.count(1))
        called[kind] = next(name for name in itertools.chain((kind[2],), numbered) if name not in called.values())
    return called


def _check_free(kinds: Sequence[Sequence[gang_specs.IndexedPod]], role: str) -> None:
    """Raise `BadInput` if a named role with differing pod requests has a topology, which would only hold within each kind."""
    if any(
        key in indexed.pod.annotations
        for indexed_pods in kinds
        for indexed in indexed_pods
        for key in topology_requests.KEYS
    ):
        raise bad_input.BadInput(
            f"is also that of pod {kinds[0][0].pod.key}, which has different resource requests, but the role has a "
            "topology constraint",
            file=f"pod {kinds[1][0].pod.key}",
            field=f"metadata.annotations[{names.ROLE}]",
            value=role,
            remedy="use different roles for pods with different requests",
        )


def _updated(kinds: dict[Kind, list[gang_specs.IndexedPod]], role: str) -> bool:
    """Return whether a named role has started, so that differing requests among its pods count as a rolling update."""
    return gang_specs.latest(indexed.pod for kind in kinds if kind[0] == role for indexed in kinds[kind]) is not None
