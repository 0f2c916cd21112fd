"""The process that is all nodes of the playground: Muster's driver for each of them, and a mock of their kubelets.

The drivers share the process, because a process for each would take more time and memory than the rest of the playground.
Usage: `python -m tools.playground.nodes CLUSTER_FOLDER KUBELET_PORT`.
"""

import asyncio
import contextlib
import os
import ssl
import sys
import time
from pathlib import Path
from typing import NoReturn

import grpc
from aiohttp import web

from dra_driver import app, backends, cli, config
from dra_driver.probe import late
from scheduler.common.apiserver import client, errors, paths, timestamps
from tests.driver import kubelet_client
from tests.testbed.fleet import presets
from tests.testbed.parts import kubeconfig, pki
from tools.playground import kubelets, machines, node_devices

HEARTBEAT_S = 15.0
"""The controller manager waits 50 s for a heartbeat."""

DRIVER_TOKENS = paths.of("v1", "serviceaccounts", "muster-system", "muster-dra-driver", "token")
TOKEN_S = 24 * 3600


async def run(cluster: Path, port: int) -> None:
    """Register the nodes and serve them until the process is killed."""
    authority = pki.Authority(cluster / "pki")
    async with contextlib.AsyncExitStack() as stack:
        api = await stack.enter_async_context(await client.Client.connect(cluster / "kubeconfig"))
        group = await stack.enter_async_context(asyncio.TaskGroup())

        async def start(member: presets.Member) -> tuple[str, node_devices.NodeDevices]:
            await api.create(paths.of("v1", "nodes"), machines.node_object(member, port))
            settings = machines.set_up_host(member, await _write_credentials(api, member.name, authority))
            group.create_task(_run_driver(settings))
            driver = await stack.enter_async_context(kubelet_client.Kubelet(settings.registry))
            while not driver.plugins:
                await asyncio.sleep(0.2)
                with contextlib.suppress(
                    grpc.RpcError
                ):  # It times out on a busy machine while the other drivers start.
                    await driver.scan()
            group.create_task(_send_heartbeats(api, member.name))
            return member.name, node_devices.NodeDevices(api, settings, driver)

        pods = kubelets.Kubelets(api, dict(await asyncio.gather(*map(start, machines.MEMBERS))))
        await _serve_logs(pods, authority, port)
        await pods.run()


async def _write_credentials(api: client.Client, node: str, authority: pki.Authority) -> Path:
    """Write a kubeconfig with the driver's RBAC permissions and, like a pod's, a token that is bound to the node."""
    spec = {"expirationSeconds": TOKEN_S, "boundObjectRef": {"apiVersion": "v1", "kind": "Node", "name": node}}
    issued = await api.create(DRIVER_TOKENS, {"spec": spec})
    return kubeconfig.write(Path.cwd() / f"{node}.kubeconfig", api.server, authority.ca, issued["status"]["token"])


async def _run_driver(settings: config.Config) -> NoReturn:
    backends.of(settings).set_up()
    await app.run(settings, late.LateProbe(lambda: cli.open_probe(settings), mig_on_demand=settings.mig_on_demand))
    raise RuntimeError(f"the driver of {settings.node_name} has stopped")


async def _send_heartbeats(api: client.Client, node: str) -> NoReturn:
    ready = {"type": "Ready", "status": "True", "reason": "KubeletReady", "message": "the node is simulated"}
    ready["lastTransitionTime"] = timestamps.timestamp(time.time())
    while True:
        status = {"conditions": [ready | {"lastHeartbeatTime": timestamps.timestamp(time.time())}]}
        with contextlib.suppress(*errors.FAILED):  # The user may have deleted the node.
            await api.patch(paths.of("v1", "nodes", "", node, "status"), {"status": status}, client.STRATEGIC)
        await asyncio.sleep(HEARTBEAT_S)


async def _serve_logs(pods: kubelets.Kubelets, authority: pki.Authority, port: int) -> None:
    """Listen where the API server calls the kubelets, for clients with a certificate of the cluster's CA."""

    async def refuse(_request: web.Request) -> NoReturn:
        raise web.HTTPBadRequest(text="the playground runs no containers; `kubectl logs` lists a container's devices")

    pair = authority.issue("kubelets")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
    tls.load_cert_chain(pair.cert, pair.key)
    tls.verify_mode = ssl.CERT_REQUIRED
    server = web.Application()
    server.router.add_get("/containerLogs/{namespace}/{pod}/{container}", pods.answer_logs)
    server.router.add_route("*", "/{other:.*}", refuse)
    runner = web.AppRunner(server)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=tls).start()


def main() -> None:
    cluster = Path(sys.argv[1]).resolve()
    (cluster / "nodes").mkdir()
    os.chdir(cluster / "nodes")
    app.set_up_logs("info")
    asyncio.run(run(cluster, int(sys.argv[2])))


if __name__ == "__main__":
    main()
