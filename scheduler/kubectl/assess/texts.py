"""The definitions of the figures, and the sentences that sum an assessment up."""

from collections.abc import Iterator, Mapping

from scheduler.kubectl.assess import report_types
from scheduler.model import reasons

DEFINITIONS = {
    "job": "A job is the pods that Muster would start together, in any namespace and for any scheduler. A plain Job with "
    "parallelism N and N completions is one gang of N pods, even if they could work alone. Only pods "
    "that ask for devices count. The figures are of one moment, and count GPUs as allocated, not as busy.",
    "differences": "A job needs attention if Muster would reject it or never start it although each of its pods fits, or "
    "if it stays partly started. The recommended installation is assumed, in which priorities keep preempting.",
    "partlyStarted": "A job is partly started if some of its pods have nodes, but fewer than its minimum. The GPUs of "
    "these pods count. A job that was created seconds ago may still be starting. A Job with more completions than "
    "parallelism is no gang unless it declares one: Muster runs its pods in turn.",
    "acrossRacks": "A running job counts if its pods are in several racks, and one rack could hold it by its requests, "
    "selectors and tolerations. It fits now if its own GPUs and free ones suffice; no free GPU is offered to two jobs. "
    "Without a level called rack, the finest level above the node stands for it.",
    "stranded": (
        "Free GPUs of schedulable nodes count if they stay free after every pending job that fits has started, while "
        "another job still waits for GPUs. Running pods stay where they are. Jobs that could never fit are not "
        "counted."
    ),
    "pending": (
        "Muster takes the jobs by priority, then by starvation deadline, which is early for old, short or small jobs. "
        "Those that need half of the cluster are tried first. Each job that fits whole starts. Partly started jobs "
        "give their GPUs back first, because Muster would not have started a part. Only starts that need no "
        "preemption count, and no quota applies. Jobs that Kueue has not admitted come last, and may use the nodes of "
        "any flavor."
    ),
}

ACCOUNT = {
    "partly_started": "held by partly started jobs",
    "across_racks": "in jobs across racks that would fit in one now",
    "across_busy_racks": "in jobs across racks that would fit in one if others moved",
    "stranded": "free, but no pending job can use them",
    "other_in_use": "in use otherwise",
    "usable_by_pending": "free, and pending jobs fit on them",
    "idle": "free, and no job waits for them",
    "unavailable": "unused on cordoned or failed nodes, or tainted",
}
"""The label of each `report_types.Account` field, with the wasted categories first."""

LOSSES = ("partly_started", "across_racks", "across_busy_racks", "stranded")

OBSTACLES: Mapping[report_types.Obstacle, str] = {
    "JobDoesNotFit": "a waiting pod would fit on the node, but not its whole job",
    "OtherResources": "the node has the GPUs for a waiting pod, but lacks CPU, memory or another resource",
    "TooFewOnNode": "the node has fewer free GPUs than any waiting pod needs",
    "NodeNotEligible": "no waiting pod may use the node: GPU model, selector or taint",
}

VERDICTS: Mapping[report_types.Verdict, str] = {
    "Starts": "starts",
    "FitsOnceAdmitted": "fits once admitted",
    "Waits": "waits",
    "NeverFits": "never fits",
    "Unknown": "can't be planned",
}
"""The label of each verdict, in table order."""


def number(gpus: report_types.Gpus) -> str:
    """Format a GPU count with thousands separators and at most three decimals."""
    return f"{round(gpus, 3):,}"


def _gpus(count: report_types.Gpus) -> str:
    return f"{number(count)} GPU{'s' * (count != 1)}"


def summary(found: report_types.Assessment) -> Iterator[str]:
    """Yield the report's summary sentences: each kind of waste found, and how many pending jobs Muster would start."""
    if losses := list(_losses(found)):
        yield from losses
    elif not found.gpus.total:
        yield "No GPUs were found, so there is no loss to count."
    elif found.notes:
        yield "Nothing is lost in what could be counted. See the notes for what could not."
    else:
        yield (
            "Nothing is lost now: no job is partly started, none spans racks although one would hold it, "
            "and no free GPU is out of reach of a waiting job."
        )
    yield from _starts(found.pending)
    if stopped := sum(job.code in ("NeverStarts", "Invalid") for job in found.differences):
        yield f"{reasons.counted(stopped, 'job')} would stop working under Muster, unless changed as described below."


def _losses(found: report_types.Assessment) -> Iterator[str]:
    account = found.gpus
    if found.partly_started:
        hold = reasons.counted(len(found.partly_started), "partly started job holds", "partly started jobs hold")
        yield f"{hold} {_gpus(account.partly_started)}."
    if found.across_racks:
        jobs, now = found.across_racks, sum(bool(job.fits_now_in) for job in found.across_racks)
        level = jobs[0].level if len({job.level for job in jobs}) == 1 else "rack"
        when = {len(jobs): " now", 0: " if other jobs moved"}.get(now, f", {now} of them now")
        yield (
            f"{reasons.counted(len(jobs), 'job')} with {_gpus(account.across_racks + account.across_busy_racks)} "
            f"{'spans' if len(jobs) == 1 else 'span'} several {level}s and would fit in one{when}."
        )
    if account.stranded:
        free = account.stranded + account.usable_by_pending
        yield f"No pending job can use {number(account.stranded)} of the {number(free)} free GPUs."


def _starts(pending: list[report_types.Pending]) -> Iterator[str]:
    if not pending:
        yield "No job is pending."
        return
    starting = [job for job in pending if job.verdict == "Starts"]
    jobs = reasons.counted(len(pending), "pending job")
    if starting:
        when = "once the partly started ones are restarted" if any(job.partly_started for job in pending) else "now"
        yield f"Muster would start {len(starting)} of {jobs} {when}, on {_gpus(sum(job.starting_gpus for job in starting))}."
    else:
        yield f"Muster would start {'none of' if len(pending) > 1 else '0 of'} {jobs} now."
    if fitting := sum(job.verdict == "FitsOnceAdmitted" for job in pending):
        yield f"{reasons.counted(fitting, 'job')} would fit, but Kueue has not admitted {'it' if fitting == 1 else 'them'}."
    if unknown := sum(job.verdict == "Unknown" for job in pending):
        yield f"{reasons.counted(unknown, 'job')} could not be planned, and may be missing from these figures."
