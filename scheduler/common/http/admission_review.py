"""Decode AdmissionReview v1 requests and encode their responses.

The pod is never re-encoded, which would lose unknown fields. A response carries only a JSON patch.
"""

import base64
import textwrap
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from scheduler.common.http import extender_messages

API_VERSION = "admission.k8s.io/v1"
KIND = "AdmissionReview"

MAX_BYTES = 4 * 1024 * 1024
"""The API server accepts request bodies of up to 3 MiB, and the review's envelope adds a little."""

WARNING_LENGTH = 120
"""The length that Kubernetes recommends, in characters. A longer warning continues in the next one."""

MAX_WARNINGS = 8

MAX_LINES = 4
"""The lines of one warning. With more, all together could exceed the 4096 characters that the API server passes on."""


class Owner(msgspec.Struct, gc=False):
    """An owner reference."""

    kind: str = ""
    name: str = ""
    controller: bool | None = None


class Metadata(msgspec.Struct, rename="camel"):
    """The pod's metadata. `name` is empty until the API server has generated it from `generate_name`."""

    name: str = ""
    generate_name: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    owner_references: list[Owner] | None = None


class Gate(msgspec.Struct, gc=False):
    """A scheduling gate."""

    name: str


class Spec(msgspec.Struct, rename="camel"):
    """The pod spec fields that determine whether the webhook gates the pod."""

    node_name: str = ""
    containers: list[extender_messages.Container] | None = None
    init_containers: list[extender_messages.Container] | None = None
    scheduling_gates: list[Gate] | None = None
    resource_claims: list[extender_messages.PodClaim] | None = None
    scheduler_name: str | None = None


class Pod(msgspec.Struct):
    """The pod that is being created."""

    metadata: Metadata
    spec: Spec


class GroupKind(msgspec.Struct, gc=False):
    """The kind of the object under review."""

    group: str = ""
    version: str = ""
    kind: str = ""


class ReviewRequest(msgspec.Struct, rename="camel"):
    """An AdmissionRequest. The response echoes `uid`, and `object` is left undecoded."""

    uid: str
    kind: GroupKind
    namespace: str = ""
    operation: str = ""
    dry_run: bool | None = None
    sub_resource: str = ""
    object: msgspec.Raw = msgspec.Raw(b"null")


class Envelope(msgspec.Struct, rename="camel"):
    """The AdmissionReview that wraps a request."""

    api_version: str
    kind: str
    request: ReviewRequest


class Status(msgspec.Struct):
    """Why a pod is refused; `message` is what the user reads."""

    code: int
    reason: str
    message: str


class Answer(msgspec.Struct, rename="camel", omit_defaults=True):
    """An AdmissionResponse."""

    uid: str
    allowed: bool
    patch_type: str | None = None
    patch: str | None = None
    status: Status | None = None
    warnings: list[str] | None = None


class Reply(msgspec.Struct, rename="camel"):
    """The AdmissionReview that wraps a response."""

    response: Answer
    api_version: str = API_VERSION
    kind: str = KIND


_ENVELOPE = msgspec.json.Decoder(Envelope)
_POD = msgspec.json.Decoder(Pod)
_OBJECT = msgspec.json.Decoder(dict[str, Any])


def read(body: bytes | bytearray) -> ReviewRequest:
    """Decode an AdmissionReview v1 body and return its request. Raises `BadRequest` for anything else."""
    envelope = extender_messages.decode(_ENVELOPE, body, "body")
    if (envelope.api_version, envelope.kind) != (API_VERSION, KIND):
        got = f"{envelope.api_version[:80]} {envelope.kind[:80]}"
        raise extender_messages.BadRequest(
            f"body: {got} is not {API_VERSION} {KIND}; set admissionReviewVersions: [v1]"
        )
    return envelope.request


def pod(asked: ReviewRequest) -> Pod:
    """Decode the pod fields that the webhook needs. Raises `BadRequest` if the object is not a valid v1 Pod."""
    kind = asked.kind
    if (kind.group, kind.version, kind.kind) != ("", "v1", "Pod"):
        got = f"{kind.group[:80]}/{kind.version[:80]} {kind.kind[:80]}"
        raise extender_messages.BadRequest(f"request.kind: {got} is no v1 Pod; let the webhook's rules name pods only")
    return extender_messages.decode(_POD, asked.object, "request.object")


def from_whole(obj: Mapping[str, Any]) -> Pod:
    """Extract the fields that the webhook needs from a fully decoded pod."""
    return msgspec.convert(obj, Pod)


def whole(asked: ReviewRequest) -> dict[str, Any]:
    """Return the pod with all its fields, its namespace filled in (controllers leave it to the request)."""
    obj = extender_messages.decode(_OBJECT, asked.object, "request.object")
    metadata = obj["metadata"]
    metadata["namespace"] = asked.namespace
    metadata.setdefault("name", "")
    return obj


def allowed(uid: str, patch: Sequence[Mapping[str, Any]] = (), warnings: Sequence[str] = ()) -> bytes:
    """Encode a response that admits the object, with an optional JSON patch and warnings."""
    wrapped = (
        textwrap.wrap(each, WARNING_LENGTH, break_on_hyphens=False, break_long_words=False)
        for each in warnings[:MAX_WARNINGS]
    )
    answer = Answer(
        uid, True, warnings=[line[:WARNING_LENGTH] for lines in wrapped for line in lines[:MAX_LINES]] or None
    )
    if patch:
        answer.patch_type = "JSONPatch"
        answer.patch = base64.b64encode(extender_messages.encode(patch)).decode()
    return extender_messages.encode(Reply(answer))


def denied(uid: str, message: str, code: int = 422, reason: str = "Invalid") -> bytes:
    """Encode a response that denies the object."""
    return extender_messages.encode(Reply(Answer(uid, False, status=Status(code, reason, message))))
