"""How long a pod runs in the playground, where no container decides that."""

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import annotations
from scheduler.inputs.objects import pods

OWNERS = {"Job": "jobs", "JobSet": "jobsets"}


async def declared_s(api: client.Client, pod: JsonDict) -> float:
    """Return the expected run time of a pod, or else of its Job or JobSet; 0 if it runs until it is deleted."""
    if pod["spec"]["restartPolicy"] == "Always":
        return 0
    item: JsonDict | None = pod
    while item is not None:
        metadata = item["metadata"]
        run_s, owner = (
            annotations.parse_ignoring_errors(metadata.get("annotations") or {}).expected_s,
            pods.controller(metadata),
        )
        if run_s or owner.kind not in OWNERS:
            return run_s
        path = paths.of(owner.api_version, OWNERS[owner.kind], metadata["namespace"], owner.name)
        item = await errors.ignore_not_found(api.get(path))
    return 0
