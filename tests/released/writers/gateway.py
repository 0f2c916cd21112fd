"""Writes the gateway's policy, approvals, accounts and audit logs."""

import asyncio
import base64
import datetime
import functools
import hashlib
import json
import math
import tempfile
from collections import Counter
from pathlib import Path
from types import SimpleNamespace

import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import archives, checkpoints, cluster_logs, integrations, journals, logs, records, trees
from muster_gateway.config import Config
from muster_gateway.costs import accounts, budgets, ledger_stores, ledgers, open_requests, receipts, served_requests
from muster_gateway.policies import approvals, policy_documents
from muster_gateway.policies.gateway_requests import GatewayRequest
from muster_gateway.principals.principals import Credentials
from muster_gateway.workers import (
    approval_files,
    approval_objects,
    certificates,
    key_stores,
    private_keys,
    state_files,
    tickets,
)
from scheduler.common import document
from scheduler.common.certificates import authorities
from scheduler.core.model import names
from tests.gateway.authorisation import setups
from tests.released.writers.config_maps import CONFIG_MAPS, SPACE, create_config_maps, filled
from tests.released.writers.files import NOW, packed, put_json
from tests.support import live

POLICY = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {name: agents}
spec:
  trust:
    gateways: ["spiffe://example.org/gateway"]
    trustDomains:
    - {name: example.org, bundle: {workloadApi: "unix:/run/spire/agent.sock"}}
    apiKeys:
    - name: batch
      sha256: abababababababababababababababababababababababababababababababab
      groups: [researchers]
      expires: 2027-06-30
    issuers:
    - {issuer: "https://kubernetes.default.svc", kind: ServiceAccount, keys: {apiServer: true}, audiences: [muster]}
    - {issuer: "https://login.example.org", kind: User, keys: {configMap: ml/keys/jwks}, audiences: [muster]}
  tenants:
  - name: research
    principals: ["spiffe://example.org/ns/research/**"]
    tokensPerMinute: 6000
    budget: {tokens: 8000, gpuHours: 500, period: week, over: refuse}
  rules:
  - {name: pay, when: request.tool == "pay", approval: {validS: 600, uses: 2}}
  - {name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}
  - name: chat
    when: principal.tenant == "research" && request.path.startsWith("/v1/")
    objective: interactive
    priority: -5
    rate: {requests: 50, perS: 10, burst: 60, each: tenant}
  pools:
  - {name: ml/chat, tenant: research, priorityClass: high, gpuHourCost: 2.5}
  - {name: ml/prefill}
  requirements:
  - {namespaces: ["ml-*"], knownIdentity: true, runtimeClasses: [kata]}
  degradation: {log: read-only, apiServerS: 300, identityProviderS: 7200, schedulerS: 120}
"""


EXAMPLES = """\
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicyExamples
spec:
  examples:
  - name: research may chat
    principal: {id: "spiffe://example.org/ns/research/planner"}
    request: {path: /v1/chat, pool: ml/chat, model: llama}
    expect: {effect: allow, rule: chat, tenant: research}
  - name: nobody gets drafts
    request: {model: llama-draft}
    expect: {effect: deny, rule: no-drafts}
  - name: payments have their own rule
    request: {tool: pay}
    expect: {effect: allow, rule: pay}
