"""Explain gangs from the decision logs when they are not in this process's memory."""

import re
from collections.abc import Iterator
from pathlib import Path

from scheduler.common.apiserver.timestamps import timestamp
from scheduler.core.gang import events
from scheduler.core.placement.links import link_access
from scheduler.endpoints.explain import answer_types, callers, explain_gangs, history
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.record import gang_records

SEARCH_S = 10.0
"""The time limit for searching the logs. Clients time out after 30 s."""

STEPS = 50
"""The maximum number of history entries returned, counted from the newest."""

OPERATORS = {each.prefix: each for each in operators.registry().gangs.values()}
"""Operators by the prefix of their gang names."""

DESCRIPTIONS = {
    events.Bound.__name__: ("Released", "all pods ungated"),
    events.BindFailed.__name__: ("RolledBack", "its placement could not be written to the API server"),
    events.GangFinished.__name__: ("Ended", "all its pods have ended"),
    events.GangCancelled.__name__: ("Ended", "its pods are gone, or failed"),
    events.Adopted.__name__: ("Adopted", "it was already running when the scheduler's leader changed"),
}


def identity(key: str) -> observed_gangs.Identity:
    """Infer a gang's namespace, owner kind and owner name from its key."""
    namespace, _, name = key.partition("/")
    operator = next((each for prefix, each in OPERATORS.items() if name.startswith(f"{prefix}-")), None)
    if operator is None:
        return observed_gangs.Identity(namespace, name, "Gang", name)
    owner = name.removeprefix(f"{operator.prefix}-")
    return observed_gangs.Identity(
        namespace, name, operator.kind, owner.rpartition("-")[0] if operator.suffix else owner
    )


def explained(
    folder: Path, by: answer_types.Replica, namespace: str, kind: str, name: str, caller: callers.Caller
) -> answer_types.Gang | None:
    """Explain a gang's last run from the decision logs in `folder`, or return None if it is not there.

    `name` is the gang's or its owner's, and the kind "gang" matches any. Raises `TooLong` if the search times out.
    """
    record = gang_records.find(folder, namespace, _patterns(kind, name), SEARCH_S)
    return None if record is None else _answer(record, folder, by, caller)


def _patterns(kind: str, name: str) -> list[str]:
    """Return regular expressions for the possible gang names, given the name of the gang or its owner."""
    named = re.escape(name)
    suited = (each for each in OPERATORS.values() if kind.lower() in ("gang", "gangplacement", each.kind.lower()))
    return [named, *("-".join(filter(None, (each.prefix, named, each.suffix))) for each in suited)]


def _answer(
    record: gang_records.GangRecord, folder: Path, by: answer_types.Replica, caller: callers.Caller
) -> answer_types.Gang:
    """Build the explain API's response for a finished gang, including its last placement, from the decision log."""
    owner, gang, placement = identity(record.key), record.gang, record.placement
    last = record.steps[-1]
    return answer_types.Gang(
        by=by,
        gang=answer_types.GangLine(
            namespace=owner.namespace,
            kind=owner.kind,
            name=owner.name,
            owner=owner.owner,
            tenant=gang.tenant,
            priority=gang.priority,
            state="Ended",
            pods=0,
            wanted=gang.size,
            gpus=gang.gpus,
            nodes=len(placement.nodes) if placement else 0,
            level=placement.level if placement else "",
            domain=placement.domain if placement else "",
            bandwidth_mb_s=link_access.bandwidth_without_access(placement) if placement else 0,
            links_assumed=bool(placement and placement.links_assumed),
            policy=placement.policy if placement else "",
            why="this information comes from the decision log",
            since=timestamp(last.at),
        ),
        roles=explain_gangs.roles(gang),
        decision=0,
        decision_id=gang.decision_id,
        members=list(_members(record, folder)),
        compared=list(map(explain_gangs.candidate, placement.winner_and_runners_up if placement else ())),
        passed_over=[],
        refusal=None,
        history=[entry for step in record.steps for entry in _entries(step, caller)][-STEPS:],
    )


def _members(record: gang_records.GangRecord, folder: Path) -> Iterator[answer_types.Member]:
    """Yield the rank, node and GPUs of each pod in the last placement. The log has no pod names."""
    if record.placement is None:
        return
    nodes = gang_records.node_devices(folder, record.fleet)
    for rank, role, grant in record.placement.members():
        node, gpus = nodes[grant.node]
        member_devices = [
            answer_types.Device(claim="", request="", driver="", pool=node, device=gpus[gpu], share_id="")
            for gpu in (grant.gpus if gpus else ())
        ]
        yield answer_types.Member(rank=rank, role=role.name, pod="", node=node, devices=member_devices)


def _entries(step: gang_records.Step, caller: callers.Caller) -> Iterator[answer_types.Told]:
    at = timestamp(step.at)
    if step.is_own and step.event in DESCRIPTIONS:
        what, text = DESCRIPTIONS[step.event]
        yield answer_types.Told(at=at, what=what, text=text, because="")
    for effect in step.follows:
        text, because = history.text(effect, caller), caller.trigger(effect.because)
        yield answer_types.Told(at=at, what=type(effect).__name__, text=text, because=because)
