"""The gateway as a team installs it: two replicas with the chart's arguments, permissions and TLS; one Envoy with the printed
configuration and one with Envoy Gateway's; the real endpoint picker; the official `openai` and `mcp` clients.
"""

import asyncio
import base64
import contextlib
import json
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client import parser

from muster_gateway import cli
from muster_gateway.costs import ledgers
from muster_gateway.principals import api_keys
from tests.deploy.chart.releases import SPACE, helm
from tests.gateway import chains, inference_servers, picked_chains, replicas
from tests.gateway.envoy_gateway import proxies
from tests.patience import patient
from tests.testbed import build, clusters
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy
from tools import manifests

pytestmark = [pytest.mark.testbed, pytest.mark.timeout(3000)]  # the first test with the picker compiles it

CLIENTS = Path(__file__).with_name("official_clients.py")
RESEARCH, SALES = api_keys.new(), api_keys.new()
LOGIN = "https://login.example.org/realms/staff"
BUSY_S = 30
"""Long enough that 2 % of it hide the delays of a loaded machine, and longer than the hooks' timeouts and the
accounts' delay."""

POLICY = f"""\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec:
  trust:
    issuers: [{{issuer: "{LOGIN}", kind: User, keys: {{apiServer: true}}}}]
    apiKeys:
    - {{name: research, sha256: "{api_keys.digest(RESEARCH)}"}}
    - {{name: sales, sha256: "{api_keys.digest(SALES)}", groups: [sales]}}
  tenants:
  - {{name: research, principals: ["api-key:research"], budget: {{gpuHours: 100, tokens: 1000000}}}}
  - {{name: sales, groups: [sales], budget: {{tokens: 3000, over: refuse}}}}
  pools: [{{name: ml/chat, tenant: research}}]
  rules:
  - {{name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}}
  - {{name: pay, when: request.tool == "pay", approval: {{}}}}
  - {{name: members, when: principal.tenant != ""}}
"""


@dataclass
class Site:
    """`urls` are those of the two Envoys."""

    cluster: clusters.Cluster
    models: int
    urls: list[str]
    replicas: list[replicas.Ports]
    clients: subprocess.Popen[str]

    async def ask(self, *call: Any) -> Any:
        """Call a function of `official_clients`."""
        print(json.dumps(call), file=self.clients.stdin, flush=True)
        return json.loads(await asyncio.to_thread(self.clients.stdout.readline))

    def metric(self, name: str, **labels: str) -> list[float]:
        """Return each replica's sum."""
        sums = []
        for replica in self.replicas:
            families = parser.text_string_to_metric_families(replicas.metrics(self.cluster, replica))
            samples = [each for family in families for each in family.samples if each.name == f"muster_gateway_{name}"]
            sums.append(sum(each.value for each in samples if labels.items() <= each.labels.items()))
        return sums

    def ledger(self) -> ledgers.Ledger:
        item = json.loads(
            self.cluster.kubectl("-n", SPACE, "get", "configmap", "muster-gateway-accounts", "-o", "json")
        )
        return ledgers.decode(base64.b64decode(item["binaryData"]["ledger"]))


async def until(ask: Any, within_s: float = 30) -> Any:
    """Ask until the answer is true; each question costs a process or two pages of metrics."""
    async with asyncio.timeout(patient(within_s)):
        while not (answer := await ask()):
            await asyncio.sleep(0.5)
    return answer


def install(cluster: clusters.Cluster, folder: Path) -> None:
    (folder / "policy.yaml").write_text(POLICY, encoding="utf-8-sig", newline="\r\n")
    values = ("gateway.enabled=true", "gateway.workers=1", "gateway.settings.accounts-delay-s=20")
    text = helm(
        cluster,
        *("template", "muster", str(manifests.CHART), "--show-only=templates/gateway/*", "--kube-version=v1.37.0"),
        "--show-only=templates/monitoring/metrics-role.yaml",
        *("--set", ",".join(values), "--set-file", f"gateway.policyText={folder / 'policy.yaml'}"),
    )
    cluster.kubectl("create", "namespace", SPACE)
    cluster.kubectl("apply", "--server-side", "-f", "-", stdin=text)


def printed(folder: Path, *words: str) -> dict[str, Any]:
    """Return the printed configuration, which `envoy check` has to accept."""
    program = Path(sys.executable).with_name("muster-gateway")
    (folder / "printed.yaml").write_bytes(subprocess.check_output([program, "envoy", "example", *words]))
    assert cli.main(["envoy", "check", str(folder / "printed.yaml"), "--policy", str(folder / "policy.yaml")]) == 0
    return yaml.safe_load((folder / "printed.yaml").read_text().replace("/dev/stdout", str(folder / "access.jsonl")))