"""


def read_policy(out: Path) -> policy_documents.GatewayPolicy:
    return policy_documents.checked(document.read(out / "policy.yaml", policy_documents.PolicyError))


async def write_gateway(out: Path) -> None:
    """Decide requests by a policy, with an approval, and keep the audit log of that and of the cluster's objects."""
    out.mkdir()
    (out / "policy.yaml").write_text(POLICY)
    (out / "examples.yaml").write_text(EXAMPLES)
    now, policy = setups.NOW, read_policy(out)
    planner = Credentials(authorization="Bearer planner")
    payment = GatewayRequest("POST", "tools", "/mcp", tool="pay", arguments='{"amount": 5}', credentials=planner)
    with tempfile.TemporaryDirectory() as temporary:
        folder, place = Path(temporary), Path(temporary, "log")
        integrator = integrations.Integrator(place, checkpoints.signing_key(folder / "key.pem"))
        journal = journals.Journal.open(place, "worker", durable=False)
        cluster = cluster_logs.ClusterLog(integrator, journal, now)
        for plural, items in json.loads((out.parent / "cluster/cluster.json").read_text()).items():
            kind = {"pods": "Pod", "resourceclaims": "ResourceClaim", "gangplacements": names.KIND}[plural]
            for item in items:
                await cluster.observe(item | {"kind": kind}, now)
        await journal.append(records.policy(hashlib.sha256(POLICY.encode()).hexdigest(), POLICY, now))
        (out / "run" / tickets.FOLDER).mkdir(parents=True)
        decider = setups.decider(folder, POLICY)
        decider.journal, decider.ask = journal, tickets.Tickets(out / "run" / tickets.FOLDER).ask
        for name in ("llama", "llama-draft"):
            await decider.decide(GatewayRequest("POST", "chat", "/v1/chat", model=name, credentials=planner), now)
        ticket = (await decider.decide(payment, now)).ticket
        item = approval_files.write_answer(out / "run", ticket, {"state": "Approved", "by": "ada"}, now + 5)
        answers = approval_objects.Answers(functools.partial(state_files.publish, out / "run"), journal)
        await answers.update({ticket: item}, now + 6)
        decider.knowledge.approvals = approvals.Approvals.load(answers.published)
        assert (await decider.decide(payment, now + 7)).outcome == "allowed"
        integrator.step(now + 8)
        cluster.save()
        journal.close()
        left = packed(path for path in (place / journals.FOLDER).glob(f"*{journals.SUFFIX}"))
        integrator.step(now + 9)
        integrator.close()
        (log,) = logs.open_logs(str(place))
        entries = [log.record(entry) for _, entry in log.all()]
        files = {str(path.relative_to(place)): packed([path])[path.name] for path in place.rglob("*") if path.is_file()}
        put_json(out / "audit.json", {"files": files, "journals": left, "records": entries})
        (out / "public.pem").write_bytes(checkpoints.write_public_key(checkpoints.public_key(folder / "key.pem")))
    spent = budgets.Budgets()
    for day in range(2):
        spent.add([accounts.Booking("ml/chat", "research", 3 * budgets.GPU_HOUR)], now + day * 86_400)
    spent.write(out / "budgets.json")
    put_json(out / "read.json", {"policy": policy.model_dump(mode="json", by_alias=True), "approval": item})


def as_json(ledger: ledgers.Ledger) -> dict:
    """Return the fields of a ledger. JSON has no tuples as keys."""
    fields = msgspec.to_builtins(ledger)
    fields["requests"]["balances"] = list(fields["requests"]["balances"].items())
    return fields


