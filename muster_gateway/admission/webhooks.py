"""The admission webhooks: they label the pods of pools, and validate pods and answers to Approvals.

Each verdict is on record before it is given. A dry run leaves no record.
"""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from starlette.requests import ClientDisconnect, Request
from starlette.responses import PlainTextResponse, Response
from starlette.routing import Route

from muster_gateway.admission import api_server_policies, approval_answers, gpu_requirements, pool_members, reviews
from muster_gateway.admission.pods import Pod
from muster_gateway.admission.reviews import ReviewRequest
from muster_gateway.policies.compiled_policies import CompiledPolicy
from scheduler.common.http import admission_review, extender_messages, registered_paths, request_bodies
from scheduler.core.model import names


class Signatures(Protocol):
    """Checks signatures of images."""

    async def fault(self, image: str, keys: Sequence[str]) -> str:
        """Return why an image, named by its digest, is not signed with one of the keys; "" where it is."""


class NoSignatures:
    """Replaces the signature check where no signatures are available."""

    async def fault(self, image: str, keys: Sequence[str]) -> str:
        """Return why the image is rejected."""
        return "its signature can't be checked, because no verification is configured"


@dataclass(slots=True, eq=False)
class Webhooks:
    """The HTTP handlers of the admission webhooks.

    Attributes
    ----------
    append : callable
        Returns when a record is on disk: `append` of the journal.
    policy : CompiledPolicy or None
        None until the first one was read.
    selectors : mapping
        The labels that each InferencePool selects.
    registered : RegisteredPaths or None
        The only paths at which they answer. None without an API server.
    """

    append: Callable[[Mapping[str, Any]], Awaitable[None]]
    signatures: Signatures = field(default_factory=NoSignatures)
    policy: CompiledPolicy | None = None
    selectors: pool_members.Selectors = field(default_factory=dict)
    registered: registered_paths.RegisteredPaths | None = None

    def load(self, published: Mapping[str, Any]) -> None:
        """Take over the pools of topic ``endpoints``."""
        self.selectors = {name: pool.get("selector") or {} for name, pool in published["pools"].items()}

    def routes(self) -> list[Route]:
        """Return them."""
        return [
            Route(api_server_policies.MUTATE_PATH, self.mutate_pods, methods=["POST"]),
            Route(api_server_policies.VALIDATE_PATH, self.validate_pods, methods=["POST"]),
            Route(api_server_policies.APPROVALS_PATH, self.validate_approvals, methods=["POST"]),
        ]

    async def mutate_pods(self, request: Request) -> Response:
        """Give the pods of a pool its tenant, priority class and a decision id."""
        return await self._answer(request, self._marked)

    async def validate_pods(self, request: Request) -> Response:
        """Refuse pods that lack what their namespace requires."""
        return await self._answer(request, self._validated)

    async def validate_approvals(self, request: Request) -> Response:
        """Refuse answers in the name of others, second answers, and those of the user who asked."""
        return await self._answer(request, _answered)

    async def _answer(
        self, request: Request, decide: Callable[[ReviewRequest, CompiledPolicy], Awaitable[bytes]]
    ) -> Response:
        """Answer a review. Any status but 200 means that the webhook failed, and its registration says what follows."""
        if self.registered is not None and not await self.registered.includes(request.scope["path"]):
            return PlainTextResponse(registered_paths.REFUSAL, 403)
        if self.policy is None:
            return PlainTextResponse("no policy was read yet", 503)
        try:
            asked = reviews.read(await request_bodies.read(request, reviews.MAX_BYTES))
            return Response(await decide(asked, self.policy), media_type="application/json")
        except extender_messages.BadRequest as error:
            return PlainTextResponse(str(error), 400)
        except ClientDisconnect:
            return PlainTextResponse("the client closed the connection before its body was whole", 400)

    async def _marked(self, asked: ReviewRequest, policy: CompiledPolicy) -> bytes:
        if asked.operation != "CREATE" or asked.sub_resource:
            return admission_review.allowed(asked.uid)
        pod = reviews.decoded(asked.object, Pod, "request.object")
        pool = pool_members.pool_of(pod, asked.namespace, policy.document.spec.pools, self.selectors)
        if pool is None:
            return admission_review.allowed(asked.uid)
        verdict = _Verdict("pools", asked, pod, pool=pool.name, tenant=pool.tenant)
        if unlogged := await self._log(verdict, policy):
            return reviews.refused(asked.uid, unlogged, 503, "ServiceUnavailable")
        return admission_review.allowed(asked.uid, pool_members.patch(pod, pool, asked.uid))

    async def _validated(self, asked: ReviewRequest, policy: CompiledPolicy) -> bytes:
        if asked.operation not in ("CREATE", "UPDATE"):
            return admission_review.allowed(asked.uid)
        spec = policy.document.spec
        pod = reviews.decoded(asked.object, Pod, "request.object")
        former = reviews.decoded(asked.old_object, Pod, "request.oldObject") if asked.operation == "UPDATE" else None
        required = gpu_requirements.of_pod(pod, asked.namespace, spec)
        images = gpu_requirements.new_images(pod, former)
        if not required or not images:
            return admission_review.allowed(asked.uid)
        lacks = gpu_requirements.faults(pod, former, asked.namespace, spec)
        if not lacks:  # a registry need not be asked about a pod that is refused anyway
            for keys in filter(None, (item.image_keys for item in required)):
                reasons = {image: await self.signatures.fault(image, keys) for image in dict.fromkeys(images)}
                lacks += [f"image {image}: {reason}" for image, reason in reasons.items() if reason]
        message = gpu_requirements.message(pod, lacks) if lacks else ""
        tenant = (pod.metadata.labels or {}).get(names.TENANT, "")
        if unlogged := await self._log(_Verdict("requirements", asked, pod, message, tenant=tenant), policy):
            return reviews.refused(asked.uid, unlogged, 503, "ServiceUnavailable")
        return reviews.refused(asked.uid, message) if lacks else admission_review.allowed(asked.uid)

    async def _log(self, verdict: _Verdict, policy: CompiledPolicy) -> str:
        """Put a verdict on record; return why it can't be given, "" where it can."""
        if verdict.asked.dry_run:
            return ""
        try:
            await self.append(verdict.record(policy.digest, time.time()))
        except OSError as error:
            if policy.document.spec.degradation.log != "allow":
                return f"the verdict can't be logged: {error.strerror or error}"
        return ""


