"""Print the explain API's responses for a terminal: a summary first, then tables with details."""

from collections.abc import Mapping, Sequence
from typing import Any

from scheduler.common.apiserver import readable_namespaces
from scheduler.common.short_times import age
from scheduler.controller.messages import node_drawings, wording
from scheduler.core.model import reasons
from scheduler.kubectl import link_views, tables

type Answer = Mapping[str, Any]

HELD_ELSEWHERE = {
    "heldByPlugin": "held by the device plugin",
    "heldByDriver": "held by another driver",
    "inMaintenance": "in maintenance",
}
"""Labels for the counts of healthy GPUs that no gang can get."""

DRAWN = 1
"""`topology` draws the inside of the nodes if it lists no more than this many."""

SHARE = (
    "SHARE decides which tenant may borrow next: the lowest goes first. It is the GPUs borrowed now plus a moving "
    "average of the GPUs borrowed in the past (by default with a half-life of one day), divided by the tenant's "
    "weight (by default 1)."
)


def gangs(paper: tables.Paper, answer: Answer, everywhere: bool) -> None:
    """Print a table of gangs, with a namespace column if `everywhere` is true."""
    lines = answer["gangs"]
    if not lines:
        paper.line("No gangs found.")
        return
    heads = ["NAME", "KIND", "STATE", "PODS", "GPUS", "NODES", "DOMAIN", "AGE", "WHY"]
    rows = [_gang_row(gang, answer["by"]["at"]) for gang in lines]
    if everywhere:
        heads, rows = ["NAMESPACE", *heads], [[gang["namespace"], *row] for gang, row in zip(lines, rows, strict=True)]
    paper.table(heads, rows)
    if answer["total"] > len(lines):
        paper.line(f"{answer['total'] - len(lines)} more not shown; to list all, use --limit {answer['total']}.")


def gang_briefly(paper: tables.Paper, answer: Answer) -> None:
    """Print a gang's state, and why it waits and what helps, or where it runs."""
    gang, further = answer["gang"], answer["gang"].get("furtherCauses") or ()
    nodes = list(dict.fromkeys(member["node"] for member in answer["members"] if member["node"]))
    cause, is_placed = gang.get("cause"), bool(gang["domain"])
    paper.line(_title(gang), "bold")
    facts = [
        ("state", _state(answer) + (f" ({gang['reason']})" if cause else "")),
        ("placement" if is_placed and not cause else "cause", cause or gang["why"]),
        *(("also", each) for each in further),
        ("unit", _unit(gang)),
        ("nodes", reasons.summarize_names(nodes, 4)),
        *link_views.facts(answer),
        ("run time", (answer.get("runTime") or {}).get("text", "") if is_placed else ""),
        ("quota", answer.get("charge", "") if is_placed else ""),
        ("expected", _starts(gang)),
        ("position", _position(answer)),
        ("blocked by", _blocked_by(answer)),
        ("remedy", gang.get("remedy", "")),
    ]
    for name, value in facts:
        if value:
            paper.hanging(f"  {name + ':':<11} ", value)
    link_views.draw_selected(paper, answer, len(nodes))


def _title(gang: Answer) -> str:
    """Name a gang's workload, or else the gang: no Job has the name of a gang."""
    kind = gang["kind"] if gang.get("owner") and gang["kind"] != "Annotated" else "Gang"
    return f"{kind} {gang['namespace']}/{gang.get('owner') or gang['name']}"


def _unit(gang: Answer) -> str:
    return f"{gang['unit']} (role: {gang['unitRole']})" if gang.get("unit") else ""


def _state(answer: Answer) -> str:
    gang = answer["gang"]
    return str(gang["state"] + (f" for {age(gang['since'], answer['by']['at'])}" if gang["since"] else ""))


def _why(gang: Answer) -> str:
    """Return a gang's message without the count of its further causes."""
    if not gang.get("cause"):
        return str(gang["why"])
    return f"{gang['reason']}: {'; '.join(filter(None, (gang['cause'], gang['remedy'])))}"


