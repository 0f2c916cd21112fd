"""Reloads the policy file when it changes, as a mounted ConfigMap does."""

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import prometheus_client
import structlog

from muster_gateway.policies import compiled_policies, policy_documents
from scheduler.common import document

REREAD_S = 2.0

log = structlog.get_logger()


def fault_gauge(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Gauge:
    """Return the metric of what ``policy check`` finds in the policy that is in force."""
    return prometheus_client.Gauge(
        "muster_gateway_policy_faults",
        "Problems that `muster-gateway policy check` finds in the policy in effect.",
        registry=registry,
    )


def rejected_gauge(registry: prometheus_client.CollectorRegistry) -> prometheus_client.Gauge:
    """Return the metric of whether the file has a policy that can't be loaded."""
    return prometheus_client.Gauge(
        "muster_gateway_policy_rejected",
        "1 while the policy file is invalid, so that an earlier policy stays in effect.",
        registry=registry,
    )


async def follow(
    path: Path,
    changed: Callable[[compiled_policies.CompiledPolicy], Awaitable[None]],
    rejected: Callable[[bool], None] = lambda is_rejected: None,
) -> None:
    """Call `changed` with the policy and with each later one, until cancelled.

    A file that becomes wrong is logged once, and the policy before holds. `rejected` gets whether that is so.

    Raises
    ------
    PolicyError
        The first policy is wrong.
    """
    policy = await asyncio.to_thread(compiled_policies.read, path)
    await changed(policy)
    problem = ""
    while True:
        rejected(bool(problem))
        await asyncio.sleep(REREAD_S)
        try:
            text = await asyncio.to_thread(document.read_text, path, policy_documents.PolicyError)
            if text == policy.text:
                problem = ""
                continue
            policy = await asyncio.to_thread(compiled_policies.load, str(path), text)
        except policy_documents.PolicyError as error:
            if str(error) != problem:
                problem = str(error)
                log.warning("the policy can't be read; the previous one stays in force", problem=problem)
            continue
        problem = ""
        log.info("the policy has changed", digest=policy.digest, rules=len(policy.rules))
        await changed(policy)
