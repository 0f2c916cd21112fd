"""``muster-sim replay --audit``: check the decision log of a live scheduler, or decide it again under another policy."""

import dataclasses
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path

import click

from scheduler.core.forecast import policy_trials
from scheduler.core.model import reasons
from scheduler.inputs.policies import proposals
from scheduler.record import ledger, logs, policy_replays, replays
from simulator.commands import console
from simulator.report import sheet, units

LISTED = 50
"""Violations, and differences, that are printed."""

LINE_LENGTH = 2000

type Progress = Callable[[str, str], AbstractContextManager[Callable[[int, int], None]]]


def compare(folder: Path, policy: str, as_json: bool, progress: Progress) -> None:
    """Say what a policy would have changed in the newest decision log of a folder."""
    proposed = proposals.load(policy)
    survey = policy_replays.Survey(logs.open_log(folder))
    proposal = proposals.Proposal.of(proposed, survey.policies)
    with progress("replay", "events") as step:
        found = policy_replays.compare(survey, proposal.over, step)
    span_s = survey.last_s - survey.first_s
    if as_json:
        about = {"log": survey.log.term, "span_s": round(span_s, 1), "tried": proposal.in_words()}
        console.put_json(about | dataclasses.asdict(found))
        return
    click.echo(f"log {survey.log.term}, {units.duration(span_s)}; tried: {proposal.in_words()}")
    click.echo(f"{found.elsewhere} of {reasons.format_count(found.gangs, 'gang')} would have got other nodes")
    before, after = _figures(found.before), _figures(found.after)
    rows = [(name, before[name], after[name]) for name in before]
    sheets = [sheet.sheet("Both sides", "<figure|as logged|tried", rows)]
    if differing := [
        (each.gang, str(each.gpus), _start(each.before), _start(each.after)) for each in found.differences
    ]:
        title = (
            "Gangs that differ" if len(differing) <= LISTED else f"The largest of {len(differing)} gangs that differ"
        )
        sheets.append(sheet.sheet(title, "<gang|GPUs|<as logged|<tried", differing[:LISTED]))
    console.show(sheets)


def _figures(side: policy_trials.Figures) -> dict[str, str]:
    return {
        "mean completion time": units.duration(side.mean_completion_s) if side.mean_completion_s else "-",
        "GPU-hours of finished gangs": f"{side.gpu_hours:.1f}",
        "gangs that started": units.count(side.started),
        "mean bandwidth": units.bandwidth(side.mean_bandwidth_mb_s),
        "mean wait": units.duration(side.mean_wait_s),
        "longest wait": units.duration(side.longest_wait_s),
        "stranded GPUs, mean": f"{side.stranded_gpus:.1f}",
    }


def _start(start: policy_trials.Start | None) -> str:
    if start is None:
        return "had not started"
    speed = f", {units.bandwidth(start.bandwidth_mb_s)}" if start.bandwidth_mb_s else ""
    wait = f", after {units.duration(start.wait_s)}" if start.wait_s else ""
    end = f", complete after {units.duration(start.completion_s)}" if start.completion_s else ""
    return f"{units.listing(start.nodes, 2)}{speed}{wait}{end}"


def replay(folder: Path) -> int:
    """Check and replay the newest decision log of a folder.

    Returns
    -------
    int
        1 if it breaks an invariant, or is of this release and does not repeat to the byte; else 0.
    """
    log = logs.open_log(folder)
    replayed = replays.replay(folder, log.term)
    click.echo(
        f"log {replayed.term}: {replayed.events} events, {replayed.starts} starts, {replayed.refusals} refusals, "
        f"{replayed.evictions} evictions"
    )
    violations = [f"event {each.number} breaks {each.invariant}: {each.detail}" for each in ledger.check(log)]
    _list(violations)
    if not violations:
        click.echo("the log is whole and keeps the invariants: no device twice, whole gangs, quotas")
    if not log.was_written_by_this_release:
        click.echo(f"release {log.head.release} wrote this log; only that release repeats it to the byte")
        other = len(replayed.differences)
        click.echo(f"today's rules decide {reasons.format_count(other, 'event') if other else 'no event'} otherwise")
    elif replayed.difference is None:
        click.echo("every decision came out as it was written, byte for byte")
    _list([_in_words(difference) for difference in replayed.differences])
    return int(bool(violations or (log.was_written_by_this_release and replayed.differences)))


def _in_words(difference: replays.Difference) -> str:
    written, decided = difference.written[:LINE_LENGTH], difference.decided[:LINE_LENGTH]
    return f"event {difference.number} differs:\n  written {written}\n  decided {decided}"


def _list(texts: Sequence[str]) -> None:
    for text in texts[:LISTED]:
        click.echo(text)
    if len(texts) > LISTED:
        click.echo(f"and {len(texts) - LISTED} more")