def _position(answer: Answer) -> str:
    queue = answer.get("queue")
    return f"{queue['position']} of {queue['total']} in the cluster's queue" if queue else ""


def _blocked_by(answer: Answer) -> str:
    keys = answer.get("blockers", ())
    hidden = [key for key in keys if key == readable_namespaces.ANOTHER]
    return _blockers([*answer["blockedBy"], *hidden] if "blockedBy" in answer else keys)


def gang(paper: tables.Paper, answer: Answer) -> None:
    """Print a gang's explanation: its state, pods, scores, rejected domains and history."""
    gang, queue = answer["gang"], answer.get("queue")
    paper.line(_title(gang), "bold")
    _facts(
        paper,
        {
            "gang": gang["name"],
            "state": _state(answer),
            "placement" if gang["domain"] and not gang.get("cause") else "why": _why(gang),
            "expected": _starts(gang),
            "position": _position(answer),
            "run time": (answer.get("runTime") or {}).get("text", ""),
            "details": refusal["text"] if (refusal := answer["refusal"]) and refusal["detail"] else "",
            "blocked by": _blocked_by(answer),
            "tenant": f"{gang['tenant']}, priority {gang['priority']}",
            "quota": answer.get("charge", ""),
            "replica of": gang.get("pool", ""),
            "unit": _unit(gang),
            "requests": "; ".join(_role(each) for each in answer["roles"]),
            "domain": " ".join(dict.fromkeys((gang["level"], gang["domain"]))).strip(),
            "bandwidth": _bandwidth(gang),
            **_links(answer),
            "policy": gang.get("policy", ""),
            "decision": str(answer["decision"] or ""),
            "decision id": answer["decisionId"],
        },
    )
    _further_causes(paper, gang)
    if queue:
        paper.line()
        paper.line(f"Why it is at position {queue['position']} in the queue:", "bold")
        for line in queue["why"]:
            paper.line(f"  {line}")
    _kept(paper, answer.get("kept", ()))
    _members(paper, answer["members"])
    link_views.draw_selected(paper, answer, gang["nodes"])
    link_views.alternatives(paper, answer["compared"], "Other places that Muster compared")
    link_views.alternatives(paper, answer.get("comparedNow", ()), "Other nodes, if the pod were placed again now")
    _passed_over(paper, answer["passedOver"])
    if answer["history"]:
        paper.line()
        paper.line("What happened:", "bold")
        rows = [[entry["at"], entry["what"], entry["because"], entry["text"]] for entry in answer["history"]]
        paper.table(["TIME", "ACTION", "TRIGGER", "DETAILS"], rows)


def pod(paper: tables.Paper, answer: Answer) -> None:
    """Print a pod's explanation: its state, its gang, and on which nodes it fits."""
    paper.line(f"pod {answer['namespace']}/{answer['name']}", "bold")
    gang, member, own = answer["gang"], answer["member"], answer.get("ownLinks", "")
    devices = answer.get("devices") or (member["devices"] if member else ())
    _facts(
        paper,
        {
            "phase": answer["phase"],
            "status": answer["text"],
            "requests": answer["asks"],
            "gates": ", ".join(answer["gates"]),
            "gang": _gang_of_pod(gang, answer["text"]) if gang else "",
            "unit": _unit(gang) if gang else "",
            "rank": f"{member['rank']} (role: {member['role']})" if member else "",
            "chosen node": member["node"] if member else "",
            "devices": ", ".join(each["device"] for each in devices),
            "own links": "" if (answer.get("links") or {}).get("text", "").partition("; ")[0] == own else own,
            **_links(answer),
        },
    )
    link_views.draw_selected(paper, answer)
    _further_causes(paper, gang or {})
    if answer["nodes"]:
        paper.line()
        best = f"; the best are {', '.join(answer['best'])}" if answer["best"] else ""
        paper.line(f"It fits on {answer['feasible']} of {reasons.format_count(answer['nodes'], 'node')}{best}.")
    if answer["refused"]:
        rows = [[group["nodes"], ", ".join(group["examples"]), group["reason"]] for group in answer["refused"]]
        paper.table(["NODES", "EXAMPLES", "REASON"], rows)


