"""Everything that Muster decided in a session of tests, decided again from its logs."""

import time
from pathlib import Path

from scheduler.record import journals, replays


def replayed(audit: Path) -> str:
    """Replay every term of every start of Muster; return how much that was.

    Raises
    ------
    AssertionError
        A decision came out otherwise, or there is no log.
    """
    began = time.monotonic()
    replayed = [replays.replay(folder, term) for folder in sorted(audit.iterdir()) for term in journals.terms(folder)]
    events, starts = sum(replay.events for replay in replayed), sum(replay.starts for replay in replayed)
    for replay in replayed:
        assert replay.difference is None, f"log {replay.term}: {replay.difference}"
    assert replayed, f"{audit} has no decision log"
    took = time.monotonic() - began
    return f"{len(replayed)} decision logs, {events} events, {starts} starts: replayed byte for byte in {took:.1f} s"
