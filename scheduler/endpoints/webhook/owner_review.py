"""The webhook that validates workload objects with pod templates, such as Jobs.

It denies ineffective or conflicting annotations, and warns if a workload may not survive an eviction.
Checking here reaches the user, whereas warnings about pods go only to their controller.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.common.http import admission_review
from scheduler.controller.messages import risk_messages
from scheduler.core.model import names
from scheduler.core.model.annotations import (
    InvalidAnnotationsError,
    find_misspelled_keys,
    parse_and_validate,
    warnings_about_ignored_annotations,
)
from scheduler.endpoints.webhook import admission
from scheduler.endpoints.webhook.pod_rules import ineffective_annotations
from scheduler.inputs.cluster import suspended_owners
from scheduler.inputs.workloads import gang_specs, operators, survival
from scheduler.inputs.workloads.groups import unread_keys

type Notes = dict[str, str]

ANNOTATIONS, LABELS = "annotations", "labels"

UNWATCHED = ("Deployment", "StatefulSet", "CronJob")
"""Kinds whose own labels and annotations the scheduler does not read."""


@dataclass(frozen=True, slots=True)
class PodTemplate:
    """A template in an object, such as ``spec.template``, with all annotations that hold for its pods."""

    place: str
    annotations: Notes
    spec: JsonObject

    @property
    def may_have_devices(self) -> bool:
        """Whether the template's pods may request Muster's devices."""
        return bool(self.spec.get("resourceClaims")) or ineffective_annotations.may_have_devices(
            self.annotations, self.spec
        )


@dataclass(frozen=True)
class _Permissions(gang_specs.Objects):
    """The cluster as a new workload finds it: nothing of the workload exists yet."""

    suspends_jobs: bool

    def may_suspend(self) -> bool:
        return self.suspends_jobs


def decided(
    body: bytes | bytearray, warn: admission.Warn = lambda _: (), may_suspend: bool = False
) -> tuple[bytes, admission.AdmissionVerdict]:
    """Validate the Muster annotations of a workload. Return the encoded AdmissionReview response and the verdict.

    Only new objects without a controller are denied; others get warnings. Raises `BadRequest` for a malformed review.
    """
    asked = admission_review.read(body)
    item = admission_review.whole(asked)
    name = item["metadata"].get("name") or item["metadata"].get("generateName", "") + "*"
    where = f"{asked.kind.kind} {asked.namespace}/{name}"
    problems, slips = tuple(_problems(item, where)), tuple(_misspelt(item, where))
    new = asked.operation == "CREATE" and not _is_controlled(item)
    if (problems or slips) and new:
        text = "; ".join((*slips, *problems))
        return admission_review.denied(asked.uid, text), admission.AdmissionVerdict(denied=text)
    unread_notes = dict.fromkeys(
        text
        for _, metadata in _metadata(item)
        for text in warnings_about_ignored_annotations(_map(metadata, ANNOTATIONS))
    )
    advice = _advice(asked.kind.kind, item, may_suspend) if new else ()
    lost = _lost_marks(item) if asked.kind.kind in UNWATCHED else ()
    shares = dict.fromkeys(
        text
        for pod in _templates(item, "", {})
        for text in unread_keys.on_template(pod.annotations, pod.spec.get("schedulerName"))
    )
    schedulers = dict.fromkeys(text for pod in _templates(item, "", {}) for text in warn(pod.spec))
    # Only warn, because denying an update could block a controller.
    warnings = (*problems, *schedulers, *shares, *unread_notes, *lost, *advice)
    return admission_review.allowed(asked.uid, (), warnings), admission.AdmissionVerdict(warnings=warnings)


def _misspelt(item: JsonObject, where: str) -> Iterator[str]:
    """Yield an error message for each annotation or label that looks like a typo of one of Muster's."""
    for place, metadata in _metadata(item):
        yield from map(
            str, find_misspelled_keys(_map(metadata, ANNOTATIONS), _map(metadata, LABELS), _place(where, place))
        )


