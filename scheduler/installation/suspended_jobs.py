"""Resumes the jobs that a scheduler suspended just before it stopped. It needs only the API server."""

from scheduler.common.apiserver import client, errors, paths
from scheduler.installation import kueue_bypass
from scheduler.objects import job_suspensions
from scheduler.workloads import operators


async def resume_all(api: client.Client, report: kueue_bypass.Report) -> None:
    for kind in (each for each in operators.registry().stores.values() if each.suspends):
        listing = api.projected(
            paths.of(kind.api_version, kind.plural), lambda item: item if job_suspensions.is_annotated(item) else None
        )
        for item in (await errors.ignore_not_found(listing) or ([], ""))[0]:
            namespace, name = item["metadata"]["namespace"], item["metadata"]["name"]
            path = paths.of(kind.api_version, kind.plural, namespace, name)
            if await errors.ignore_not_found(kueue_bypass.patch_one(api, path, item, job_suspensions.resumption)):
                report(f"ended Muster's suspension of {kind.kind} {namespace}/{name}")