@dataclass(frozen=True, slots=True)
class _Verdict:
    """What becomes of a pod; `reason` says why it is refused."""

    rule: str
    asked: ReviewRequest
    pod: Pod
    reason: str = ""
    pool: str = ""
    tenant: str = ""

    def record(self, policy: str, now: float) -> dict[str, Any]:
        """Return what the log keeps."""
        asked, pod = self.asked, self.pod
        annotations = pod.metadata.annotations or {}
        return {
            "time": now,
            "decision": annotations.get(names.DECISION) or asked.uid,
            "hook": "admission",
            "outcome": "denied" if self.reason else "allowed",
            "rule": self.rule,
            "reason": self.reason,
            "policy": policy,
            "tenant": self.tenant,
            "traceparent": annotations.get(names.TRACEPARENT, ""),
            "principal": {"id": asked.user_info.username},
            "pod": f"{asked.namespace}/{pod.title}",
            "pool": self.pool,
            "review": {  # ``request`` is what the log's replay decides again
                "operation": asked.operation,
                "service_account": pod.spec.service_account_name,
                "runtime_class": pod.spec.runtime_class_name or "",
                "images": pod.images(),
            },
        }


async def _answered(asked: ReviewRequest, policy: CompiledPolicy) -> bytes:
    if asked.operation != "UPDATE":
        return admission_review.allowed(asked.uid)
    approval, former = (
        reviews.decoded(text, approval_answers.Approval, place)
        for text, place in ((asked.object, "request.object"), (asked.old_object, "request.oldObject"))
    )
    fault = approval_answers.fault(former, approval, asked.user_info.username)
    return reviews.refused(asked.uid, fault) if fault else admission_review.allowed(asked.uid)