def _problems(item: JsonObject, where: str) -> Iterator[str]:
    """Yield error messages for template annotations that conflict, or have no effect without devices."""
    templates = list(_templates(item, "", {}))
    for template in templates:
        try:
            parse_and_validate(template.annotations, _place(where, template.place))
        except InvalidAnnotationsError as error:
            yield str(error)
    if not any(template.may_have_devices for template in templates):
        everything = {key: text for template in templates for key, text in template.annotations.items()}
        yield from map(str, ineffective_annotations.faults(everything, where))


def _lost_marks(item: JsonObject) -> Iterator[str]:
    """Yield a warning for each Volcano or KAI key that is set on the owner, where Muster ignores it, but on no template."""
    own, *inner = (_map(metadata, LABELS) | _map(metadata, ANNOTATIONS) for _, metadata in _metadata(item))
    if any(template.may_have_devices for template in _templates(item, "", {})):
        keys = sorted(key for each in operators.registry().schedulers for key in each.owner_keys)
        lost = (key for key in keys if key in own and not any(key in each for each in inner))
        yield from (f"Muster does not read {key} here: set it on the pod template" for key in lost)


def _advice(kind: str, item: JsonObject, may_suspend: bool) -> list[str]:
    """Return a warning for each reason why a workload with devices may not survive an eviction."""
    known = operators.registry().workloads
    for operator in known.values() if item.get("spec") else ():
        if template := operator.find_embedded_workload_template({**item, "kind": kind}):
            return _advice(operator.kind, {"metadata": {}, **template}, may_suspend)
    if kind not in known or not any(pod.may_have_devices for pod in _templates(item, "", {})):
        return []
    # Whether the job's queue has Muster's check shows only later. If it has none, an Event gives the warning.
    is_queued = suspended_owners.QUEUE_NAME in gang_specs.labels(item)
    risks = survival.find_risks_of_owners([(known[kind], item)], (), _Permissions(may_suspend), is_queued)
    warnings = [risk_messages.describe(f"this {kind}", risk) for risk in dict.fromkeys(risks)]
    has_chosen = any(names.MAY_BORROW in pod.annotations for pod in _templates(item, "", {}))
    return [*warnings, risk_messages.WAITS_FOR_QUOTA] if warnings and not has_chosen else warnings


def _place(where: str, place: str) -> str:
    return f"{where}, {place}" if place else where


def _is_controlled(item: JsonObject) -> bool:
    return any(owner.get("controller") for owner in item["metadata"].get("ownerReferences") or ())


def _map(metadata: JsonObject, name: str) -> Notes:
    entries = metadata.get(name)
    return {key: str(value) for key, value in entries.items()} if isinstance(entries, dict) else {}


def _metadata(item: JsonObject, place: str = "") -> Iterator[tuple[str, JsonObject]]:
    """Yield (field path, metadata) for an object and every template nested in it."""
    metadata = item.get("metadata")
    if isinstance(metadata, dict):
        yield place, metadata
    for name, part in _parts(item):
        yield from _metadata(part, f"{place}.{name}".lstrip("."))


def _templates(item: JsonObject, place: str, above: Notes) -> Iterator[PodTemplate]:
    """Yield each nested pod template, with its annotations merged over those of the enclosing objects."""
    metadata = item.get("metadata") or {}
    notes = above | _map(metadata, ANNOTATIONS)
    spec = item.get("spec")
    if isinstance(spec, dict) and "containers" in spec:
        label = _map(metadata, LABELS).get(names.GANG_NAME)
        yield PodTemplate(place, {names.GANG_NAME: label, **notes} if label else notes, spec)
        return
    for name, part in _parts(item):
        yield from _templates(part, f"{place}.{name}".lstrip("."), notes)


def _parts(item: JsonObject) -> Iterator[tuple[str, JsonObject]]:
    for name, value in item.items():
        if isinstance(value, dict) and name not in ("metadata", "status"):
            yield name, value
        elif isinstance(value, list):
            yield from ((f"{name}[{index}]", part) for index, part in enumerate(value) if isinstance(part, dict))