def _gang_of_pod(gang: Answer, status: str) -> str:
    """Return the name and state of a pod's gang, with its message unless the pod's `status` has already said that."""
    return f"{gang['name']} ({gang['state']})" + ("" if gang["why"] == status else f": {gang['why']}")


def topology(paper: tables.Paper, answer: Answer) -> None:
    """Print the topology tree as an indented table with node and GPU counts, and who has each GPU."""
    depth: dict[str, int] = {}
    held_elsewhere = _held_elsewhere_columns(answer["domains"])
    trees = link_views.trees_of(answer)
    holders = {tree.node: node_drawings.holders_by_gpu(tree) for tree in trees if len(trees) > DRAWN}
    is_in_use = any(holders.values())
    rows = []
    for domain in answer["domains"]:
        depth[domain["name"]] = depth.get(domain["parent"], -1) + 1
        name = "  " * depth[domain["name"]] + domain["name"].rpartition("/")[2]
        rows.append(
            [
                name,
                domain["level"],
                domain["nodes"],
                domain["gpus"],
                domain["free"],
                domain["used"],
                domain["failed"],
                domain["closed"],
                *(domain[name] for name in held_elsewhere),
                *[holders.get(domain["name"], "") if domain["level"] == answer["levels"][-1] else ""] * is_in_use,
            ]
        )
    heads = [
        "DOMAIN",
        "LEVEL",
        "NODES",
        "GPUS",
        "FREE",
        "USED",
        "FAILED",
        "UNSCHEDULABLE NODES",
        *held_elsewhere.values(),
    ]
    paper.table(heads + ["GPU HOLDERS"] * is_in_use, rows)
    if 0 < len(trees) <= DRAWN:
        link_views.draw_holders(paper, trees)
    elif trees:
        paper.line("To see the sockets, switches, GPUs and NICs of a node, use --under NODE.")
    elif "nodeTrees" in answer and not answer["cut"] and any(each["used"] for each in answer["domains"]):
        paper.line("To see who has each GPU, choose a smaller domain with --under.")
    if answer["cut"]:
        paper.line("Lower levels are not shown; use --depth or --under to see them.")
    _left_out(paper, answer)


def calendar(paper: tables.Paper, answer: Answer) -> None:
    """Print the advance reservations as a table."""
    rows = [
        [
            *(each[key] for key in ("name", "phase", "start", "end")),
            each["tenant"] or "(maintenance)",
            each["gpus"],
            reasons.summarize_names(each["nodes"], 2),
            each["message"],
        ]
        for each in answer["reservations"]
    ]
    if rows:
        paper.table(["NAME", "PHASE", "START", "END", "TENANT", "GPUS", "NODES", "MESSAGE"], rows)
    else:
        paper.line(
            "There are no Reservations. To learn how to create one, run `kubectl explain reservations.muster.dev.spec`."
        )


