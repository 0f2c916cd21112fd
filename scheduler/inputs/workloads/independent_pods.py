"""Decides whether the pods of a Job work independently, as in a parameter sweep, so that none has to wait for another."""

from collections.abc import Mapping

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import names
from scheduler.inputs.workloads import disruptions, gang_specs, operators, well_known
from scheduler.inputs.workloads.groups import group_labels, group_rules

REQUIREMENTS = (
    names.GANG_NAME,
    names.MIN_MEMBER,
    names.REQUIRED_LEVEL,
    names.SEGMENT_SIZE,
    names.SPREAD_LEVEL,
    names.ALIKE,
    well_known.KUEUE_REQUIRED,
    well_known.KUEUE_SLICE_LEVEL,
    well_known.KUEUE_SLICE_LAYERS,
    well_known.KUEUE_MIN_PARALLELISM,  # Kueue lowers the parallelism after the gang's devices were reserved
)
"""Annotations that require something of several pods together, and so declare a gang."""

OF_WHOLE_JOB = (names.PREFERRED_LEVEL, names.SEPARATE_GPUS, names.TIME_LIMIT)
"""Annotations for which pods have to be placed or stopped as one gang, but need not start together."""


def runs_in_waves(spec: JsonObject) -> bool:
    """Return whether a Job's spec has more completions than parallelism, or is that of a work queue."""
    parallelism, completions = spec.get("parallelism"), spec.get("completions")
    if not isinstance(parallelism, int) or parallelism < 2:
        return False
    return completions > parallelism if isinstance(completions, int) else spec.get("completionMode") != "Indexed"


def start_alone(job: JsonObject, *others: Mapping[str, str]) -> bool:
    """Return whether each pod of a Job may start alone. `others` are the annotations of its pods or its owner."""
    spec = job.get("spec") or {}
    return runs_in_waves(spec) and not (_has_any(REQUIREMENTS, job, *others) or _declares_group(job))


def are_standalone(job: JsonObject, *others: Mapping[str, str]) -> bool:
    """Return whether a Job's pods may start alone, and no annotation applies to them as a whole."""
    return start_alone(job, *others) and not _has_any(OF_WHOLE_JOB, job, *others)


def declares_gang(job: JsonObject, *others: Mapping[str, str]) -> bool:
    """Return whether somebody has stated how many of a Job's pods must run together."""
    is_whole = disruptions.only_whole(job["spec"].get("scheduling") or {})
    return is_whole or _has_any((names.GANG_NAME, names.MIN_MEMBER), job, *others) or _declares_group(job)


def _has_any(keys: tuple[str, ...], job: JsonObject, *others: Mapping[str, str]) -> bool:
    every = gang_specs.annotations(job), gang_specs.annotations(job["spec"].get("template") or {}), *others
    return any(key in annotations for annotations in every for key in keys)


def _declares_group(job: JsonObject) -> bool:
    """Return whether a Job requests gang scheduling from Kubernetes or another scheduler.

    The pods do not show that, because Kubernetes, Volcano and KAI can generate a PodGroup for every Job.
    """
    scheduling, template = job["spec"].get("scheduling") or {}, job["spec"].get("template") or {}
    return bool(
        "gang" in (scheduling.get("schedulingPolicy") or {})
        or scheduling.get("schedulingConstraints")
        or group_rules.of_template(template)
        or group_labels.named(gang_specs.labels(template), gang_specs.annotations(template))
        or any(label in gang_specs.labels(template) for label in operators.registry().groups_by_label)
        or any(each.gang_minimum_of_job(gang_specs.annotations(job)) for each in operators.registry().schedulers)
    )
