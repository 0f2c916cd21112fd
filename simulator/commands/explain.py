"""``muster-sim explain``: shows why one job of a replay waited, and why it got its placement."""

from collections.abc import Callable
from typing import Any

import click

from scheduler.common import lazy_imports
from simulator.commands import console, inputs

with lazy_imports.deferred():
    import numpy as np

    from scheduler.controller.messages import refusal_messages
    from scheduler.core.gang import effects
    from scheduler.core.placement import explanations, placements
    from scheduler.core.snapshot import demands, snapshots
    from simulator import replay
    from simulator.report import sheet, units
    from simulator.report.sheets import comparison_sheets

TERMS = (
    "Score terms are integers, lower is better. Those of a standalone pod are weighed and add up to its score "
    "(nano-GPU for the opportunity cost); those of a gang are milli-GPU that its policy then weighs."
)

ENDS = 4
"""Reasons shown from the beginning and from the end of a long wait."""


@click.command(cls=inputs.Command)
@inputs.options
@click.option("--job", required=True, help="Name of the job to explain.")
@click.option(
    "--policy",
    "name",
    default="muster",
    show_default=True,
    help="Scoring policy: a built-in name or a ScoringPolicy file.",
)
@click.option(
    "--seed",
    type=click.IntRange(0),
    default=0,
    show_default=True,
    help="Random seed for failures, tie-breaking and synthetic jobs.",
)
@console.json_option
def command(given: inputs.Arguments, job: str, name: str, seed: int, as_json: bool) -> None:
    """Explain one job's placement: its score, the runners-up, and why it waited.

    The trace is replayed up to the job's first start, so the fleet is as it was then.

    \b
    muster-sim explain cluster04.csv --fleet 80x8 --job c9c620ea-4336-c1a9-8abe-e26bd13076b8
    """
    read = inputs.read(given)
    made = read.scenario(inputs.policies_of([name])[0], seed)
    row = np.flatnonzero(made.trace.names == job)
    if not len(row):
        near = [str(other) for other in made.trace.names if job.lower() in str(other).lower()][:5]
        hint = f"; near it are {', '.join(near)}" if near else ""
        console.refuse(f"--job: the trace {made.trace.name} has no job {job!r}{hint}")
    driven, decisions = watch(made.replay, job)
    snapshot = before(driven, job)
    gang = demands.keep_multi_gpu_gang_off_mig(snapshot.topology, made.trace.gang(int(row[0])))
    story = explanations.explain_placement(snapshot, gang, driven.scored)
    submitted = float(made.trace.submit_s[int(row[0])])
    if as_json:
        console.put_json(as_dict(story, decisions, submitted))
        return
    console.show([history(decisions, submitted), *sheets(story, driven)])


def watch(replay_of: Callable[..., replay.Replay], job: str) -> tuple[replay.Replay, list[dict[str, Any]]]:
    """Replay until the job starts, is refused, or nothing more happens; return what was decided about it."""
    decisions: list[tuple[effects.Effect, float]] = []

    def note(effect: effects.Effect, now: float) -> None:
        if effect.gang.name == job:
            decisions.append((effect, now))

    running = replay_of(decided=note)
    while running.advance(1):
        if decisions and isinstance(decisions[-1][0], effects.Start | effects.Reject):
            break
        running.scored = running.machine.scoring  # The job's own submission updates the mix only after its decision.
    fleet = running.scored.topology
    return running, [replay.effect_to_log_entry(effect, now, fleet) for effect, now in decisions]


def before(driven: replay.Replay, job: str) -> snapshots.Snapshot:
    """Return the fleet as it was when the job's decision was made.

    Notes
    -----
    One event may start several gangs: those started with or after the job give back what they hold. Victims of a
    preemption for the job are gone already, as they were when its devices were chosen.
    """
    snapshot = driven.machine.snapshot.copy()
    placed_gangs = {gang.gang.name: gang for gang in driven.machine.placed_gangs}
    if job in placed_gangs:
        for gang in placed_gangs.values():
            if gang.decision >= placed_gangs[job].decision:
                for grant in gang.placement.grants:
                    snapshot.release(grant)
    return snapshot


