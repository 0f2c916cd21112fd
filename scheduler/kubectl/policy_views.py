"""Terminal output of `kubectl muster whatif --policy`."""

from scheduler.kubectl import tables
from scheduler.kubectl.views import Answer
from scheduler.model import reasons

LISTED = 20


def trial(paper: tables.Paper, answer: Answer) -> None:
    """Print a comparison of the current and proposed scoring policies, and the largest gangs that they affect."""
    paper.line(f"Tried: {answer['tried']}.", "bold")
    if not answer["gangs"]:
        paper.line("No gang runs or waits, so there is nothing to compare. Add -f to try a manifest.")
        return
    gangs = reasons.counted(answer["gangs"], "gang that runs or waits", "gangs that run or wait")
    paper.line(f"Of {gangs}, {answer['elsewhere']} would get other nodes. Running gangs are never moved for a policy.")
    paper.line()
    before, after = _figures(answer["before"]), _figures(answer["after"])
    paper.table(["FIGURE", "IN FORCE", "TRIED"], [(name, before[name], after[name]) for name in before])
    if answer["differences"]:
        rows = [
            (each["gang"], each["gpus"], _start(each["before"]), _start(each["after"]))
            for each in answer["differences"]
        ]
        paper.line()
        paper.table(["GANG", "GPUS", "IN FORCE", "TRIED"], rows[:LISTED])
    if answer["differing"] > LISTED:
        paper.line(f"{answer['differing'] - LISTED} more differ; -o json lists {len(answer['differences'])}.")


def _figures(side: Answer) -> dict[str, str]:
    return {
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
    wait = f", in {_duration(start['waitS'])}" if start["waitS"] else ""
    return f"{reasons.some(start['nodes'], 2)}{speed}{wait}"


def _duration(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 120 else f"{seconds / 60:.0f} min"