async def write_accounts(out: Path) -> None:
    """Write the gateway's two ConfigMaps. Every field of the ledger has a value."""
    tenants = read_policy(out).spec.tenants
    ledger, servers = ledgers.decode(b""), {"pod": accounts.Server("ml/chat", 2000)}
    ledger.import_days("replica-0", budgets.Budgets.read(out / "budgets.json").days)
    for number, now in enumerate((NOW, NOW + 10, NOW + 60)):
        slot = open_requests.slot(now)
        ended = served_requests.Report(
            "pod", "research", "ml/chat", now - 4, now + 15, True, 7000, slot=slot, heard=now
        )
        running = ended._replace(input_tokens=1, decision=f"d{number}", is_running=True)
        reports = [each._replace(issuer="worker", number=2 * number + each.is_running) for each in (ended, running)]
        allowed = Counter({("ml/chat", slot): 2, ("ml/prefill", slot): 1})
        ledger.add(ledgers.Batch("", allowed, reports), servers, tenants, now)
        ledger.sign(f"replica-{number % 2}", f"batch-{number}", now)
    ledger.charge(NOW + 20, now)
    ledger.tenants = ["removed", "research"]
    authority = authorities._authority(datetime.datetime.fromtimestamp(NOW, datetime.UTC))
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "ca.crt").write_bytes(authority.certificate.public_bytes(serialization.Encoding.PEM))
        async with live.cluster(Path(folder), "") as home:
            await create_config_maps(home, "muster-gateway-accounts", "muster-gateway-ca")
            store = ledger_stores.ConfigMap(home.api, SPACE, "muster-gateway-accounts")
            await store.read()
            assert await store.write(ledgers.encode(ledger))
            config = SimpleNamespace(namespace=SPACE, ca_config_map="muster-gateway-ca", tls_certificate=f"{folder}/t")
            publisher = asyncio.create_task(certificates.publish_ca(config, home.api))
            put_json(out / "ca.json", await filled(home, f"{CONFIG_MAPS}/muster-gateway-ca", "ca.crt"))
            publisher.cancel()
            item = await home.api.get(f"{CONFIG_MAPS}/muster-gateway-accounts")
    read = {"ledger": as_json(ledger), "now": now, "budgets": ledger.view(tenants, now)}
    put_json(out / "accounts.json", {"object": item, **read})


async def write_archive(out: Path) -> None:
    """Write an audit log of three tiles: an expired one with the policy, a compressed one, and a partial one."""
    written = json.loads((out / "audit.json").read_text())["records"]
    policy, request = (next(each for each in written if each["hook"] == hook) for hook in ("policy", "authorisation"))
    size = 2 * trees.TILE + 3
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary, "log")
        integrator = integrations.Integrator(folder, checkpoints.signing_key(Path(temporary, "key.pem")))
        journal = journals.Journal.open(folder, "worker", durable=False)
        await journal.append_all([policy, *(request | {"decision": f"d{number}"} for number in range(1, size))])
        journal.close()
        integrator.step(NOW)
        integrator.close()
        archives.compress(folder)
        archives.expire(folder, math.inf, trees.TILE)
        paths = (path for path in folder.rglob("*") if path.is_file())
        files = {str(path.relative_to(folder)): base64.b64encode(path.read_bytes()).decode() for path in paths}
    put_json(out / "archive.json", {"files": files, "request": request, "first": trees.TILE, "size": size})


async def write_keys(out: Path) -> None:
    """Write the Secret with the private keys, a log that one has signed, and a receipt. The keys are all zeros."""
    key = ed25519.Ed25519PrivateKey.from_private_bytes(bytes(32))
    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary, "log")
        integrator, journal = integrations.Integrator(folder, key), journals.Journal.open(folder, "w", durable=False)
        await journal.append(records.policy(hashlib.sha256(POLICY.encode()).hexdigest(), POLICY, NOW))
        journal.close()
        integrator.step(NOW)
        integrator.close()
        paths = (path for path in folder.rglob("*") if path.is_file())
        files = {str(path.relative_to(folder)): base64.b64encode(path.read_bytes()).decode() for path in paths}
        async with live.cluster(Path(temporary), "") as home:
            await create_config_maps(home)
            secret = key_stores.Secret(home.api, SPACE, "muster-gateway-keys")
            await secret.add(private_keys._named(key) | {private_keys.RECEIPTS: b"0" * 64})
            config = Config(policy="", audit=str(folder), run_folder=temporary, keys_secret=secret.name)
            await private_keys.PrivateKeys(config, home.api).load()
            item = home.server.store.get("secrets", SPACE, secret.name)
        issuer = receipts.Receipts(private_keys.receipts_key(state_files.read(Path(temporary), "keys")))
    decision = {name: name for name in receipts.SIGNED} | {"slot": str(open_requests.slot(NOW))}
    put_json(
        out / "keys.json", {"object": item, "files": files, "decision": decision, "receipt": issuer.issue(decision)}
    )
