"""List, approve and deny Approval objects: agent requests that the gateway holds until a person decides."""

from scheduler.common import approval_details, scheduler_client, short_times
from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.kubectl import tables

PLURAL = "approvals"
DETAILS = ("target", "headers", "body", "context")
"""Further request fields that an approval covers. They are too long for table columns."""

AUTHENTICATION = "authentication.k8s.io/v1"


async def listed(api: client.Client, namespace: str) -> scheduler_client.Answer:
    """List a namespace's Approvals, which are AI agents' requests for a person's consent: pending first, then newest first.

    Raises `Refused` if the CRD is missing.
    """
    try:
        items, _ = await api.list(paths.of(names.API_VERSION, PLURAL, namespace))
    except errors.NotFound as error:
        problem = "the API server has no Approval resource: the gateway is not installed"
        raise scheduler_client.Refused(problem, missing=True) from error
    items.sort(key=lambda item: str(item["metadata"]["creationTimestamp"]), reverse=True)
    return {"approvals": sorted(items, key=lambda item: bool(_state(item)))}


async def answered(api: client.Client, namespace: str, ticket: str, state: str, reason: str) -> scheduler_client.Answer:
    """Approve or deny an AI agent's request as the authenticated user, and return the updated Approval object.

    Raises `Refused` if it does not exist or has already been decided.
    """
    path = paths.of(names.API_VERSION, PLURAL, namespace, ticket)
    try:
        item = await api.get(path)
    except errors.NotFound as error:
        problem = f"approval {namespace}/{ticket}: there is no such ticket; list them with kubectl muster approvals"
        raise scheduler_client.Refused(problem, missing=True) from error
    if _state(item):
        raise scheduler_client.Refused(
            f"approval {namespace}/{ticket}: {item['status']['by']} has already answered it: {_state(item)}"
        )
    review = {"apiVersion": AUTHENTICATION, "kind": "SelfSubjectReview"}
    user = (await api.create(paths.of(AUTHENTICATION, "selfsubjectreviews"), review))["status"]["userInfo"]["username"]
    status = {"state": state, "by": user, "at": timestamps.timestamp()} | ({"reason": reason} if reason else {})
    version = {"resourceVersion": item["metadata"]["resourceVersion"]}  # fails if someone else decided meanwhile
    answer: scheduler_client.Answer = await api.patch(f"{path}/status", {"metadata": version, "status": status})
    return answer


def table(paper: tables.Paper, answer: scheduler_client.Answer) -> None:
    """Print AI agents' approval requests as a table, followed by the details of the pending ones."""
    if not answer["approvals"]:
        paper.line("There are no approval requests.")
        return
    rows = [
        [
            item["metadata"]["name"],
            _state(item) or "Waiting",
            (item.get("status") or {}).get("by", ""),
            short_times.age(item["metadata"]["creationTimestamp"]),
            item["spec"]["principal"],
            item["spec"]["wants"],
            (item["spec"].get("request") or {}).get("arguments", ""),
        ]
        for item in answer["approvals"]
    ]
    paper.table(["TICKET", "STATE", "BY", "AGE", "PRINCIPAL", "WANTS", "ARGUMENTS"], rows)
    for item in answer["approvals"]:
        spec = item["spec"]
        lines = list(approval_details.lines(spec, DETAILS))
        if paper.rich:  # a terminal cuts the columns to its width
            lines = [f"  {spec['principal']}: {spec['wants']}", *approval_details.lines(spec, ("arguments", *DETAILS))]
        if lines and not _state(item):
            paper.line("")
            paper.line(f"{item['metadata']['name']} {'covers' if paper.rich else 'also covers'}:")
            for line in lines:
                paper.line(line)


def sentence(paper: tables.Paper, item: JsonObject) -> None:
    """Print what an answered approval request allows or forbids its AI agent to do."""
    spec = item["spec"]
    if _state(item) == "Denied":
        paper.line(f"Denied: {spec['principal']} may not {spec['wants']}.")
        return
    often = "once" if spec["uses"] == 1 else f"{spec['uses']} times"
    paper.line(f"Approved: {spec['principal']} may {spec['wants']}, {often} within {spec['validSeconds']:g} s.")
    for line in approval_details.lines(spec):
        paper.line(line)


def _state(item: JsonObject) -> str:
    return str((item.get("status") or {}).get("state", ""))