def top(paper: tables.Paper, answer: Answer) -> None:
    """Print the cluster's GPU usage, fragmentation, tenants and busiest nodes."""
    use = answer["devices"]
    names = ("gpus", "free", "whole", "shared", "partitioned", "failed", "closed", "others")
    heads = ["GPUS", "FREE", "WHOLE", "SHARED", "PARTITIONED", "FAILED", "UNSCHEDULABLE", "USED OUTSIDE MUSTER"]
    held_elsewhere = _held_elsewhere_columns([use])
    paper.table(
        [*heads, *held_elsewhere.values()], [[use[name] for name in (*names, *held_elsewhere)]], last_wraps=False
    )
    shares = [
        f"{share['unusable']} ({share['share']:.0%}) for {share['size']}-GPU pods" for share in answer["fragmentation"]
    ]
    paper.line(
        "GPUs in use are WHOLE (allocated whole), SHARED (allocated in fractions) or PARTITIONED (split with MIG)."
    )
    paper.line("USED OUTSIDE MUSTER counts the GPUs in use by pods that Muster did not schedule.")
    paper.line(f"Free GPUs that pods of a given size cannot use: {', '.join(shares)}.")
    if free := answer["freeGpus"]:  # A standby does not split them.
        paper.line()
        paper.line(
            f"Why {reasons.format_count(sum(each['gpus'] for each in free), 'GPU is', 'GPUs are')} not allocated:",
            "bold",
        )
        paper.table(["GPUS", "CAUSE", "DETAIL"], [[each["gpus"], each["cause"], each["text"]] for each in free])
    if answer["tenants"]:
        paper.line()
        rows = [[o["tenant"], f"{o['gpuMilli'] / 1000:g}", o["running"], o["waiting"]] for o in answer["tenants"]]
        heads = ["TENANT", "GPUS", "RUNNING", "WAITING"]
        for head, key, unit in (("NOMINAL", "nominal", 1), ("BORROWED", "borrowedMilli", 1000), ("SHARE", "share", 1)):
            if answer["tenants"][0].get(key) is not None:
                heads.append(head)
                rows = [[*row, f"{own[key] / unit:g}"] for row, own in zip(rows, answer["tenants"], strict=True)]
        paper.table(heads, rows)
        if "NOMINAL" in heads:
            paper.line("RUNNING and WAITING count gangs, which are groups of pods that start together.")
            paper.line("NOMINAL is the tenant's guaranteed quota of GPUs, and BORROWED is what it uses beyond that.")
        if "SHARE" in heads:
            paper.line(SHARE)
    if answer["nodes"]:
        paper.line()
        heads = ["NODE", "DOMAIN", "GPUS", "FREE", "WHOLE", "SHARED", "PARTITIONED", "FAILED", "CPU", "MEMORY", "GANGS"]
        paper.table(heads, [_node(node) for node in answer["nodes"]])
    if answer["totalNodes"] > len(answer["nodes"]):
        others = reasons.format_count(
            answer["totalNodes"] - len(answer["nodes"]), "less busy node is", "less busy nodes are"
        )
        paper.line(f"{others} not shown; raise --limit to see more.")
    _left_out(paper, answer)


def whatif(paper: tables.Paper, answer: Answer) -> None:
    """Print whether and where each gang of a manifest would fit, or what blocks it."""
    for at, gang in enumerate(answer["gangs"]):
        if at:
            paper.line()
        never = (gang["refusal"] or {}).get("permanent")
        if gang["fits"]:
            fits = "would fit now"
        elif never:
            fits = "can never fit"
        else:
            fits = "would not fit now" + " without preemption" * bool((gang["needsToGo"] or {}).get("allowed"))
        style = "bold green" if gang["fits"] else "bold red"
        paper.line(f"{_title(gang)}: {fits}", style)
        others = reasons.format_count(gang["ahead"] or 0, "gang is waiting", "gangs are waiting")
        ahead = f"{others} with the same or a higher priority" if gang["ahead"] else ""
        asks = "; ".join(_role(each) for each in gang["roles"])
        facts = {
            "result": gang["text"],
            "requests": asks,
            "bandwidth": _bandwidth(gang),
            "policy": gang.get("policy", ""),
        }
        _facts(paper, facts | {"queue": ahead})
        _clearing(paper, gang["needsToGo"])
        _members(paper, gang["members"])
        _compared(paper, gang["compared"])
        _passed_over(paper, gang["passedOver"] if not gang["fits"] else [])
    _ignored(paper, answer["ignored"])


def capacity(paper: tables.Paper, answer: Answer) -> None:
    """Write how many copies of each gang could start."""
    for gang in answer["gangs"]:
        paper.line(_title(gang), "bold")
        facts = {
            "can start now": f"{gang['now']} of {answer['wanted']}",
            "maximum at once": _most(gang, answer["wanted"]),
            "next copy starts": _next_start(gang),
            "after the end of": ", ".join(gang["after"]),
            "or by stopping": ", ".join(gang["without"]),
            "would evict": ", ".join(gang["evicts"]),
            "why": gang["refusal"]["text"] if gang["refusal"] else "",
        }
        _facts(paper, facts)
    if answer["starts"] == "later" and all(gang["starts"] == "now" for gang in answer["gangs"]):
        paper.line("Each of these workloads fits by itself, but they do not all fit together.", "bold red")
    _ignored(paper, answer["ignored"])


