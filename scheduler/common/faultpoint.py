"""Places at which a test can kill a program as a power cut would.

Inert unless the environment variable ``MUSTER_FAULT_POINT`` names one: ``claim-allocated`` kills the process with
SIGKILL the first time that this point is reached, ``claim-allocated:3`` the third time. Nothing is cleaned up then.
"""

import os
import signal
from collections import Counter

VARIABLE = "MUSTER_FAULT_POINT"

POINTS = (
    # Starting a gang or replacing its missing pods. Standalone pods have no GangPlacement.
    "record-written",
    "status-written",
    "claim-protected",
    "claim-allocated",
    "pod-released",
    # A rollback.
    "claim-taken-back",
    "claim-unprotected",
    "record-cleared",
    # Waiting and finished gangs.
    "state-recorded",
    "record-deleted",
    "gate-dropped",
    # An eviction.
    "pod-marked",
    "pod-untracked",
    "pod-deleted",
    "job-suspended",
    "job-resumed",
    # A new leader.
    "recovery-stamped",
    # Kueue.
    "check-activated",
    "check-answered",
)
"""The scheduler's fault points: one after each kind of API write, except Events and the Lease."""

_reached: Counter[str] = Counter()


def reach(name: str) -> None:
    """Kill this process with SIGKILL if `MUSTER_FAULT_POINT` selects this occurrence of the fault point `name`."""
    wanted = os.environ.get(VARIABLE)
    if not wanted:
        return
    point, _, turn = wanted.partition(":")
    if point != name:
        return
    _reached[name] += 1
    if _reached[name] == int(turn or 1):
        os.kill(os.getpid(), signal.SIGKILL)
