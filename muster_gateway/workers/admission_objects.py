"""Keeps the objects of ``policy manifests`` in step with the policy, and reports those that differ from it.

Only the conditions of the requirements are written. Creating objects or changing mutating policies would need
permissions with which the gateway could alter any object of the cluster.
"""

import asyncio
import contextlib
import math
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

import prometheus_client
import structlog

from muster_gateway.admission import api_server_policies
from muster_gateway.policies.policy_documents import GatewayPolicy
from muster_gateway.workers import certificates
from scheduler.common.admission_names import APPROVALS, POOLS, REQUIREMENTS
from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict

COMPARE_S = 30.0
PROPAGATION_S = 180.0
"""Another replica may have a new policy this much earlier. What it wrote must not be undone meanwhile."""

POLICY, BINDING = "ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"
WEBHOOK = "ValidatingWebhookConfiguration"
PLURALS = {
    POLICY: "validatingadmissionpolicies",
    BINDING: "validatingadmissionpolicybindings",
    WEBHOOK: "validatingwebhookconfigurations",
    "MutatingAdmissionPolicy": "mutatingadmissionpolicies",
    "MutatingAdmissionPolicyBinding": "mutatingadmissionpolicybindings",
    "MutatingWebhookConfiguration": "mutatingwebhookconfigurations",
}
UNCOMPARED = ("apiVersion", "kind", "clientConfig", "timeoutSeconds")

type Objects = Mapping[tuple[str, str], JsonDict]
"""By kind and name."""

log = structlog.get_logger()


