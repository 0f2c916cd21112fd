"""JSON of AdmissionReview, version 1, for objects of any kind and for their changes."""

from typing import Any

import msgspec

from scheduler.common.http import admission_review, extender_messages

MAX_BYTES = 8 << 20
"""The API server takes bodies of 3 MiB, and a review of a change holds the object twice."""

type Operation = dict[str, Any]


class User(msgspec.Struct, gc=False):
    """Who sent the request to the API server."""

    username: str = ""


class ReviewRequest(msgspec.Struct, rename="camel"):
    """The request of an AdmissionReview. The response has to repeat its `uid`."""

    uid: str
    namespace: str = ""
    operation: str = ""
    sub_resource: str = ""
    dry_run: bool | None = None
    user_info: User = msgspec.field(default_factory=User)
    object: msgspec.Raw = msgspec.Raw(b"null")
    old_object: msgspec.Raw = msgspec.Raw(b"null")


class _Envelope(msgspec.Struct, rename="camel"):
    api_version: str
    kind: str
    request: ReviewRequest


def read(body: bytes | bytearray) -> ReviewRequest:
    """Read the question.

    Raises
    ------
    BadRequest
    """
    envelope = decoded(body, _Envelope, "body")
    if (envelope.api_version, envelope.kind) != (admission_review.API_VERSION, admission_review.KIND):
        kind = f"{envelope.api_version[:80]} {envelope.kind[:80]}"
        raise extender_messages.BadRequest(
            f"body: {kind} is not {admission_review.API_VERSION} {admission_review.KIND}; set admissionReviewVersions: [v1]"
        )
    return envelope.request


def decoded[Object](text: bytes | bytearray | msgspec.Raw, kind: type[Object], place: str) -> Object:
    """Read one object; `place` is its name in messages.

    Raises
    ------
    BadRequest
    """
    try:
        return msgspec.json.decode(text, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise extender_messages.BadRequest(f"{place}: {error}") from None


def refused(uid: str, message: str, code: int = 403, reason: str = "Forbidden") -> bytes:
    """Encode that the object may not pass."""
    return admission_review.denied(uid, message, code, reason)
