"""Undoes what a scheduler changed on jobs for an eviction just before it stopped. It needs only the API server."""

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.inputs.objects import job_replacements, job_suspensions
from scheduler.inputs.workloads import operators
from scheduler.programs.installation import kueue_bypass


async def resume_all(api: client.Client, report: kueue_bypass.Report) -> None:
    for kind in (each for each in operators.registry().stores.values() if each.suspends):
        listing = api.projected(paths.of(kind.api_version, kind.plural), _if_changed)
        for item in (await errors.ignore_not_found(listing) or ([], ""))[0]:
            namespace, name = item["metadata"]["namespace"], item["metadata"]["name"]
            path = paths.of(kind.api_version, kind.plural, namespace, name)
            if await errors.ignore_not_found(kueue_bypass.patch_one(api, path, item, job_suspensions.resumption)):
                report(f"ended Muster's suspension of {kind.kind} {namespace}/{name}")
            if await errors.ignore_not_found(kueue_bypass.patch_one(api, path, item, job_replacements.restoration)):
                report(f"restored the podReplacementPolicy of {kind.kind} {namespace}/{name}")


def _if_changed(item: JsonDict) -> JsonDict | None:
    return item if job_suspensions.is_annotated(item) or job_replacements.delayed_since(item) else None
