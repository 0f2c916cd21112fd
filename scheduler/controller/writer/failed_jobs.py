"""Marks a job as failed in its status, so that its controller, a CronJob, Kueue or a workflow can go on."""

from collections.abc import Iterable
from typing import NamedTuple

from scheduler.common.apiserver import paths, timestamps
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.controller.writer import fenced_client
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators, watched_kinds

FINAL = ("Failed", "FailureTarget", "Complete", "Completed", "Succeeded", "SuccessCriteriaMet")
"""The conditions of a job whose outcome is decided."""


class Job(NamedTuple):
    status_path: str
    uid: str
    failure: watched_kinds.Failure


def of(workload: observed_gangs.ObservedGang) -> list[Job]:
    """Return the jobs that end with a gang: its owner if that can fail, or else its pods' controllers that can."""
    namespace, controllers = workload.identity.namespace, (member.pod.owner for member in workload.members)
    return of_owners(namespace, [workload.owner]) or of_owners(namespace, dict.fromkeys(controllers))


def of_owners(namespace: str, owners: Iterable[pods.Owner]) -> list[Job]:
    """Return those of the `owners` that can be marked as failed."""
    kinds = ((owner, operators.registry().kinds.get(owner.kind)) for owner in owners)
    return [
        Job(paths.of(owner.api_version, kind.plural, namespace, owner.name, "status"), owner.uid, kind.failure)
        for owner, kind in kinds
        if kind and kind.failure and owner.api_version in (f"{kind.group}/{version}" for version in kind.versions)
    ]


async def fail(api: fenced_client.FencedClient, job: Job, reason: str, message: str) -> None:
    """Fail a job, unless it has ended or was recreated. Raise `Contended` if its controller always writes first."""

    def change(item: JsonDict) -> JsonDict | None:
        conditions = (item.get("status") or {}).get("conditions") or []
        has_ended = any(each["type"] in FINAL and each["status"] == "True" for each in conditions)
        return None if has_ended else {"status": _failed(conditions, job.failure, reason, message)}

    await api.read_and_patch(job.status_path, job.uid, change)


def _failed(conditions: list[JsonDict], failure: watched_kinds.Failure, reason: str, message: str) -> JsonDict:
    now = timestamps.timestamp()
    own = {"type": failure.condition, "status": "True", "reason": reason, "message": message, "lastTransitionTime": now}
    others = [each for each in conditions if each["type"] not in (failure.condition, "Running")]
    fields = {"conditions": [*others, own], failure.state_field: failure.condition, failure.time_field: now}
    return {name: value for name, value in fields.items() if name}
