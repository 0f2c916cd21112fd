"""From an agent's request to its GPU on one machine: `make gateway-demo`.

Envoy, `muster-gateway`, the scheduler and the DRA driver are the real programs. API server, GPUs, model servers and the MCP
server are mocks.
"""

import asyncio
import contextlib
import subprocess
import sys
import tempfile
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from pathlib import Path
from typing import Any

from aiohttp import web

from muster_gateway.principals import api_keys
from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.gateway import chains, inference_servers
from tests.gateway.endpoints import objects
from tests.support import live
from tests.testbed.machine import ports, process
from tools.demo import stage
from tools.demo.cluster import act, say

SPACE, GANG = chains.POOL.split("/")
PODS = [f"{GANG}-{number}" for number in range(len(chains.SERVERS))]
NODE = stage.Node("demo-b00-r00-n00", "hgx-h100", "rack-a")
KEY = api_keys.new()
POLICY = f"""
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata:
  name: demo
spec:
  trust:
    apiKeys:
    - name: planner
      sha256: "{api_keys.digest(KEY)}"
  tenants:
  - name: research
    principals: ["api-key:planner"]
  rules:
  - name: no-drafts
    when: request.model.endsWith("-draft")
    effect: deny
    reason: drafts are not served
  - name: research
    when: principal.tenant == "research"
"""
CALL = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": "start_servers", "arguments": {}}}
CHAT, BODY = "/v1/chat/completions", {"model": "llama", "messages": [], "max_tokens": 12}

type Run = Callable[[Coroutine[Any, Any, Any]], Any]


def main() -> int:
    """Play all acts; exit code 0 when everything came out as told."""
    say("Starting Envoy, muster-gateway, the scheduler and the DRA driver on mock GPUs ...")
    models, tools = ports.free(2)
    with tempfile.TemporaryDirectory(prefix="muster-demo-") as folder, background() as run:
        stack = contextlib.AsyncExitStack()
        try:
            scene = run(stack.enter_async_context(stage.running(Path(folder), [NODE])))
            run(define_pool(scene.home, models))
            run(stack.enter_async_context(tool_server(scene, tools)))
            settings = (f"--kubeconfig={scene.home.kubeconfig}", f"--namespace={SPACE}")
            more = {"settings": settings, "mcp_servers": (("127.0.0.1", tools),)}
            with chains.running(Path(folder, "gateway"), models=models, policy=POLICY, **more) as chain:
                chain.parts.stop("models")
                run(stack.enter_async_context(inference_servers.running(chains.SERVERS, models)))
                return 0 if play(scene, chain, run) else 1
        finally:
            run(stack.aclose())


@contextlib.contextmanager
def background() -> Iterator[Run]:
    """Run the mocks in a thread: they have to answer while the main thread waits for programs to start."""
    loop = asyncio.new_event_loop()
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        yield lambda work: asyncio.run_coroutine_threadsafe(work, loop).result()
    finally:
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def play(scene: stage.Stage, chain: chains.Chain, run: Run) -> bool:
    act(1, "An agent with an API key calls the MCP tool start_servers")
    decision = chain.ask("/mcp", KEY, CALL).headers["x-muster-decision"]
    say(f"   allowed as decision {decision}", f"   the tool creates {len(PODS)} pods with that id in {names.DECISION}")
    planned = run(start_servers(scene))

    act(2, "It asks the model; others are refused, each with the reason")
    served: list[str] = []
    for _ in process.until(20, 0.2):  # until the gateway has seen the pods and their devices
        if (answer := chain.ask(CHAT, KEY, BODY)).status == 200:
            served = found(chain, answer.headers["x-muster-decision"], "served")
            if "GPU-demo" in "".join(served):
                break
    say(f"   HTTP {answer.status}  {answer.content()['usage']['total_tokens']} tokens")
    for refused in (chain.ask(CHAT, "sk-unknown", BODY), chain.ask(CHAT, KEY, {"model": "llama-draft"})):
        say(f"   HTTP {refused.status}  {refused.content()['error']['message']}")
    say(*(f"   {line}" for line in served if " served " in line))

    act(3, f"muster-gateway audit find {decision}")
    hooks = ("authorisation", "plan", "binding", "allocation", *(("device",) if scene.drivers else ()))
    way = found(chain, decision, *hooks)
    say(*(f"   {line}" for line in way))
    gpus = sorted({word.rstrip(",") for line in way for word in line.split() if word.startswith("GPU-demo")})
    say(
        "",
        f"Decision {decision} is in",
        f"   the gateway's log   {audit('verify', chain.audit)[0].rpartition(': ')[2]}",
        f"   the plan            its GangPlacement has decisionID {planned}",
        f"   the devices         {', '.join(gpus)}",
    )
    if not scene.drivers:
        say(f"(No driver has prepared them: {scene.why_no_driver})")
    return planned == decision and len(gpus) == len(PODS) and any(gpu in "".join(served) for gpu in gpus)


async def define_pool(home: live.Cluster, port: int) -> None:
    pool = objects.pool(ports=(port,))
    await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": SPACE}})
    await home.api.create(paths.of(pool["apiVersion"], "inferencepools", SPACE), pool)
    await home.create(live.template("one", 1), space=SPACE)


@contextlib.asynccontextmanager
async def tool_server(scene: stage.Stage, port: int) -> AsyncIterator[None]:
    """Serve the tool. All that it does for Muster is to copy a header into an annotation."""

    async def call(request: web.BaseRequest) -> web.Response:
        for name in PODS:
            pod = live.pod(name, GANG, len(PODS), "one", decision_id=request.headers["x-muster-decision"])
            pod["metadata"]["labels"] = {"app": GANG}
            await scene.home.create(pod, space=SPACE)
        return web.json_response({"jsonrpc": "2.0", "id": 1, "result": {"content": []}})

    runner = web.ServerRunner(web.Server(call), shutdown_timeout=0.1)
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", port).start()
        yield
    finally:
        await runner.cleanup()


async def start_servers(scene: stage.Stage) -> str:
    """Do the kubelet's part once the pods are bound, and return the decision id of their plan."""
    home = scene.home
    await home.bound(*PODS, space=SPACE)
    for address, (name, pod) in zip(chains.SERVERS, sorted((await home.pods(SPACE)).items()), strict=True):
        await scene.prepare(pod)
        ready = {"phase": "Running", "podIP": address, "conditions": [{"type": "Ready", "status": "True"}]}
        await home.api.patch(paths.of("v1", "pods", SPACE, name, "status"), {"status": ready})
    [placement], _ = await home.api.list(paths.of(names.API_VERSION, names.PLURAL, SPACE))
    return placement["spec"]["plan"]["decisionID"]


def audit(*words: str | Path) -> list[str]:
    argv = [Path(sys.executable).with_name("muster-gateway"), "audit", *words]
    return subprocess.run(argv, capture_output=True, text=True, check=False).stdout.splitlines()


def found(chain: chains.Chain, decision: str, *hooks: str) -> list[str]:
    """Return the table of `audit find` once it has these hooks; records take a second or two to reach the log."""
    for _ in process.until(20, 0.5):
        lines = audit("find", decision, chain.audit)
        if {line.split()[2] for line in lines} >= set(hooks):
            return lines
    raise SystemExit(f"the log lacks some of {', '.join(hooks)}:\n" + "\n".join(lines))


if __name__ == "__main__":
    sys.exit(main())
