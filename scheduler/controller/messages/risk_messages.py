"""Explains why a workload may not survive an eviction, and what would make it survive."""

from typing import NamedTuple

from scheduler.core.model import names
from scheduler.core.model.eviction_risks import Risk

IGNORING_RULE = "{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}"


WAITS_FOR_QUOTA = (
    f'if its tenant has a quota, it may wait instead of borrowing GPUs, unless you set {names.MAY_BORROW}: "true"'
)


class Advice(NamedTuple):
    """A clause that can follow "because", and a command."""

    problem: str
    remedy: str


ADVICE = {
    Risk.NOT_RECREATED: Advice("nothing would start its work again", "run it as a Job"),
    Risk.SESSION: Advice("a notebook or a sandbox loses the state in its memory", "stop other workloads of its tenant"),
    Risk.WORK_QUEUE: Advice(
        "a Job without completions recreates no pod once another has succeeded", "set the Job's completions"
    ),
    Risk.FAILURE_RULE: Advice(
        "its podFailurePolicy fails it on an evicted pod", f"add {IGNORING_RULE} before its FailJob rule"
    ),
    Risk.JOB_RETRIES: Advice(
        "evicted pods would use up its retries",
        f"add podFailurePolicy.rules: [{IGNORING_RULE}] and restartPolicy: Never",
    ),
    Risk.STAGES: Advice(
        "the stages that keep running can crash without the evicted one", "raise failurePolicy.maxRestarts"
    ),
    Risk.RESUBMITTED: Advice(
        "Prefect ends a Job without retries and submits its flow again", "set Prefect's backoff_limit to more than 0"
    ),
    Risk.RESTART_POLICY: Advice(
        "its restartPolicy treats an evicted pod as a failure of the job",
        "set restartPolicy: OnFailure, or ExitCode in an XGBoostJob",
    ),
    Risk.RUN_POLICY_RETRIES: Advice("it has too few retries left", "raise runPolicy.backoffLimit"),
    Risk.RAY_JOB_RETRIES: Advice(
        "a RayJob can fail when it loses a worker, and it has no retry left",
        "raise the RayJob's backoffLimit and request no GPUs for its head",
    ),
    Risk.DEADLINE: Advice(
        "its activeDeadlineSeconds keeps running while it waits",
        f"replace that deadline with the annotation {names.TIME_LIMIT}",
    ),
    Risk.RUN_TIME: Advice(
        "Kueue's maximum execution time includes the work that is lost",
        f"replace that limit with the annotation {names.TIME_LIMIT}",
    ),
}


def describe(subject: str, risk: Risk) -> str:
    """Format the warning about a workload that may not survive an eviction."""
    return f"{subject} may not survive an eviction, because {ADVICE[risk].problem}: {ADVICE[risk].remedy}"
