"""Read-only checks of the connectivity between Muster's components, and of node and device ownership."""

import asyncio
import datetime
import ssl
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

import aiohttp

from scheduler.common.apiserver import client, errors, paths, timestamps
from scheduler.core.model import names, reasons
from scheduler.programs.installation import device_protection, document_findings, node_findings, ownership_findings
from scheduler.programs.installation.findings import Finding

LEASE_SILENCE_S = 30.0
ANSWER_S = 10.0
WEBHOOKS = paths.ADMISSION, "mutatingwebhookconfigurations"


@dataclass(frozen=True, slots=True)
class Installation:
    """The location of an installation's objects. `succession_s` is how long to wait for a leader to be elected."""

    api: client.Client
    namespace: str
    service: str
    lease: str
    succession_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Extender:
    """The extender's URL, and a directory with kube-scheduler's `ca.crt`, `client.crt` and `client.key`."""

    url: str
    certificates: Path


async def reach(extender: Extender) -> Finding:
    """Probe the extender with kube-scheduler's client certificate. kube-scheduler itself ignores failures silently."""
    try:
        context = ssl.create_default_context(cafile=extender.certificates / "ca.crt")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # kube-scheduler accepts CAs without key identifiers
        context.load_cert_chain(extender.certificates / "client.crt", extender.certificates / "client.key")
        timeout = aiohttp.ClientTimeout(total=ANSWER_S)
        async with (
            aiohttp.ClientSession(timeout=timeout) as session,
            session.get(f"{extender.url}/readyz", ssl=context) as answer,
        ):
            if answer.status == 200:
                return Finding("extender", "ok", "kube-scheduler can reach Muster")
            problem = f"HTTP {answer.status}"
    except errors.UNANSWERED as error:
        problem = str(error) or type(error).__name__
    remedy = (
        "check certificates.source in the chart's values, and that pods can reach the port `extender` of the Service"
    )
    return Finding("extender", "fail", f"kube-scheduler gets no answer from {extender.url}: {problem}", remedy)


async def examine(installation: Installation, now: datetime.datetime) -> AsyncIterator[Finding]:
    """Run the health checks of the leader, CRDs, webhook, namespaces, configuration, DRA driver and device taints.

    A failed API request is yielded as a failing result too.
    """
    api = installation.api
    for subject, check in CHECKS:
        try:
            yield await check(installation, now)
        except errors.FAILED as error:
            yield unanswered(subject, error, api)
    try:
        async for finding in document_findings.examine(api, installation.namespace):
            yield finding
    except errors.FAILED as error:
        yield unanswered(document_findings.SUBJECT, error, api)
    subject = "driver"
    try:
        nodes = await node_findings.read(api, installation.namespace)
        for finding in node_findings.of(nodes, installation.namespace, now.timestamp()):
            yield finding
        subject = "ownership"
        for finding in ownership_findings.of(nodes, await device_protection.read(api), await _managed(api)):
            yield finding
    except errors.FAILED as error:
        yield unanswered(subject, error, api)


def unanswered(subject: str, error: Exception, api: client.Client) -> Finding:
    """Return the finding of a check whose request has failed; the API server's own message names a missing permission."""
    if isinstance(error, errors.ApiError):
        remedy = "ask an administrator for this RBAC permission, or to run this command"
        return Finding(subject, "fail", error.message, remedy if error.status in (401, 403) else "")
    return Finding(subject, "fail", f"no answer: {error}", f"check that {api.server} is reachable")


async def _leader(installation: Installation, now: datetime.datetime) -> Finding:
    """Check that the Lease has a live holder, retrying for `succession_s` because upgrades briefly leave none."""
    end = time.monotonic() + installation.succession_s
    while True:
        finding = await _lease(installation, now)
        if finding.verdict == "ok" or time.monotonic() >= end:
            return finding
        await asyncio.sleep(min(1.0, installation.succession_s))


async def has_leader(api: client.Client, namespace: str) -> bool:
    """Return whether a replica of the scheduler in a namespace renews the Lease."""
    installation = Installation(api, namespace, "muster-scheduler", "muster-scheduler")
    return (await _lease(installation, datetime.datetime.now(datetime.UTC))).verdict == "ok"


