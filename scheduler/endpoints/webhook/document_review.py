"""The webhook that validates muster.dev custom resources with the same checks as the control loop."""

from scheduler.common import bad_input
from scheduler.common.http import admission_review, extender_messages
from scheduler.controller.documents import interfaces, objects, registry
from scheduler.core.model import names

type Present = tuple[interfaces.Loop, interfaces.InForce]
"""The control loop of this replica, and its documents."""


def decided(present: Present | None, body: bytes | bytearray) -> bytes:
    """Validate a muster.dev custom resource, and return the encoded AdmissionReview response.

    If `present` is None (not synced yet), checks against other objects are skipped. Raises `BadRequest` for a malformed
    review.
    """
    asked = admission_review.read(body)
    kind = next((kind for kind in registry.RESOURCES if kind.name == asked.kind.kind), None)
    if kind is None or asked.kind.group != names.GROUP:  # during an upgrade, the rule may be newer than this replica
        return admission_review.allowed(asked.uid)
    try:
        item = admission_review.whole(asked)
    except (KeyError, TypeError) as error:
        raise extender_messages.BadRequest("request.object: it has no metadata") from error
    name = item["metadata"]["name"] or f"{item['metadata'].get('generateName', '')}xxxxx"  # length of a generated name
    try:
        value = kind.read_object(name, objects.spec_of(item))
        if present is None:
            return admission_review.allowed(asked.uid)
        loop, in_force = present
        kind.check(name, value, {other: each for other, each in in_force.objects(kind).items() if other != name})
        return admission_review.allowed(asked.uid, warnings=kind.admit(loop, name, value))
    except bad_input.BadInput as error:
        return admission_review.denied(asked.uid, kind.refusal(name, error))
