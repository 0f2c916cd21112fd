"""Prints the reports of `explain`: a workload with its gangs, and a pod with its gang."""

from collections import Counter

from scheduler.core.model import reasons
from scheduler.kubectl import tables, views

ROWS = 8
"""The number of gangs that are listed without -o wide."""


def workload(paper: tables.Paper, answer: views.Answer, is_wide: bool) -> None:
    """Print the workload's units of serving, a summary of its gangs if it has several, and the report on the first gang."""
    whole = answer.get("workload")
    units = answer.get("units", ()) if is_wide or (whole and whole["kind"] != "Pod") else ()
    for unit in units if is_wide else units[:ROWS]:
        _unit(paper, unit)
    if not is_wide and len(units) > ROWS:
        paper.line(f"{len(units) - ROWS} more units not shown; to list all, use -o wide.")
        paper.line()
    if whole and whole["total"] > 1:
        parts = whole["gangs"]
        shown = parts if is_wide else parts[:ROWS]
        states = [f"{count} {state}" for state, count in Counter(each["state"] for each in parts).items()]
        states += [f"{left} not counted"] if (left := whole["total"] - len(parts)) else []
        what = "pods that start separately" if all(each["pod"] for each in parts) else "groups of pods (gangs)"
        called = f"{whole['kind']} {answer['gang']['namespace']}/{whole['name']}"
        paper.line(f"{called} has {whole['total']} {what}: {', '.join(states)}", "bold")
        paper.table(["NAME", "STATE", "PODS", "GPUS", "NODES", "REASON"], map(_row, shown))
        if len(shown) < len(parts):
            paper.line(f"{len(parts) - len(shown)} more not shown; to list all, use -o wide.")
        paper.line()
        paper.line(f"Details of {_argument(parts[0])} follow. For another row, run: kubectl muster explain NAME")
    (views.gang if is_wide else views.gang_briefly)(paper, answer)


def _unit(paper: tables.Paper, unit: views.Answer) -> None:
    revision = f", revision {unit['revision']}" if unit["revision"] else ""
    lacking = [role["name"] for role in unit["roles"] if not role["running"] and (role["wanted"] or role["waiting"])]
    state = f"no replica of {' or '.join(lacking)} is running" if lacking else "every role is running"
    paper.line(f"{unit['name']}{revision}: {state}", "bold")
    paper.table(["ROLE", "RUNNING", "WAITING", "NODES", "WORKLOAD"], map(_role_row, unit["roles"]))
    roles_by_cause: dict[str, list[str]] = {}
    for role in (role for role in unit["roles"] if role["why"]):
        roles_by_cause.setdefault(role["why"], []).append(role["name"])
    for why, roles in roles_by_cause.items():
        paper.hanging(f"  {', '.join(roles)}: ", why)
    for link in unit["links"]:
        paper.hanging("  links: ", link["text"])
    paper.line()


def _role_row(role: views.Answer) -> list[object]:
    running = str(role["running"]) + ("" if role["wanted"] is None else f"/{role['wanted']}")
    nodes, workloads = (reasons.summarize_names(role[field], 2) for field in ("nodes", "workloads"))
    return [role["name"], running, role["waiting"], nodes, workloads]


def _row(part: views.Answer) -> list[object]:
    pods = f"{part['placed']}/{part['wanted']}"
    return [
        _argument(part),
        part["state"],
        pods,
        part["gpus"],
        reasons.summarize_names(part["nodes"], 2),
        part["reason"],
    ]


def _argument(part: views.Answer) -> str:
    return f"pod/{part['pod']}" if part["pod"] else f"gang/{part['name']}"


def pod(paper: tables.Paper, answer: views.Answer, gang: views.Answer, is_wide: bool) -> None:
    """Print the report on a pod. That on its `gang`, if any, follows while the gang waits, or with `is_wide`."""
    if used := answer.get("usedObject"):
        users = f"{reasons.format_count(len(used['pods']), 'pod')}: {reasons.summarize_names(used['pods'], ROWS)}"
        paper.line(f"{used['kind']} {answer['namespace']}/{used['name']} is used by {users}", "bold")
        if len(used["pods"]) > 1:
            paper.line("Details of the first follow. For another, run: kubectl muster explain pod/NAME")
        paper.line()
    if not gang or not (is_wide or gang["gang"]["state"] != "Running"):
        views.pod(paper, answer)
        return
    text = "" if answer["text"] == answer["gang"]["why"] else answer["text"]
    views.pod(paper, {**answer, "text": text, "gang": None})  # The gang's report has these.
    paper.line()
    workload(paper, {**gang, "nodeTrees": [], "links": None}, is_wide)  # The report on the pod has these.
