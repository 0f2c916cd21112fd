"""The chain with a real Envoy: what clients get, what servers see, and what is on record afterwards."""

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from muster_gateway.audit import logs
from muster_gateway.endpoints import envoy_configs
from tests.gateway import chains
from tests.gateway.principals import dpop_proofs
from tests.patience import patient, until
from tests.testbed.machine import process

pytestmark = pytest.mark.testbed

BODY = {"model": "llama"}


@pytest.fixture(scope="module", params=["grpc", "http"])
def chain(tmp_path_factory: pytest.TempPathFactory, request: pytest.FixtureRequest) -> Iterator[chains.Chain]:
    with chains.running(tmp_path_factory.mktemp("chain"), over_http=request.param == "http") as running:
        yield running


def recorded(chain: chains.Chain) -> list[dict[str, Any]]:
    """Return all records of the log."""
    [log] = logs.open_logs(str(chain.audit))
    return [log.record(entry) for _, entry in log.all()]


def way(chain: chains.Chain, decision: str, *hooks: str) -> dict[str, Any]:
    """Return the records of a request by their hooks, once all of them are in the log."""
    records: dict[str, Any] = {}
    for _ in process.until(patient(10), 0.2):
        records = {record["hook"]: record for record in recorded(chain) if record["decision"] == decision}
        if records.keys() >= set(hooks):
            return records
    raise AssertionError(f"{decision} is not on record whole: {records}")


@pytest.mark.proof
def test_one_id_leads_from_the_client_to_the_gpu(chain: chains.Chain) -> None:
    answer = chain.ask(token=chain.token(), body=BODY)
    decision = answer.headers["x-muster-decision"]
    assert answer.status == 200
    assert answer.content()["headers"]["x-muster-decision"] == decision
    records = way(chain, decision, "authorisation", "served")
    number = chains.SERVERS.index(answer.content()["served"].partition(":")[0])
    assert records["authorisation"]["principal"]["id"] == chains.PLANNER
    served = records["served"]
    assert (served["pod"], served["placement"]) == (f"ml/chat-{number}", f"placed-{number}")
    assert (served["claims"], served["gpus"]) == ([f"ml/chat-{number}-gpu"], [f"GPU-node-{number}-0"])
    [line] = [line for line in chain.log() if line["decision"] == decision]
    assert line["upstream"] == served["endpoint"]


@pytest.mark.proof
def test_a_client_can_neither_steer_nor_pretend(chain: chains.Chain) -> None:
    forged = {
        "x_muster_tenant": "sales",
        "x_muster_principal": "spiffe://example.org/ns/sales/sa/boss",
        "x_llm_d_inference_objective": "critical",
        "x_gateway_destination_endpoint": "127.0.0.1:1",
        "x_forwarded_client_cert": "URI=spiffe://example.org/ns/sales/sa/boss",
        "X_Muster_Tenant": "sales",
    }
    seen = chain.ask(token=chain.token(), body=BODY, **forged).content()["headers"]
    assert (seen["x-muster-tenant"], seen["x-muster-principal"]) == ("research", chains.PLANNER)
    assert not {"x-llm-d-inference-objective", "x-gateway-destination-endpoint", "authorization"} & seen.keys()
    assert chain.ask(**forged).status == 401


@pytest.mark.parametrize(
    ("claims", "status", "reason"),
    [
        ({"exp": 1_700_000_000}, 401, "expired"),
        ({"aud": ["other"]}, 401, "for another audience"),
        ({"sub": "spiffe://other.org/ns/research/sa/planner"}, 401, "does not trust"),
        ({"sub": "spiffe://example.org/ns/unknown/sa/planner"}, 403, "no rule"),
    ],
)
def test_refusals_keep_their_meaning(chain: chains.Chain, claims: dict[str, Any], status: int, reason: str) -> None:
    answer = chain.ask(token=chain.token(**claims), body=BODY)
    assert answer.status == status
    assert reason in answer.content()["message"]
    assert way(chain, answer.content()["decision"], "authorisation")["authorisation"]["outcome"] != "allowed"


def test_what_a_body_asks_for_is_known_or_the_refusal_says_how(chain: chains.Chain) -> None:
    """Forms of audio routes, requests without a body, and bodies of which Envoy shows only a part."""
    token, form = chain.token(), {"content_type": "multipart/form-data; boundary=b"}
    field = '--b\r\nContent-Disposition: form-data; name="model"\r\n\r\n{}\r\n--b--\r\n'
    for model, status in (("whisper", 200), ("whisper-draft", 403)):
        assert chain.ask("/v1/audio/transcriptions", token, field.format(model).encode(), **form).status == status
    assert chain.ask("/v1/responses/1/cancel", token, b"").status == 200
    refused = chain.ask(token=token, body={**BODY, "prompt": "x" * envoy_configs.BODY_BYTES})
    assert (refused.status, "max_request_bytes" in refused.content()["message"]) == (413, True)


def test_a_copy_of_a_signed_request_is_refused(chain: chains.Chain) -> None:
    """The token is bound to a key, by which the client signs each request (DPoP)."""
    token = chain.token(cnf={"jkt": dpop_proofs.thumbprint(dpop_proofs.CLIENT)})
    proof = dpop_proofs.proof(token, iat=time.time(), htu=f"http://127.0.0.1:{chain.port}/v1/chat")
    first, second = (chain.ask(body=BODY, authorization=f"DPoP {token}", dpop=proof) for _ in range(2))
    assert first.status == 200
    assert not {"authorization", "dpop"} & first.content()["headers"].keys()
    assert (second.status, second.content()["message"].partition(",")[2]) == (401, " and was used already")
    assert chain.ask(token=token, body=BODY).status == 401


async def storm(chain: chains.Chain, answered: set[str], codes: set[int], over: asyncio.Event) -> None:
    """Ask again and again, and keep the ids of all answers."""
    headers = {"authorization": f"Bearer {chain.token()}"}
    async with aiohttp.ClientSession(f"http://127.0.0.1:{chain.port}", headers=headers) as session:
        while not over.is_set():
            with contextlib.suppress(aiohttp.ClientError):
                async with session.post("/v1/chat", json=BODY) as response:
                    codes.add(response.status)
                    if decision := response.headers.get("x-muster-decision"):
                        answered.add(decision)


async def test_killed_in_a_storm_of_requests_it_forgets_no_answer(tmp_path: Path) -> None:
    """All processes are killed at once; an outage is answered with 503, and every answer is in the log afterwards."""
    with chains.running(tmp_path) as chain:
        answered: set[str] = set()
        codes: set[int] = set()
        over = asyncio.Event()
        clients = [asyncio.create_task(storm(chain, answered, codes, over)) for _ in range(8)]
        for _ in range(2):
            await until(lambda known=len(answered): len(answered) >= known + 200)
            gateway = chain.parts.parts["gateway"]
            children = Path(f"/proc/{gateway.pid}/task/{gateway.pid}/children").read_text().split()
            for pid in (gateway.pid, *map(int, children)):
                os.kill(pid, signal.SIGKILL)
            gateway.popen.wait()
            chain.restart()
        over.set()
        await asyncio.gather(*clients)
        assert codes <= {200, 503}
    program = Path(sys.executable).with_name("muster-gateway")
    verified = subprocess.run([program, "audit", "verify", chain.audit], capture_output=True, text=True, check=False)
    assert verified.returncode == 0, verified.stdout
    kept = [record["decision"] for record in recorded(chain) if record["hook"] == "authorisation"]
    assert answered <= set(kept)
    assert len(kept) == len(set(kept))
