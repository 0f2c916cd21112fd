"""The check of ``kubectl muster doctor`` for priorities that lose their effect while preemption is off."""

import re
from collections.abc import Sequence

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import default_settings
from scheduler.kubectl.assess import lost_priorities, report_types
from scheduler.programs.installation.findings import Finding


async def is_on(api: client.Client, namespace: str) -> bool | None:
    """Return whether the scheduler's pods have preemption on, or None if there are none or their specs do not show it."""
    try:
        pods, _ = await api.list(
            paths.of("v1", "pods", namespace), labelSelector="app.kubernetes.io/name=muster-scheduler"
        )
    except errors.FAILED:
        return None
    answers = {_of_pod(pod["spec"]["containers"]) for pod in pods if not pod["metadata"].get("deletionTimestamp")}
    return answers.pop() if len(answers) == 1 else None


def _of_pod(containers: Sequence[JsonObject]) -> bool | None:
    """Read the setting as the scheduler does: from the last flag, else the variable, else a file, which is not visible."""
    words = " ".join(word for each in containers for field in ("command", "args") for word in each.get(field) or ())
    variables = {item["name"]: item.get("value") for each in containers for item in each.get("env") or ()}
    if flags := re.findall(r"--preempt[= ](\S+)", words):
        value = flags[-1]
    elif "MUSTER_PREEMPT" in variables:
        value = variables["MUSTER_PREEMPT"]
    elif "--config" in words or "MUSTER_CONFIG" in variables or any(each.get("envFrom") for each in containers):
        return None
    else:
        value = default_settings.PREEMPT
    return {"execute": True, "offer": False, "never": False}.get(value)


def findings(lost: Sequence[report_types.Priority], preempts: bool | None) -> list[Finding]:
    """Return a warning that names the priorities, unless preemption is known to be on."""
    if preempts or not lost:
        return []
    cause = "unless preemption is on," if preempts is None else "preemption is off, so"
    return [Finding("priorities", "warn", f"{cause} {lost_priorities.text(lost)}", lost_priorities.REMEDY)]