async def _lease(installation: Installation, now: datetime.datetime) -> Finding:
    path = paths.of("coordination.k8s.io/v1", "leases", installation.namespace, installation.lease)
    remedy = f"kubectl -n {installation.namespace} logs deployment/{installation.service}"
    try:
        lease = (await installation.api.get(path)).get("spec") or {}
    except errors.NotFound:
        return Finding("leader", "fail", "no replica has become the leader yet", remedy)
    renewed = lease.get("renewTime")
    if not lease.get("holderIdentity") or not renewed:
        return Finding("leader", "fail", "no replica is the leader", remedy)
    if now.timestamp() - timestamps.seconds(renewed) > LEASE_SILENCE_S:
        return Finding("leader", "fail", f"{lease['holderIdentity']} has not renewed the Lease since {renewed}", remedy)
    return Finding("leader", "ok", f"replica {lease['holderIdentity']} is the leader")


async def _records(installation: Installation, _now: datetime.datetime) -> Finding:
    """Check that the GangPlacement CRD is installed, and count its objects."""
    try:
        items, _ = await installation.api.projected(paths.of(names.API_VERSION, names.PLURAL), lambda _: True)
    except errors.NotFound:
        return Finding("records", "fail", f"the server has no {names.PLURAL}", "apply deploy/scheduler/crd.yaml")
    return Finding("records", "ok", reasons.format_count(len(items), names.KIND))


async def _webhook(installation: Installation, _now: datetime.datetime) -> Finding:
    """Check that the pod webhook is configured, has a CA bundle, and is reachable from the API server."""
    try:
        configuration = await installation.api.get(paths.of(*WEBHOOKS, name=installation.service))
    except errors.NotFound:
        return Finding(
            "gate",
            "warn",
            "no webhook",
            "apply deploy/scheduler/webhook.yaml, unless you use the MutatingAdmissionPolicy instead",
        )
    untrusted = [
        hook["name"] for hook in configuration.get("webhooks") or () if not hook["clientConfig"].get("caBundle")
    ]
    if untrusted:
        remedy = "wait a minute if Muster generates its certificates; otherwise see docs/reference/installation.md"
        return Finding("gate", "fail", f"the API server does not trust {', '.join(untrusted)}", remedy)
    # The service proxy uses the same network path as webhook calls.
    port = f"https:{installation.service}:webhook"
    try:
        await installation.api.request("GET", paths.of("v1", "services", installation.namespace, port, "proxy/readyz"))
    except errors.ApiError as error:
        if error.status == 403:
            raise
        remedy = (
            "allow the API server to reach the port `webhook` of the scheduler's pods: check firewalls and "
            "NetworkPolicies"
        )
        return Finding("gate", "fail", f"the API server cannot reach the webhook: {error.message}", remedy)
    if names.SECRET_PATHS not in (configuration["metadata"].get("annotations") or {}):
        remedy = "apply deploy/scheduler/webhook.yaml of this release"
        return Finding("gate", "warn", "the webhook's configuration is outdated, so it answers any caller", remedy)
    return Finding("gate", "ok", "the API server reaches the webhook and trusts it")


async def _managed(api: client.Client) -> list[str]:
    path, selector = paths.of("v1", "namespaces"), f"{names.MANAGED}=true"
    return sorted((await api.projected(path, lambda item: item["metadata"]["name"], labelSelector=selector))[0])


async def _namespaces(installation: Installation, _now: datetime.datetime) -> Finding:
    """Report the namespaces that are labelled for scheduling by Muster, or warn if there are none."""
    managed = await _managed(installation.api)
    if not managed:
        remedy = f"kubectl label namespace NAMESPACE {names.MANAGED}=true"
        return Finding("namespaces", "warn", "Muster manages no namespace", remedy)
    return Finding("namespaces", "ok", ", ".join(managed[:8]))


CHECKS: tuple[tuple[str, Callable[[Installation, datetime.datetime], Awaitable[Finding]]], ...] = (
    ("leader", _leader),
    ("records", _records),
    ("gate", _webhook),
    ("namespaces", _namespaces),
)
"""The checks with one finding each; those of nodes and ownership follow them."""
