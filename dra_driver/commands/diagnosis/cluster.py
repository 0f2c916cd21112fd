"""Checks that need the API server: the connection, the Node, and who serves its devices."""

import asyncio
import os
from collections.abc import Sequence
from dataclasses import dataclass

import aiohttp

from dra_driver import config, ownership, ownership_facts, ownership_observer
from dra_driver.commands.diagnosis import hardware, ownership_checks, runtime_configs, slices
from dra_driver.findings import Finding, Verdict
from dra_driver.publish import server
from scheduler.common.apiserver import access, client, errors, paths
from scheduler.common.apiserver.json_objects import JsonObject

ANSWER_S = 5.0
"""How long the API server may take for the first answers."""
CHECKS_S = 30.0
"""How long it may take for all others."""

UNREACHABLE = (access.KubeconfigError, errors.ApiError, TimeoutError, OSError, aiohttp.ClientError)


@dataclass(frozen=True, slots=True)
class Report:
    """The findings, the container runtime that the Node reports, and the drivers that publish its devices."""

    findings: tuple[Finding, ...]
    runtime: runtime_configs.Reported
    publishers: frozenset[str] = frozenset()


def is_named(config: config.Config) -> bool:
    """Return whether there is a kubeconfig or a service account."""
    files = access.files(config.kubeconfig)
    return config.kubeconfig is not None or not files or any(map(os.path.isfile, files))


async def decision(config: config.Config) -> ownership.Ownership:
    """Return who owns the node; if the API server does not answer, the driver stands by."""
    try:
        async with asyncio.timeout(CHECKS_S), await client.Client.connect(config.kubeconfig) as api:
            return await ownership_observer.observe(api, config.node_name, config.driver)
    except UNREACHABLE as error:
        return ownership.decide(ownership.Facts(config.driver, unread=_unreachable(error).found))


async def check(config: config.Config, survey: hardware.Survey | None) -> Report:
    """Ask the API server; `survey` is None if the devices are not known."""
    runtime, publishers = runtime_configs.Reported(), frozenset[str]()
    try:
        async with asyncio.timeout(ANSWER_S) as limit, await client.Client.connect(config.kubeconfig) as api:
            version = (await api.get("/version"))["gitVersion"]
            node = await api.get(paths.of("v1", "nodes", name=config.node_name))
            runtime = _runtime(node)
            limit.reschedule(asyncio.get_running_loop().time() + CHECKS_S)
            findings = [Finding("server", Verdict.OK, f"{api.server}, {version}")]
            if survey is not None:
                findings.append(await slices.check(config, survey.discovered, api))
            findings += await _ownership(config, api, survey)
            if survey is not None and any(gpu.fabric_id for gpu in survey.discovered.topology.gpus):
                items, _ = await api.list(server.PATH, fieldSelector=f"spec.nodeName={config.node_name}")
                publishers = frozenset(filter(None, map(ownership_facts.publisher, items)))
    except UNREACHABLE as error:
        findings = [_unreachable(error), *([slices.check_offline(config, survey.discovered)] if survey else [])]
    return Report(tuple(findings), runtime, publishers)


def _runtime(node: JsonObject) -> runtime_configs.Reported:
    info = (node.get("status") or {}).get("nodeInfo") or {}
    return runtime_configs.Reported(info.get("containerRuntimeVersion") or "", info.get("kubeletVersion") or "")


def _unreachable(error: Exception) -> Finding:
    remedy = "name a kubeconfig with --kubeconfig, or run in a pod with a service account"
    if isinstance(error, errors.ApiError) and error.missing:
        remedy = "name the node with --node-name as the kubelet does"
    return Finding("server", Verdict.FAIL, str(error) or "the API server does not answer in time", remedy)


async def _ownership(config: config.Config, api: client.Client, survey: hardware.Survey | None) -> list[Finding]:
    decision = await ownership_observer.observe(api, config.node_name, config.driver)
    published: Sequence[JsonObject] = []
    if decision.known:
        selector = f"spec.nodeName={config.node_name},spec.driver={config.driver}"
        published, _ = await api.list(server.PATH, fieldSelector=selector)
    return list(ownership_checks.check(decision, len(published), survey.foreign if survey else {}))
