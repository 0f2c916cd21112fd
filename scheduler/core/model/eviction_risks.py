"""The ways in which an eviction can end a workload, fail it, or lose a part of its work."""

from enum import StrEnum


class Risk(StrEnum):
    """Why a workload may not survive an eviction. Decision logs store the values, so they never change."""

    NONE = ""
    NOT_RECREATED = "NotRecreated"
    SESSION = "Session"
    WORK_QUEUE = "WorkQueue"
    FAILURE_RULE = "FailureRule"
    JOB_RETRIES = "JobRetries"
    STAGES = "Stages"
    RESUBMITTED = "Resubmitted"
    RESTART_POLICY = "RestartPolicy"
    RUN_POLICY_RETRIES = "RunPolicyRetries"
    RAY_JOB_RETRIES = "RayJobRetries"
    DEADLINE = "Deadline"
    RUN_TIME = "RunTime"
