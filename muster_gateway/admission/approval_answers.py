"""Checks an answer to an Approval: a user gives it once, under their own name, and not for their own request.

``deploy/gateway/approvals.yaml`` says the same in CEL.
"""

import msgspec


class Spec(msgspec.Struct):
    """The part of an Approval's spec that names the requester."""

    principal: str = ""
    actors: list[str] | None = None


class Status(msgspec.Struct):
    """The approver's answer in an Approval's status."""

    state: str = ""
    by: str = ""
    at: str = ""
    reason: str = ""


class Approval(msgspec.Struct):
    """The fields of an Approval object that the webhook reads."""

    spec: Spec
    status: Status | None = None


def fault(former: Approval, approval: Approval, user: str) -> str:
    """Return why a user may not change an Approval in this way, "" where that is all right."""
    if approval.status == former.status:
        return ""
    if former.status is not None:
        return "it is answered already"
    if approval.status is not None and approval.status.by != user:
        return f"status.by is '{approval.status.by}', but it is {user} who answers"
    if any(is_same(identity, user) for identity in (former.spec.principal, *(former.spec.actors or ()))):
        return f"{user} asked for it, somebody else has to answer"
    return ""


def is_same(identity: str, user: str) -> bool:
    """Return whether an identity at the gateway is that of a user of the API server.

    Users of an identity provider are issuer and subject at the gateway. The API server may call them by the subject alone.
    """
    if identity == user or identity.endswith(f"#{user}"):
        return True
    parts = user.split(":")
    is_account = user.startswith("system:serviceaccount:") and len(parts) == 4
    return is_account and identity.startswith("spiffe://") and identity.endswith(f"/ns/{parts[2]}/sa/{parts[3]}")
