"""Decides whether a workload survives an eviction. Borrowing, backfill, moves and all warnings use this one test.

A workload survives if an eviction only delays it, and leaves it the retries for one crash of its own. The test reads the
owners, so it gives the same answer before the pods exist. `replacements.retry_limit` answers another question: whether
certain pods can be deleted right now.
"""

from collections.abc import Iterator, Sequence

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import gangs
from scheduler.core.model.eviction_risks import Risk
from scheduler.inputs.objects import kueue, pods
from scheduler.inputs.workloads import gang_specs, interfaces, operators, well_known

type Owner = tuple[interfaces.Operator, JsonObject]


def find_risk(
    gang: gangs.Gang, members: Sequence[pods.Pod], objects: gang_specs.Objects, owner: pods.Owner | None = None
) -> Risk:
    """Return why a gang may not survive an eviction, or `Risk.NONE`. `owner` is needed while `members` are templates."""
    samples = {pod.owner: pod for pod in members}.values()
    owners = _find_owners(list(samples), owner, objects)
    is_requeued = gang.min_member in (0, gang.size) and any(
        objects.is_requeued_by_kueue(item["metadata"].get("uid", "")) for _, item in owners
    )
    risks = (*find_risks_of_owners(owners, members, objects, is_requeued), *map(_find_risk_of_pod, samples))
    return next(filter(None, risks), Risk.NONE if gang.movable else Risk.NOT_RECREATED)


def find_risks_of_owners(
    owners: Sequence[Owner], members: Sequence[pods.Pod], objects: gang_specs.Objects, is_requeued: bool
) -> Iterator[Risk]:
    """Yield the risks in the objects of one workload. `is_requeued` means that Kueue suspends it after an eviction.

    Muster's own suspension also restarts a deadline, but ends at once, so the deadline runs during the next wait.
    """
    deadlines_stop = is_requeued and all(operator.is_evicted_whole(item) for operator, item in owners)
    for operator, item in owners:
        yield from operator.find_eviction_risks(item, members, objects)
        if operator.has_deadline(item) and not deadlines_stop:
            yield Risk.DEADLINE
        if kueue.MAX_RUN_TIME in gang_specs.labels(item):  # Kueue adds up the time of all runs.
            yield Risk.RUN_TIME


def _find_risk_of_pod(pod: pods.Pod) -> Risk:
    is_claimed_sandbox = pod.owner.kind == well_known.SANDBOX and well_known.SANDBOX_POOL not in pod.labels
    if is_claimed_sandbox or any(each.is_interactive_session(pod) for each in operators.registry().all):
        return Risk.SESSION
    return Risk.RUN_TIME if kueue.MAX_RUN_TIME in pod.labels else Risk.NONE


def _find_owners(samples: Sequence[pods.Pod], owner: pods.Owner | None, objects: gang_specs.Objects) -> list[Owner]:
    """Return the watched owners of a gang, and theirs. A JobSet or an MPIJob stands for the Jobs that it creates."""
    known = operators.registry()
    names = [(each.kind, each.owner_name_of_pod(pod)) for pod in samples for each in operators.owning(pod)[:1]]
    names += _name_if_watched(owner) if owner else ()
    found: dict[tuple[str, str], Owner | None] = {}
    while names and samples:
        kind, name = key = names.pop()
        if key not in found and (item := objects.get(kind, samples[0].namespace, name)):
            above = _name_if_watched(pods.controller(item["metadata"]))
            found[key] = None if above and above[0][0] in known.workloads else (known.owners[kind], item)
            names += above
    return [each for _, each in sorted(found.items()) if each]


def _name_if_watched(owner: pods.Owner) -> list[tuple[str, str]]:
    operator = operators.registry().owners.get(owner.kind)
    is_watched = operator is not None and owner.api_version.partition("/")[0] == operator.watches[0].group
    return [(owner.kind, owner.name)] if is_watched else []
