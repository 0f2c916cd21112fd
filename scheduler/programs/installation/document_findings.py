"""Check that the scheduler has accepted its configuration files and muster.dev custom resources."""

from collections.abc import AsyncIterator

from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.documents import definitions, files, registry
from scheduler.controller.documents.kinds import queue_stops
from scheduler.controller.messages import control_messages
from scheduler.core.model import names, queue_controls, reasons
from scheduler.programs.installation.findings import Finding

SUBJECT = "documents"


async def examine(api: client.Client, namespace: str) -> AsyncIterator[Finding]:
    """Yield findings for rejected documents, stops of the queue and missing CRDs, or an accepted count."""
    verdicts, missing = [], []
    for resource in registry.RESOURCES.values():
        listed = await errors.ignore_not_found(api.list(resource.path()))
        if listed is None:
            missing.append(resource.name)
        for item in listed[0] if listed else ():
            if resource is queue_stops.RESOURCE and (spec := (item.get("status") or {}).get("accepted")):
                stop = queue_controls.QueueStop(
                    item["metadata"]["name"], spec.get("tenant", ""), spec.get("reason", "")
                )
                since = f"{control_messages.stopped(stop)} since {item['metadata']['creationTimestamp']}"
                yield Finding("queue", "warn", since, control_messages.resume_command(stop))
            conditions = (item.get("status") or {}).get("conditions") or ()
            for each in (each for each in conditions if each["type"] == definitions.ACCEPTED):
                remedy = f"kubectl edit {resource.name} {item['metadata']['name']}"
                verdicts.append((each["message"] if each["status"] == "False" else "", remedy))
    record = await errors.ignore_not_found(api.get(paths.of("v1", "configmaps", namespace, files.RECORD)))
    data = (record or {}).get("data") or {}
    for kind in (kind for kind in registry.KINDS if kind.option in data):
        remedy = f"correct the file, or scheduler.documents.{kind.option}; its last accepted version stays in effect"
        verdicts.append((data.get(kind.option + files.PROBLEM, ""), remedy))
    refused = [Finding(SUBJECT, "fail", problem, remedy) for problem, remedy in verdicts if problem]
    for finding in refused:
        yield finding
    if verdicts and not refused:
        yield Finding(
            SUBJECT,
            "ok",
            f"{reasons.format_count(len(verdicts), 'configuration object is', 'configuration objects are')} in effect",
        )
    if missing and await errors.ignore_not_found(api.get(paths.of(names.API_VERSION, names.PLURAL), limit="1")):
        remedy = "upgrade the chart, or apply deploy/scheduler/document-crds.yaml"
        yield Finding(SUBJECT, "warn", f"the server has no {', '.join(missing)}", remedy)