@contextlib.contextmanager
def started(folder: Path) -> Iterator[Site]:
    with contextlib.ExitStack() as stack:
        python = build.wheel("clients", "python", print)
        cluster = stack.enter_context(clusters.Cluster().start())
        parts = stack.enter_context(contextlib.closing(process.Group(folder)))
        models, tools, first, second = ports.free(4)
        parts.start("tools", [python, "-I", CLIENTS, "serve", str(tools)])
        pipes = {
            "stdin": subprocess.PIPE,
            "stdout": subprocess.PIPE,
            "env": {"SSL_CERT_FILE": str(cluster.authority.ca)},
        }
        clients = stack.enter_context(subprocess.Popen([python, "-I", CLIENTS], text=True, **pipes))
        stack.callback(clients.kill)
        install(cluster, folder)
        picker = picked_chains.start_picker(cluster, parts, models)
        running = replicas.started(cluster, parts, folder / "replica-0", folder / "replica-1")
        ca, own = folder / "ca.crt", cluster.authority.issue("agents")
        ca.write_text(cluster.kubectl("-n", SPACE, "get", "cm", "muster-gateway-ca", "-o", r"jsonpath={.data.ca\.crt}"))
        config = printed(
            folder,
            *(f"--listener=127.0.0.1:{first}", "--tls", str(own.cert), str(own.key), f"--muster-ca={ca}"),
            *(f"--worker=127.0.0.1:{replica.worker}" for replica in running),
            *(f"--over-http=127.0.0.1:{replica.http}" for replica in running),
            *(f"--server={address}:{models}" for address in chains.SERVERS),
            *(f"--pool={chains.POOL}", f"--picker=127.0.0.1:{picker}", f"--mcp-server=127.0.0.1:{tools}"),
        )
        envoy.start(parts, folder, config)
        endpoints = {
            "tools": [("127.0.0.1", tools)],
            "picker": [("127.0.0.1", picker)],
            "muster": [("127.0.0.1", replica.shared) for replica in running],
        }
        envoy.start(parts, folder, proxies.bootstrap(second, endpoints, own, ca), "envoy-gateway")
        parts.wait(parts.parts["tools"], lambda: "Uvicorn running" in parts.parts["tools"].tail(), 30)
        yield Site(cluster, models, [f"https://127.0.0.1:{port}" for port in (first, second)], running, clients)


async def test_official_clients_are_served_refused_and_charged(tmp_path: Path) -> None:
    with started(tmp_path) as site:
        async with inference_servers.running(chains.SERVERS, site.models) as servers:
            await serves(site, servers)
            await refuses_in_each_protocol(site)
            await charges(site, servers)


async def serves(site: Site, servers: inference_servers.Servers) -> None:
    """Plain and streamed answers of both tenants, through both Envoys at once."""
    for url in site.urls:  # the picker learns of the pods by itself

        async def is_served(url: str = url) -> bool:
            return "tokens" in await site.ask("chat", url, RESEARCH)

        await until(is_served)
    more = {"max_tokens": 60, "seconds": BUSY_S}
    calls = [
        ("chat", url, key, "llama", stream, more)
        for key in (RESEARCH, SALES)
        for url in site.urls
        for stream in (False, True)
    ]
    answers = await site.ask("together", *calls)
    assert [answer.get("tokens") for answer in answers] == [inference_servers.PROMPT_TOKENS + 60] * 8, answers
    assert [answer["server"] == chains.SERVERS[-1] for answer in answers] == [False] * 4 + [True] * 4


async def refuses_in_each_protocol(site: Site) -> None:
    tickets = set()
    for url in site.urls:
        draft, unknown, balance, payment, login = await site.ask(
            "together",
            ("chat", url, RESEARCH, "llama-draft"),
            ("chat", url, "EMPTY"),
            ("tool", url, RESEARCH, "balance", {}),
            ("tool", url, RESEARCH, "pay", {"amount": 5}),
            ("login", url),
        )
        assert (draft["error"], draft["code"]) == ("PermissionDeniedError", "denied")
        assert "drafts are not served" in draft["message"] and unknown["error"] == "AuthenticationError"
        assert balance == {"text": "100"}
        assert f"a person has to approve this (ticket {payment['data']['ticket']}" in payment["message"]
        assert (login["resource"], login["authorization_servers"]) == (f"{url}/mcp", [LOGIN])
        tickets.add(payment["data"]["ticket"])
    [ticket] = tickets
    status = json.dumps({"status": {"state": "Approved", "by": "admin", "at": "2026-01-01T00:00:00Z"}})

    async def is_approved() -> str:
        words = ("patch", "approval", ticket, "--subresource=status", "--type=merge", "-p", status, "-o", "name")
        return site.cluster.kubectl("-n", SPACE, "--as=admin", "--as-group=system:masters", *words, check=False)

    async def is_paid() -> bool:
        assert "text" not in await site.ask("tool", site.urls[1], RESEARCH, "pay", {"amount": 6})
        return await site.ask("tool", site.urls[1], RESEARCH, "pay", {"amount": 5}) == {"text": "paid 5"}

    await until(is_approved)
    await until(is_paid)


async def charges(site: Site, servers: inference_servers.Servers) -> None:
    async def is_charged() -> bool:
        ledger = await asyncio.to_thread(site.ledger)
        return bool(ledger.gpu_days) and not any(interval.busy for interval in ledger.gpu_time.open)

    await until(is_charged, 40)
    for url in site.urls * 4:  # each Envoy shares its checks out between the replicas
        refused = await site.ask("chat", url, SALES)
        assert (refused["error"], "budget of tenant sales" in refused["message"]) == ("RateLimitError", True)
    assert all(site.metric("decisions_total", outcome="limited"))
    for tenant in ("research", "sales"):
        assert sum(site.metric("tokens_total", tenant=tenant)) == servers.tokens[tenant]
        charged = sum(site.metric("gpu_seconds_total", tenant=tenant))
        print(f"{tenant}: {charged:.3f} GPU-seconds charged, {servers.busy_s(tenant):.3f} used")
        assert charged == pytest.approx(servers.busy_s(tenant), rel=0.02)
    assert sum(site.metric("budget_used_tokens", tenant="sales")) == servers.tokens["sales"]
    assert sum(site.metric("budget_gpu_hours", tenant="research")) == 100
    for name in ("outside_hint_total", "incomplete_requests_total", "policy_faults"):
        assert not any(site.metric(name)), name
