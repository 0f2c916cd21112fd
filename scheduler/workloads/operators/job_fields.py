"""Fields of a Job without which evicted pods use up its back-off limit, or come back after growing pauses.

Only the author of the Job can write them, and only before it is created.
"""

from collections.abc import Mapping
from typing import Any

DISRUPTED = "DisruptionTarget"
"""The condition of pods that are evicted."""

POLICY = f"podFailurePolicy.rules: [{{action: Ignore, onPodConditions: [{{type: {DISRUPTED}}}]}}]"
NEVER = "restartPolicy: Never (a podFailurePolicy needs it)"
PER_INDEX = "backoffLimitPerIndex"


def missing(spec: Mapping[str, Any]) -> tuple[str, ...]:
    """Return what the spec of a Job lacks."""
    lacks = []
    rules = (spec.get("podFailurePolicy") or {}).get("rules") or ()
    if not any(rule.get("action") == "Ignore" and _disrupted(rule) for rule in rules):
        lacks.append(POLICY)
        if ((spec.get("template") or {}).get("spec") or {}).get("restartPolicy") == "OnFailure":
            lacks.append(NEVER)
    if spec.get("completionMode") == "Indexed" and spec.get("backoffLimitPerIndex") is None:
        lacks.append(PER_INDEX)
    return tuple(lacks)


def _disrupted(rule: Mapping[str, Any]) -> bool:
    return any(condition.get("type") == DISRUPTED for condition in rule.get("onPodConditions") or ())
