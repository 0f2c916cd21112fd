"""How a job that runs without Muster would fare worse with it, as `assess`, `doctor` and `report` word it."""

from typing import Literal, NamedTuple

from scheduler.controller.messages import refusal_messages
from scheduler.core.model import gangs, names, reasons

type Code = Literal["NeverStarts", "Invalid", "StaysPartlyStarted", "WaitsForAllPods", "DoesNotPreempt"]

INDEPENDENT = f'if its pods are independent, annotate it with {names.MIN_MEMBER}: "1"'


class Difference(NamedTuple):
    code: Code
    message: str
    remedy: str


PARTLY_STARTED = Difference(
    "StaysPartlyStarted",
    "would stay partly started",
    f"suspend and resume it after you label its namespace; {INDEPENDENT}",
)

DOES_NOT_PREEMPT = Difference(
    "DoesNotPreempt",
    "would wait for lower-priority pods, because kube-scheduler does not preempt for gated pods",
    "run Muster's scheduler with --preempt execute",
)


def never_starts(rejection: reasons.Rejection) -> Difference:
    """Describe a job of which kube-scheduler starts pods, although its gang does not fit on empty nodes."""
    remedy = f"{INDEPENDENT}; otherwise request less, or add nodes"
    if rejection.reason is reasons.Reason.NO_SUCH_LEVEL:
        remedy = "label the nodes with that topology level, or make it a preferred one"
    elif rejection.level not in ("", "cluster"):
        remedy = f"relax its topology constraint on {rejection.level}, request less, or add nodes"
    return Difference("NeverStarts", f"would never start on these nodes: {refusal_messages.text(rejection)}", remedy)


def invalid(problem: str) -> Difference:
    """Describe a job whose spec Muster rejects."""
    return Difference("Invalid", f"would be rejected: {problem}", "correct that, or leave its namespace unlabelled")


def waits_for_all(gang: gangs.Gang) -> Difference:
    """Describe a job whose pods ran in turn, but which Muster takes for a gang."""
    return Difference(
        "WaitsForAllPods",
        f"ran its pods one after another, but would wait until {gang.min_pods_to_start} pods fit at once",
        INDEPENDENT,
    )