def _ignored(paper: tables.Paper, names: Sequence[str]) -> None:
    """Print the fields and objects of a manifest that were not tried. Only the workloads among them have a namespace."""
    for field in (name for name in names if ", field " in name):
        paper.line(f"{field} was ignored, because Muster does not know it. Check its spelling.")
    for name in (name for name in names if "/" in name and ", field " not in name):
        paper.line(
            f"{name} requests no devices that Muster knows. If it needs GPUs, check the name of the resource, such as "
            "nvidia.com/gpu."
        )
    if others := [name for name in names if "/" not in name]:
        paper.line(f"Ignored, because this command does not check objects of these kinds: {', '.join(others)}.")


def _next_start(gang: Answer) -> str:
    """Describe when the first copy of a gang that does not fit now could start, or return "" if all requested copies fit."""
    if gang["starts"] == "now":
        return ""
    never = gang["starts"] == "never" and (gang["refusal"] or {"permanent": True})["permanent"]
    return "never" if never else gang["expectedAt"] or "later, at an unknown time"


def _most(gang: Answer, wanted: int) -> str:
    """Describe how many copies of a gang an empty cluster could hold, if that is nonzero but below `wanted`, else ""."""
    never = gang["starts"] == "never" and 0 < gang["atOnce"] < wanted
    return f"{gang['atOnce']}, even in an empty cluster" if never else ""


def _gang_row(gang: Answer, now: str) -> list[object]:
    domain = f"{gang['level']} {gang['domain']}".strip()
    pods = f"{gang['placed']}/{gang['wanted']}"
    return [
        gang["name"],
        gang["kind"],
        gang["state"],
        pods,
        gang["gpus"],
        gang["nodes"],
        domain,
        age(gang["since"], now),
        "; ".join(filter(None, (gang["why"], _starts(gang)))),
    ]


def _starts(gang: Answer) -> str:
    """Return the text of a gang's start time forecast, or "". A row from a GangPlacement has none."""
    return str((gang.get("starts") or {}).get("text", ""))


def _left_out(paper: tables.Paper, answer: Answer) -> None:
    if answer["leftOut"]:
        paper.line()
        paper.line("Nodes that Muster can't use:", "bold")
        paper.table(["NODE", "WHY"], [[node["node"], node["why"]] for node in answer["leftOut"]])


def _links(answer: Answer) -> dict[str, str]:
    """Return `link_views.facts` with one line for each label."""
    facts: dict[str, list[str]] = {}
    for name, text in link_views.facts(answer):
        facts.setdefault(name, []).append(text)
    return {name: "; ".join(texts) for name, texts in facts.items()}


def _bandwidth(gang: Answer) -> str:
    assumed = wording.links(bool(gang["linksAssumed"]))
    return f"{gang['bandwidthMbS'] / 1000:.0f} GB/s predicted{assumed}" if gang["bandwidthMbS"] else ""


def _facts(paper: tables.Paper, facts: Mapping[str, str]) -> None:
    """Print aligned "name: value" lines, skipping empty values."""
    width = max(map(len, facts))
    for name, value in facts.items():
        if value:
            paper.line(f"  {name + ':':<{width + 1}} {value}")


def _role(role: Answer) -> str:
    each = f", {'each ' * (role['count'] > 1)}with {role['asks']}" if role["asks"] else ""
    return f"{reasons.format_count(role['count'], 'pod')}{f' of role {name}' if (name := role['name']) != 'pods' else ''}{each}"


def _blockers(keys: Sequence[str]) -> str:
    named = reasons.summarize_names([*dict.fromkeys(key for key in keys if key != readable_namespaces.ANOTHER)], 6)
    count = keys.count(readable_namespaces.ANOTHER)
    hidden = f"{reasons.format_count(count, 'running gang')} in namespaces that you may not read" if count else ""
    return ", and ".join(filter(None, (named, hidden)))


