"""Builds the output of ``kubectl muster report`` from the files of a record."""

from typing import Any

from scheduler.controller.messages import differences
from scheduler.inputs import policies
from scheduler.programs.observer import records
from simulator import resumable_jobs
from simulator.observed import arrivals, assumptions, figures, histories, periods, replays, verdicts
from simulator.report import units


def report(
    files: records.Files,
    folder: str = "",
    progress: replays.Progress = lambda *_: None,
    *,
    policy: str = "",
    resumable: int = 0,
) -> dict[str, Any]:
    """Return the answer as JSON has it; `folder` is for messages, and `policy` names a ScoringPolicy.

    With `resumable`, a second replay has that percentage of the jobs resumable. It is no part of the verdict.

    Raises
    ------
    BadInput
    """
    chosen = policies.load(policy) if policy else None
    history = histories.read(files, folder)
    span = {
        "from": units.stamp(history.began_s),
        "to": units.stamp(history.ended_s),
        "duration": units.duration(history.ended_s - history.began_s),
        "gaps": [{"from": units.stamp(start), "to": units.stamp(end)} for start, end in history.gaps],
    }
    edits = [f"{records.TRACE} lacks {units.counted(history.removed_rows, 'row')} that the saved record had."]
    edits *= bool(history.removed_rows)
    if history.schedules:
        if policy or resumable:
            flag = "--policy FILE" if policy else f"--resumable {resumable}"
            remedy = (
                f"save it with --save FOLDER, and run: muster-sim {'compare' if policy else 'replay'} FOLDER {flag}"
            )
            raise records.RecordError("Muster already schedules in this record", file=folder, remedy=remedy)
        answer = periods.report(history)
        return span | answer | {"assumptions": [*edits, *answer["assumptions"]]}
    by_treatment: dict[arrivals.Treatment, list[histories.Job]] = {arrivals.Treatment.REFUSED: [*history.jobs]}
    arrived: list[arrivals.Arrival] = []
    compared = figures.Comparison()
    resumed: dict[str, Any] = {}
    worse: dict[str, differences.Difference] = {}
    if history.fleet is not None:
        scoring = replays.scoring_of(history.fleet, chosen)
        by_treatment = arrivals.sort_out(history, scoring)
        worse = dict(arrivals.worse_jobs(history, scoring))
        if arrived := arrivals.of(history, by_treatment[arrivals.Treatment.COMPARED], scoring.topology):
            compared = figures.compare(
                history, history.fleet, arrived, replays.run(history, arrived, scoring, progress)
            )
            if resumable:
                again = replays.run(history, arrived, scoring, progress, resumable)
                rows = verdicts.rows(figures.compare(history, history.fleet, arrived, again))
                resumed = {"percent": resumable, "figures": _figures(rows)}
    table = verdicts.rows(compared)
    behind_kueue = sum(job.gang.keeps_order for job in history.jobs)
    codes = [each.code for each in worse.values()]
    verdict, summary = verdicts.qualified(verdicts.verdict(table, len(arrived)), codes, behind_kueue)
    nodes = [*history.fleet.nodes()] if history.fleet else []
    return {
        "verdict": verdict,
        "summary": summary,
        "enoughJobs": len(arrived) >= verdicts.ENOUGH_JOBS,
        **span,
        "nodes": len(nodes),
        "gpus": sum(len(node.gpus) for node in nodes),
        "jobs": {
            "recorded": len(history.jobs),
            **{treatment.value: len(by_treatment.get(treatment, ())) for treatment in arrivals.Treatment},
            "waitedBesideFreeGpus": sum(each.is_delayed for each in arrived),
        },
        "figures": _figures(table),
        **({"resumable": resumed} if resumed else {}),
        "behindKueue": behind_kueue,
        "differences": [{"job": name, **each._asdict()} for name, each in worse.items()],
        "assumptions": [
            *edits,
            *assumptions.of(history, by_treatment, arrived, compared, chosen),
            *([resumable_jobs.assumption(resumable)] if resumed else []),
        ],
    }


def _figures(table: list[verdicts.Row]) -> dict[str, Any]:
    return {
        row.key: {
            "recorded": row.recorded,
            "muster": row.muster,
            "change": row.change,
            "title": row.title,
            "shown": row.shown,
        }
        for row in table
    }