def history(decisions: list[dict[str, Any]], submitted: float) -> sheet.Sheet:
    """Return what happened to the job, in order."""
    rows = [("submitted", comparison_sheets.moment(submitted), "")]
    shown = decisions if len(decisions) <= 2 * ENDS else [*decisions[:ENDS], *decisions[-ENDS:]]
    for line in shown:
        words = line.get("says") or f"on {line.get('domain', '?')}, decision {line.get('decision', '-')}"
        rows.append(
            (line["effect"].lower(), comparison_sheets.moment(line["t"]), f"{words} (because: {line['because']})")
        )
    left = len(decisions) - len(shown)
    note = f"{left} more reasons in between are left out." if left else ""
    return sheet.sheet("What happened", "<event|at|<words", rows, note)


def sheets(story: explanations.Explanation, driven: replay.Replay) -> list[sheet.Sheet]:
    """Return the decision as tables."""
    made = story.decision
    if isinstance(made, placements.Placement):
        facts = [
            ("placed", f"{len(made.grants)} of {made.gang.size} pods on {len(made.nodes)} nodes"),
            ("tightest domain", f"{made.level} {made.domain}"),
            (
                "predicted bandwidth",
                units.bandwidth(made.bandwidth_mb_s) + (" (links assumed)" if made.links_assumed else ""),
            ),
        ]
        nodes = driven.scored.topology.nodes
        where = [(str(rank), role.name, nodes[g.node].name, _devices(g)) for rank, role, g in made.members()]
        note = f"The first 16 of {len(where)} ranks." if len(where) > 16 else ""
        devices = sheet.sheet("Devices", "rank|<role|<node|<GPUs in rank order", where[:16], note)
    else:
        facts = [("refused", refusal_messages.summary(made))]
        devices = sheet.sheet("Devices", "<", [])
    return [
        sheet.sheet(f"Decision on {story.gang}, policy {story.policy}", "<figure|<value", facts),
        devices,
        _candidates("Compared domains", story.compared, TERMS),
        _candidates("Domains passed over", story.passed_over, ""),
    ]


def _devices(grant: snapshots.Grant) -> str:
    """Write the GPUs of a grant, with their share or partition."""
    gpus = ", ".join(map(str, grant.gpus)) or "none"
    if grant.partitions:
        return ", ".join(f"{gpu} (slices {mask:#x})" for gpu, mask in grant.partitions)
    return gpus if grant.milli in (0, snapshots.FULL) else f"{gpus} ({grant.milli} milli)"


def _candidates(title: str, candidates: tuple[placements.Candidate, ...], note: str) -> sheet.Sheet:
    rows = []
    for turn, candidate in enumerate(candidates):
        terms = ", ".join(f"{name} {number:,}" for name, number in candidate.terms)
        if not candidate.terms:
            place = "-"
        elif turn:
            place = f"runner-up {turn}"
        else:
            place = "chosen"
        rows.append((candidate.domain, candidate.level, place, candidate.refusal or terms or "first in the order"))
    return sheet.sheet(title, "<domain|<level|<place|<why", rows, note)


def as_dict(story: explanations.Explanation, decisions: list[dict[str, Any]], submitted: float) -> dict[str, Any]:
    """Return the decision for programs."""
    made = story.decision
    refused = (
        None
        if isinstance(made, placements.Placement)
        else {"reason": made.reason.value, "says": refusal_messages.summary(made)}
    )
    return {
        "gang": story.gang,
        "policy": story.policy,
        "submitted_s": submitted,
        "history": decisions,
        "placed": refused is None,
        "rejection": refused,
        "compared": [_candidate(c) for c in story.compared],
        "passed_over": [_candidate(c) for c in story.passed_over],
    }


def _candidate(candidate: placements.Candidate) -> dict[str, Any]:
    return {
        "domain": candidate.domain,
        "level": candidate.level,
        "terms": dict(candidate.terms),
        "refusal": candidate.refusal,
    }
