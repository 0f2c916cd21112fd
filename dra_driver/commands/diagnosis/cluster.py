"""Checks that need the API server: the connection, the Node, and who serves its devices."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import aiohttp

from dra_driver import config
from dra_driver.commands.diagnosis import runtime_configs, slices
from dra_driver.commands.diagnosis.findings import Finding, Verdict
from dra_driver.probe import probes
from scheduler.apiserver import access, client, errors, paths
from scheduler.apiserver.json_objects import JsonObject
from scheduler.model.resource_slices import extended_resources, nvidia_reader

ANSWER_S = 5.0
"""How long the API server may take for the first answers."""
CHECKS_S = 30.0
"""How long it may take for all others."""

UNREACHABLE = (access.KubeconfigError, errors.ApiError, TimeoutError, OSError, aiohttp.ClientError)


@dataclass(frozen=True, slots=True)
class Report:
    """The findings, and what the Node says of its container runtime."""

    findings: tuple[Finding, ...]
    runtime: runtime_configs.Reported


async def check(config: config.Config, discovered: probes.Discovered | None) -> Report:
    """Ask the API server; `discovered` is None if the devices are not known."""
    findings: list[Finding] = []
    runtime = runtime_configs.Reported()
    try:
        async with asyncio.timeout(ANSWER_S) as limit, await client.Client.connect(config.kubeconfig) as api:
            version = (await api.get("/version"))["gitVersion"]
            node = await api.get(paths.of("v1", "nodes", name=config.node_name))
            runtime = _runtime(node)
            limit.reschedule(asyncio.get_running_loop().time() + CHECKS_S)
            findings += [Finding("server", Verdict.OK, f"{api.server}, {version}"), await _owner(config, api, node)]
            if discovered is not None:
                findings.append(await slices.check(config, discovered, api))
    except UNREACHABLE as error:
        findings = [_unreachable(error), *([slices.check_offline(config, discovered)] if discovered else [])]
    return Report(tuple(findings), runtime)


def _runtime(node: JsonObject) -> runtime_configs.Reported:
    info = (node.get("status") or {}).get("nodeInfo") or {}
    return runtime_configs.Reported(info.get("containerRuntimeVersion") or "", info.get("kubeletVersion") or "")


def _unreachable(error: Exception) -> Finding:
    remedy = "name a kubeconfig with --kubeconfig, or run in a pod with a service account"
    if isinstance(error, errors.ApiError) and error.missing:
        remedy = "name the node with --node-name as the kubelet does"
    return Finding("server", Verdict.FAIL, str(error) or "the API server does not answer in time", remedy)


async def _owner(config: config.Config, api: client.Client, node: JsonObject) -> Finding:
    selector = f"spec.nodeName={config.node_name},spec.driver={nvidia_reader.DRIVER}"
    theirs, _ = await api.list(paths.of(paths.RESOURCE, "resourceslices"), fieldSelector=selector)
    allocatable = (node.get("status") or {}).get("allocatable") or {}
    plugins = [name for name, count in allocatable.items() if extended_resources.of_gpus(name) and str(count) != "0"]
    if plugins or theirs:
        owner = f"device plugin ({', '.join(plugins)})" if plugins else f"DRA driver ({nvidia_reader.DRIVER})"
        state = f"NVIDIA's {owner} gives out the GPUs of this node too"
        return Finding("ownership", Verdict.WARN, state, "switch it off on this node, or take Muster's driver away")
    return Finding("ownership", Verdict.OK, "no device plugin or other DRA driver serves the node's GPUs")