def drift_gauge(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Gauge:
    """Return the metric of the differences."""
    return prometheus_client.Gauge(
        "muster_gateway_admission_drift",
        "Admission objects that are missing, left over or different from the policy in effect; 1 if Muster cannot check.",
        registry=registry,
    )


@dataclass(slots=True, eq=False)
class AdmissionObjects:
    """Reconciles the objects for a gateway that runs in `namespace`."""

    api: client.Client
    namespace: str
    _applied: GatewayPolicy | None = field(default=None, init=False)
    _agreed_at: float = field(default=-math.inf, init=False)

    async def run(self, current: Callable[[], GatewayPolicy], count: Callable[[int], None]) -> None:
        """Reconcile after each change of the policy and every `COMPARE_S`, until cancelled."""
        logged: list[str] = []
        while True:
            policy, now = current(), time.monotonic()
            try:
                problems = await self.reconcile(policy, now)
            except errors.FAILED as error:
                problems = [f"they can't be read or updated: {error}"]
            count(len(problems))
            if problems and problems != logged:
                log.warning("the admission objects do not follow the policy", problems=problems)
            logged = problems
            while current() is policy and time.monotonic() < now + COMPARE_S:
                await asyncio.sleep(0.5)

    async def reconcile(self, policy: GatewayPolicy, now: float) -> list[str]:
        """Update the requirements, and return the differences that remain."""
        present = await self._read()
        for hook in present.get((WEBHOOK, REQUIREMENTS), {}).get("webhooks", ()):
            if (owner := hook["clientConfig"].get("service", {}).get("namespace", self.namespace)) != self.namespace:
                return [f"they belong to the gateway in namespace {owner}"] if policy.spec.requirements else []
        wanted = _wanted(policy, self.namespace, present)
        patches = dict(_patches(wanted, present))
        if not patches or policy is not self._applied or now - self._agreed_at >= PROPAGATION_S:
            for kind, patch in patches.items():
                path = paths.of(paths.ADMISSION, PLURALS[kind], name=REQUIREMENTS)
                present[kind, REQUIREMENTS] = await self.api.patch(path, patch, client.JSON_PATCH)
                log.info("the requirements for pods are updated", kind=kind)
            self._applied, self._agreed_at = policy, now
        return list(_differences(policy, wanted, present))

    async def _read(self) -> dict[tuple[str, str], JsonDict]:
        present = {}
        for kind, plural in PLURALS.items():
            with contextlib.suppress(errors.NotFound):  # mutating policies came with Kubernetes 1.36
                for item in (await self.api.list(paths.of(paths.ADMISSION, plural)))[0]:
                    name = item["metadata"]["name"]
                    if name == REQUIREMENTS or name.startswith(POOLS) or (kind, name) == (WEBHOOK, APPROVALS):
                        present[kind, name] = item
        return present


async def read_called_webhooks(api: client.Client) -> list[JsonDict]:
    """Return the gateway's registered webhooks, except one whose condition matches no pod because nothing is required."""
    reads = (api.get(paths.of(paths.ADMISSION, plural, name=name)) for plural, name in certificates.WEBHOOKS)
    configurations = await asyncio.gather(*map(errors.ignore_not_found, reads))
    return [
        hook
        for configuration in filter(None, configurations)
        for hook in configuration.get("webhooks") or ()
        if all(condition["expression"] != api_server_policies.NEVER for condition in hook.get("matchConditions") or ())
    ]


def _wanted(policy: GatewayPolicy, namespace: str, present: Objects) -> Objects:
    """Return what ``policy manifests`` prints now, for each value of ``--by`` that was applied."""
    by_policies = (POLICY, REQUIREMENTS) in present or (WEBHOOK, APPROVALS) not in present
    # The webhook may leave checks to the admission policy only if that is in force.
    is_bound = {(POLICY, REQUIREMENTS), (BINDING, REQUIREMENTS)} <= present.keys()
    by_webhooks = (WEBHOOK, APPROVALS) in present or ((WEBHOOK, REQUIREMENTS) in present and not is_bound)
    made = api_server_policies.policies(policy, namespace) if by_policies else []
    made += api_server_policies.webhooks(policy, namespace, signatures_only=not by_webhooks)
    return {(item["kind"], item["metadata"]["name"]): item for item in made}


def _patches(wanted: Objects, present: Objects) -> Iterator[tuple[str, list[JsonDict]]]:
    if item := present.get((POLICY, REQUIREMENTS)):
        spec = wanted[POLICY, REQUIREMENTS]["spec"]
        if stale := [
            key for key in ("matchConditions", "variables", "validations") if item["spec"].get(key) != spec[key]
        ]:
            yield POLICY, [{"op": "add", "path": f"/spec/{key}", "value": spec[key]} for key in stale]
    if hooks := present.get((WEBHOOK, REQUIREMENTS), {}).get("webhooks"):
        conditions = wanted[WEBHOOK, REQUIREMENTS]["webhooks"][0]["matchConditions"]
        if hooks[0].get("matchConditions") != conditions:
            yield WEBHOOK, [{"op": "add", "path": "/webhooks/0/matchConditions", "value": conditions}]


def _differences(policy: GatewayPolicy, wanted: Objects, present: Objects) -> Iterator[str]:
    required = policy.spec.requirements
    if not present and not required:  # a policy may list pools just for their prices
        return
    needs_webhook = (POLICY, REQUIREMENTS) not in wanted or any(item.image_keys for item in required)
    for (kind, name), item in wanted.items():
        if (kind, name) in present:
            if not _contains(present[kind, name], item):
                yield f"{kind}/{name} differs: apply `muster-gateway policy manifests`"
        elif name != REQUIREMENTS or (required and (kind != WEBHOOK or needs_webhook)):
            yield f"{kind}/{name} is missing: apply `muster-gateway policy manifests`"
    for kind, name in sorted(present.keys() - wanted.keys()):
        yield f"{kind}/{name} is left over: delete it"


def _contains(present: Any, wanted: Any) -> bool:
    """Return whether a stored value has all of a generated one; the API server adds defaults."""
    if isinstance(wanted, dict) and isinstance(present, dict):
        return all(_contains(present.get(key), value) for key, value in wanted.items() if key not in UNCOMPARED)
    if isinstance(wanted, list) and isinstance(present, list):
        return len(present) == len(wanted) and all(map(_contains, present, wanted, strict=False))
    return bool(present == wanted)
