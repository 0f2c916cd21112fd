"""Agents log in, request scopes, read refusals and finish approved calls, over both of Envoy's transports."""

import json
import os
import shutil
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

import pytest

from muster_gateway import cli
from muster_gateway.audit import logs
from muster_gateway.audit.reviews import replays
from muster_gateway.principals import api_keys
from muster_gateway.workers import state_files
from tests.gateway import chains
from tests.patience import patient
from tests.testbed import build
from tests.testbed.machine import ports, process
from tests.testbed.parts import pki

pytestmark = [pytest.mark.external, pytest.mark.skipif(not shutil.which("npm"), reason="needs Node.js and npm")]

HERE, KEY = Path(__file__).parent, api_keys.new()
POLICY = """
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust:
    audiences: ["%(url)s"]
    apiKeys: [{name: payer, sha256: "%(key)s", groups: [research]}]
    issuers:
    - issuer: %(issuer)s
      kind: User
      keys: {url: "%(issuer)s/.well-known/openid-configuration", caFile: %(ca)s}
      scopes: ["tools:read"]
  tenants: [{name: research, groups: [research]}]
  rules:
  - {name: strangers, when: principal.tenant == "", effect: deny}
  - {name: writers, when: request.tool == "write_note", scopes: ["tools:write"]}
  - {name: admins, when: 'request.tool == "drop" && !("admins" in principal.claims.groups)', effect: deny, reason: only admins}
  - {name: payments, when: 'request.tool in ["pay", "refund"]', approval: {validS: 600}}
  - {name: research, when: "true"}
"""


@dataclass
class Peers:
    """The identity provider and the MCP server; `folder` has the scripts beside their packages."""

    folder: Path
    provider: int
    tools: int
    python: list


@pytest.fixture(scope="module")
def peers(tmp_path_factory):
    folder = tmp_path_factory.mktemp("peers")
    (folder / "node_modules").symlink_to(build.node_packages() / "node_modules")
    for script in HERE.glob("*.mjs"):
        shutil.copy(script, folder)
    made = Peers(folder, *ports.free(2), [build.wheel("agents", "python", print), "-I", HERE / "programs.py"])
    pair, parts = pki.Authority(folder).issue("provider"), process.Group(folder)
    try:
        parts.start(
            "provider", [shutil.which("node"), folder / "provider.mjs", str(made.provider), pair.cert, pair.key]
        )
        argv = [*made.python, "serve", str(made.tools), folder / "ledger"]
        both = (made.provider, made.tools)
        parts.start("tools", argv, ready=lambda: all(map(ports.listens, both)), deadline_s=patient(30))
        yield made
    finally:
        parts.close()


@pytest.fixture(scope="module", params=["http", "grpc"])
def chain(request, peers, tmp_path_factory):
    port, issuer = ports.one(), f"https://127.0.0.1:{peers.provider}"
    policy = POLICY % {"url": url(port), "key": api_keys.digest(KEY), "issuer": issuer, "ca": peers.folder / "ca.crt"}
    with chains.running(
        tmp_path_factory.mktemp("chain"),
        policy=policy.replace("{", "{{").replace("}", "}}"),
        over_http=request.param == "http",
        listener=("127.0.0.1", port),
        mcp_servers=(("127.0.0.1", peers.tools),),
    ) as running:
        yield running


def url(port: int) -> str:
    return f"http://127.0.0.1:{port}/mcp"


@pytest.mark.parametrize("sdk", ["python", "typescript"])
def test_a_user_logs_in_again_only_for_a_missing_scope(chain, peers, sdk) -> None:
    program = [*peers.python, "log_in"] if sdk == "python" else ["node", peers.folder / "client.mjs"]
    trusting = os.environ | dict.fromkeys(("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"), str(peers.folder / "ca.crt"))
    argv = [*program, url(chain.port), "read_note", "drop", "write_note"]
    said = json.loads(subprocess.check_output(argv, env=trusting, timeout=patient(60)))
    assert said["logins"] == ["tools:read", "tools:read tools:write"]
    read, (is_error, refusal), written = said["results"]
    assert read == written == [False, "done"]
    assert is_error and "only admins (rule admins" in refusal


def with_approval(chain: chains.Chain, peers: Peers, function: str):
    """Run a client and approve its ticket. Return its result, and the payments of the server."""
    (peers.folder / "ledger").write_text("")
    argv, run = [*peers.python, function, url(chain.port), KEY], chain.folder / "run"
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        ticket = client.stdout.readline().strip()
        assert cli.main(["approve", ticket, f"--run-folder={run}", "--by=grace"]) == 0
        assert any(ticket in state_files.read(run, "approvals") for _ in process.until(patient(10), 0.2))
        time.sleep(patient(0.5))  # workers poll that file
        result = json.loads(client.communicate("\n", timeout=patient(60))[0])
    return result, (peers.folder / "ledger").read_text().splitlines()


def test_openai_agents_finishes_a_call_that_needs_approval(chain, peers) -> None:
    answer, payments = with_approval(chain, peers, "agent")
    assert "paid 7" in answer and payments == ["paid 7"]


def test_one_approval_covers_all_rounds_and_one_execution(chain, peers) -> None:
    assert with_approval(chain, peers, "refund") == ({"text": "refunded 5", "again": [True] * 3}, ["refunded 5"])
    replayed = replays.replay(logs.open_logs(str(chain.audit)))
    assert replayed.same and (replayed.different, replayed.undecided) == ([], 0)
