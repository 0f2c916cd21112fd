"""``muster-sim replay --audit``: check the decision log of a live scheduler, and decide it again."""

from collections.abc import Sequence
from pathlib import Path

import click

from scheduler.model import reasons
from scheduler.record import ledger, logs, replays

LISTED = 50
"""Violations, and differences, that are printed."""

LINE_LENGTH = 2000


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
    if not log.is_of_this_release:
        click.echo(f"release {log.head.release} wrote this log; only that release repeats it to the byte")
        other = len(replayed.differences)
        click.echo(f"today's rules decide {reasons.counted(other, 'event') if other else 'no event'} otherwise")
    elif replayed.difference is None:
        click.echo("every decision came out as it was written, byte for byte")
    _list([_in_words(difference) for difference in replayed.differences])
    return int(bool(violations or (log.is_of_this_release and replayed.differences)))


def _in_words(difference: replays.Difference) -> str:
    written, decided = difference.written[:LINE_LENGTH], difference.decided[:LINE_LENGTH]
    return f"event {difference.number} differs:\n  written {written}\n  decided {decided}"


def _list(texts: Sequence[str]) -> None:
    for text in texts[:LISTED]:
        click.echo(text)
    if len(texts) > LISTED:
        click.echo(f"and {len(texts) - LISTED} more")