def _further_causes(paper: tables.Paper, gang: Answer) -> None:
    """Print the causes that a gang's message only counts."""
    if further := gang.get("furtherCauses"):
        paper.line()
        paper.line("Other causes:", "bold")
        for cause in further:
            paper.line(f"  - {cause}")


def _clearing(paper: tables.Paper, clearing: Answer | None) -> None:
    if clearing is None:
        return
    who = "Muster would preempt" if clearing["allowed"] else "It would fit if these workloads were stopped"
    listed = (
        f"{each.get('workload') or each['gang']} ({reasons.format_count(each['gpus'], 'GPU')}, priority {each['priority']})"
        for each in clearing["gangs"]
    )
    loses = f" That would discard {clearing['loses']} of work." if clearing.get("loses") else ""
    paper.line(f"  {who}: {', '.join(listed)}.{loses}")


def _kept(paper: tables.Paper, nodes: Sequence[Answer]) -> None:
    """Print the nodes reserved for a gang, if any."""
    if nodes:
        paper.line()
        paper.line("Reserved nodes (gangs that finish in time can still run there):", "bold")
        rows = [[node["node"], node["freeAt"], ", ".join(node["usedBy"]) or "-"] for node in nodes]
        paper.table(["NODE", "FREE AT", "USED BY"], rows)


def _members(paper: tables.Paper, members: Sequence[Answer]) -> None:
    if not members:
        return
    paper.line()
    rows = [
        [
            member["rank"],
            member["role"],
            member["pod"],
            member["node"] or "-",
            ",".join(row["device"] for row in member["devices"]),
        ]
        for member in members
    ]
    paper.table(["RANK", "ROLE", "POD", "NODE", "DEVICES"], rows)


def _compared(paper: tables.Paper, compared: Sequence[Answer]) -> None:
    """Print the score components of the domain chosen for a gang and of the runners-up."""
    if not any(candidate["terms"] for candidate in compared):
        return
    paper.line()
    paper.line(
        "Scores of the best placements (lower is better; earlier terms take precedence; see docs/reference/scoring.md):",
        "bold",
    )
    rows = [
        [
            at or "chosen",
            candidate["level"],
            candidate["domain"],
            ", ".join(f"{t['name']} {t['value']}" for t in candidate["terms"]),
        ]
        for at, candidate in enumerate(compared)
    ]
    paper.table(["", "LEVEL", "DOMAIN", "TERMS"], rows)


def _passed_over(paper: tables.Paper, passed: Sequence[Answer]) -> None:
    if not passed:
        return
    paper.line()
    paper.line("Topology domains that were not chosen:", "bold")
    paper.table(["LEVEL", "DOMAIN", "WHY"], [[domain["level"], domain["domain"], domain["why"]] for domain in passed])


def _held_elsewhere_columns(counts: Sequence[Answer]) -> dict[str, str]:
    """Return {field: column heading} for the nonzero counts of healthy GPUs that no gang can get."""
    return {name: words.upper() for name, words in HELD_ELSEWHERE.items() if any(each[name] for each in counts)}


def _node(node: Answer) -> list[object]:
    cpu = f"{(node['cpuMilli'] - node['cpuFreeMilli']) / 1000:g}/{node['cpuMilli'] / 1000:g}"
    memory = f"{(node['memoryMib'] - node['memoryFreeMib']) >> 10}/{node['memoryMib'] >> 10}Gi"
    notes = ", ".join(node["gangs"]) + (f" unschedulable: {node['closed']}" if node["closed"] else "")
    notes += "".join(f" ({node[name]} {words})" for name, words in HELD_ELSEWHERE.items() if node[name])
    counts = [node[name] for name in ("gpus", "free", "whole", "shared", "partitioned", "failed")]
    return [node["node"], node["domain"], *counts, cpu, memory, notes.strip()]
