"""Terminal output of `kubectl muster whatif --policy` and `kubectl muster mix`."""

from scheduler.core.model import reasons
from scheduler.kubectl import tables
from scheduler.kubectl.views import Answer

LISTED = 20


def trial(paper: tables.Paper, answer: Answer) -> None:
    """Print a comparison of the current and proposed scoring policies, and the largest gangs that they affect."""
    paper.line(f"Proposed: {answer['tried']}.", "bold")
    if not answer["gangs"]:
        paper.line("No gangs are running or waiting, so there is nothing to compare. Add -f to try a manifest.")
        return
    paper.line(_verdict(answer["before"], answer["after"]), "bold")
    gangs = reasons.format_count(answer["gangs"], "running or waiting gang", "running or waiting gangs")
    paper.line(
        f"Of {gangs}, {answer['elsewhere']} would get different nodes. Changing the policy never moves running gangs."
    )
    paper.line()
    before, after = _figures(answer["before"]), _figures(answer["after"])
    paper.table(["METRIC", "CURRENT", "PROPOSED"], [(name, before[name], after[name]) for name in before])
    if answer["differences"]:
        rows = [
            (each["gang"], each["gpus"], _start(each["before"]), _start(each["after"]))
            for each in answer["differences"]
        ]
        paper.line()
        paper.table(["GANG", "GPUS", "CURRENT", "PROPOSED"], rows[:LISTED])
    if answer["differing"] > LISTED:
        paper.line(
            f"{answer['differing'] - LISTED} more gangs would be placed differently; -o json lists "
            f"{len(answer['differences'])}."
        )


def mix(paper: tables.Paper, answer: Answer) -> None:
    """Print the learned pod mix, after the cluster policy's list if that overrides it."""
    if answer["expectedPods"]:
        paper.line(f"The ScoringPolicy {answer['policy']} overrides the learned mix with its expectedPods:")
        _kinds(paper, answer["expectedPods"])
        paper.line()
    if answer["learned"]:
        paper.line(f"Learned from {reasons.format_count(answer['gangs'], 'gang', 'gangs')}; recent ones count most.")
        paper.line(
            "The newest gangs may not be included yet. If nodes differ in size, Muster starts by assuming a few "
            "large pods."
        )
        _kinds(paper, answer["learned"])
    else:
        paper.line("No pod mix has been learned yet. Muster learns it from the gangs that are submitted.")


def _kinds(paper: tables.Paper, kinds: list[Answer]) -> None:
    rows = [
        (
            f"{100 * each['share']:.1f} %",
            f"{each['gpus']} x {each['mig']}" if each["mig"] else f"{each['gpus'] * each['gpuMilli'] / 1000:g}",
            f"{each['cpuMilli'] / 1000:g}",
            ", ".join(each["gpuModels"]) or "any",
        )
        for each in kinds
    ]
    paper.table(["PODS", "GPUS", "CPUS", "GPU MODELS"], rows)


def _verdict(before: Answer, after: Answer) -> str:
    if not before.get("meanCompletionS"):
        return "Completion times can't be compared: no gang has a declared or learned run time."
    gain_s = before["meanCompletionS"] - after["meanCompletionS"]
    if abs(gain_s) < 1:
        return "The mean completion time would not change."
    return f"Gangs would complete {_duration(abs(gain_s))} {'sooner' if gain_s > 0 else 'later'}, on average."


def _figures(side: Answer) -> dict[str, str]:
    ends = side.get("meanCompletionS")
    return {
        "mean completion time from now": _duration(ends) if ends else "-",
        "GPU-hours until completion": f"{side['gpuHours']:.1f}" if ends else "-",
        "gangs that start": str(side["started"]),
        "mean bandwidth": f"{side['meanBandwidthMbS'] / 1000:.0f} GB/s" if side["meanBandwidthMbS"] else "-",
        "mean wait from now": _duration(side["meanWaitS"]),
        "longest wait from now": _duration(side["longestWaitS"]),
        "stranded GPUs": f"{side['strandedGpus']:.1f}",
    }


def _start(start: Answer | None) -> str:
    if start is None:
        return "does not start"
    speed = f", {start['bandwidthMbS'] / 1000:.0f} GB/s" if start["bandwidthMbS"] else ""
    wait = f", starts in {_duration(start['waitS'])}" if start["waitS"] else ""
    end = f", ends in {_duration(start['completionS'])}" if start.get("completionS") else ""
    return f"{reasons.summarize_names(start['nodes'], 2)}{speed}{wait}{end}"


def _duration(seconds: float) -> str:
    if seconds < 120:
        return f"{seconds:.0f} s"
    return f"{seconds / 60:.0f} min" if seconds < 7200 else f"{seconds / 3600:.1f} h"
