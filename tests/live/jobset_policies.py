"""What a JobSet does when one of its pods is lost."""

from tests.live import work

WHOLE = {"machines": work.job_spec(8), "trays": work.job_spec(4, "four")}
SURVIVES = {
    "backoffLimitPerIndex": 6,
    "maxFailedIndexes": 0,
    "podFailurePolicy": {"rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]},
}
"""Fields by which an eviction is no failure of a Job, and its pods come back within seconds."""
