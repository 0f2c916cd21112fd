"""Behind a real Envoy, every request is charged exactly, or marked as an estimate, or reported as lost."""

import asyncio
import contextlib
import dataclasses
import gzip
import io
import json
import random
import socket
import subprocess
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from typing import Any

import aiohttp
import pytest
import yaml
from prometheus_client import parser

from muster_gateway.audit import logs
from muster_gateway.endpoints import envoy_parts
from muster_gateway.principals import api_keys
from tests.gateway import chains, inference_servers, vllm_responses
from tests.gateway.vllm_responses import Reply, message_delta, message_start, plain, stream
from tests.patience import patient
from tests.testbed import build
from tests.testbed.machine import ports
from tests.testbed.parts import envoy

pytestmark = pytest.mark.testbed

KEY = api_keys.new()
POLICY = f"""
apiVersion: muster.dev/v1alpha1
kind: GatewayPolicy
metadata: {{name: agents}}
spec:
  trust: {{apiKeys: [{{name: planner, sha256: "{api_keys.digest(KEY)}"}}]}}
  tenants: [{{name: research, principals: ["api-key:planner"], budget: {{tokens: 1000000000}}}}]
  rules:
  - {{name: realtime, when: 'request.path == "/v1/realtime" && principal.tenant != ""'}}
  - {{name: no-drafts, when: request.model.endsWith("-draft"), effect: deny, reason: drafts are not served}}
  - {{name: members, when: principal.tenant != ""}}
"""
OVER_GRPC = pytest.mark.parametrize("chain", ["grpc"], indirect=True)
IN_CI_OVER_GRPC = pytest.mark.parametrize(
    "chain", [pytest.param("grpc", marks=pytest.mark.regression), "http"], indirect=True
)
type Charge = tuple[int, int, str]


@pytest.fixture(scope="module")
def chain(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[chains.Chain]:
    policy = POLICY.replace("{", "{{").replace("}", "}}")
    with chains.running(tmp_path_factory.mktemp("chain"), policy=policy, over_http=request.param == "http") as running:
        running.parts.stop("models")
        yield running


@dataclasses.dataclass
class Site:
    """`port` is that of the Envoy to which requests go."""

    chain: chains.Chain
    servers: inference_servers.Servers
    web: aiohttp.ClientSession
    port: int

    async def open(self, reply: Reply, sent: Any = None) -> aiohttp.ClientResponse:
        """Send a form, or JSON of at least 400 bytes, and read the reply."""
        headers = {"x-reply": str(len(self.servers.replies))}
        self.servers.replies[headers["x-reply"]] = reply
        if not isinstance(sent, aiohttp.FormData):
            sent = io.BytesIO(json.dumps({"model": "llama", "input": sent}).ljust(400).encode())
            headers["content-type"] = "application/json"
        answer = await self.web.post(f"http://127.0.0.1:{self.port}{reply.path}", data=sent, headers=headers)
        assert answer.status == reply.status, await answer.read()
        assert await (answer.content.readexactly(len(reply.body)) if reply.hangs else answer.read()) == reply.body
        return answer

    async def ask(self, reply: Reply, sent: Any = None) -> str:
        answer = await self.open(reply, sent)
        answer.close()
        return answer.headers["x-muster-decision"]

    async def charges(self, decisions: Sequence[str]) -> list[Charge]:
        async with asyncio.timeout(patient(20)):
            while True:
                [log] = logs.open_logs(str(self.chain.audit))
                records = (log.record(entry) for _, entry in log.all() if b'"hook":"served"' in entry)
                known = {
                    each["decision"]: (
                        each.get("input_tokens", 0),
                        each.get("output_tokens", 0),
                        each.get("tokens_from"),
                    )
                    for each in records
                }
                if known.keys() >= set(decisions):
                    return [known[decision] for decision in decisions]
                await asyncio.sleep(0.5)

    async def metric(self, name: str, at_least: float = 0) -> float:
        async with asyncio.timeout(patient(90)):
            while True:
                async with self.web.get(f"http://127.0.0.1:{self.chain.operations}/metrics") as page:
                    families = parser.text_string_to_metric_families(await page.text())
                samples = (sample for family in families for sample in family.samples)
                if (total := sum(each.value for each in samples if each.name == f"muster_gateway_{name}")) >= at_least:
                    return total
                await asyncio.sleep(1)

    async def tokens_so_far(self) -> float:
        """Return the tokens of earlier tests. Metrics show them only after the ledger's next write."""
        [log] = logs.open_logs(str(self.chain.audit))
        records = (log.record(entry) for _, entry in log.all() if b'"hook":"served"' in entry)
        tokens = {each["decision"]: each.get("input_tokens", 0) + each.get("output_tokens", 0) for each in records}
        return await self.metric("tokens_total", at_least=sum(tokens.values()))

    def config(self) -> dict[str, Any]:
        return yaml.safe_load((self.chain.folder / "envoy/envoy.yaml").read_text())

    @contextlib.contextmanager
    def other_envoy(self, config: dict[str, Any]) -> Iterator[envoy.Envoy]:
        self.port = config["static_resources"]["listeners"][0]["address"]["socket_address"]["port_value"] = ports.one()
        try:
            yield envoy.start(self.chain.parts, self.chain.folder / "envoy", config, "other")
        finally:
            self.chain.parts.stop("other")
            self.port = self.chain.port


@pytest.fixture
async def site(chain: chains.Chain) -> AsyncIterator[Site]:
    async with (
        inference_servers.running(chains.SERVERS, chain.models) as servers,
        aiohttp.ClientSession(headers={"x-api-key": KEY}, auto_decompress=False) as web,
    ):
        yield Site(chain, servers, web, chain.port)


NAMES = ["usage", "message", "response", "meta", "billed_units", "choices", "delta", "text", "content", "seconds"]
NAMES += [*vllm_responses.CHAT, *vllm_responses.MESSAGES]
FORGED = {"usage": {"prompt_tokens": 12, "completion_tokens": 7_000_000}}
PIECES = [*'""\\\\{}[]:, é\n\r', *NAMES[:3], json.dumps(FORGED), f"\n\ndata: {json.dumps(FORGED)}\n\n", "x" * 70]


def any_text(draw: random.Random) -> str:
    return "".join(draw.choices(PIECES, k=draw.randrange(8)))


def any_json(draw: random.Random, depth: int = 3) -> Any:
    if depth == 0 or draw.random() < 0.2:
        return draw.choice([3, 1_000_000, -1.5, None, any_text(draw), FORGED])
    values = [any_json(draw, depth - 1) for _ in range(draw.randrange(4))]
    return values if draw.random() < 0.2 else {draw.choice([*NAMES, any_text(draw)]): value for value in values}


@pytest.mark.regression
@OVER_GRPC
async def test_no_content_of_a_request_or_of_an_output_changes_the_charge_for_the_same_usage(site: Site) -> None:
    draw, decisions, cases = random.Random(1), [], []
    examples = [{"prompt_tokens": 12, "completion_tokens": 3}, {"input_tokens": 1_000_000}, FORGED]
    for content in (*examples, *(any_json(draw) for _ in range(30))):
        asking = []
        for reply, charge in vllm_responses.every_api(content, any_text(draw)).values():
            cuts = sorted(draw.choices(range(len(reply.body)), k=3))
            cases.append((dataclasses.replace(reply, cuts=cuts), charge))
            asking.append(site.ask(cases[-1][0], [content, {"data": "A" * draw.choice([0, 50_000])}]))
        decisions += await asyncio.gather(*asking)
    for name in ("chat", "messages stream"):  # byte by byte
        reply, charge = vllm_responses.every_api(FORGED, '\\"}\\\\"{\\')[name]
        cases.append((reply, charge))
        decisions.append(await site.ask(dataclasses.replace(reply, cuts=range(len(reply.body)))))
    for (reply, expected), charge in zip(cases, await site.charges(decisions), strict=True):
        assert charge == expected, reply


def abandoned(path: str, *events: dict[str, Any]) -> Reply:
    return dataclasses.replace(stream(path, *events), hangs=True)


def recording() -> aiohttp.FormData:
    form = aiohttp.FormData({"model": "whisper"}, quote_fields=False)
    form.add_field("file", io.BytesIO(bytes(2_000_000)), filename="call; part 2.wav")
    return form


@IN_CI_OVER_GRPC
async def test_what_a_response_does_not_state_is_estimated(site: Site) -> None:
    chat, audio, picture = "/v1/chat/completions", "/v1/audio/transcriptions", "A" * 4_000_000
    chunks, forged = [{"choices": [{"delta": {"content": "a"}}]}] * 20, json.dumps(FORGED).ljust(80).encode()
    created = {"type": "response.created", "response": {"usage": None, "tools": [FORGED]}}
    cases = [
        (abandoned("/v1/messages", message_start(1000), *[message_delta("a")] * 20), {"data": picture}, 1000, 20),
        (abandoned("/v1/messages", message_start(7)), "a long text " * 100, 7, 0),
        (abandoned(chat, *chunks), {"url": f"data:image/png;base64,{picture}"}, 1010, 20),
        (abandoned("/v1/responses", created, *[{"delta": "a"}] * 20), None, 100, 20),
        (stream(audio, *chunks), recording(), 1000, 20),
        (Reply(audio, forged, "text/plain"), recording(), 1000, 20),
        (plain("/v1/audio/translations", text="word" * 20), recording(), 1000, 20),
        (Reply("/v1/embeddings", forged, "application/octet-stream"), None, 100, 0),
        (Reply(chat, gzip.compress(forged, 0), headers={"content-encoding": "gzip"}), None, 100, 0),
        (plain(chat, choices=[{"message": {"content": "word" * 10}}] * 2, usage={"units": 5}), None, 100, 20),
        (Reply(chat, b": " + forged + b'"\r\n\r\ndata:{"choices":[]}\r\n\r\n', "text/event-stream"), None, 100, 1),
    ]
    free = [
        plain("/v1/responses/1/cancel", usage=vllm_responses.RESPONSES),
        plain("/tokenize", count=3),
        dataclasses.replace(plain(chat, error=FORGED), status=400),
    ]
    before = await site.metric("estimated_requests_total")
    decisions = [await site.ask(reply, sent) for reply, sent, *_ in cases] + [await site.ask(reply) for reply in free]
    expected = [(given, output, "estimate") for *_, given, output in cases] + [(0, 0, None)] * len(free)
    assert await site.charges(decisions) == expected
    await site.metric("estimated_requests_total", at_least=before + len(cases))
    assert {(sent["accept-encoding"], sent.get("x-api-key")) for sent in site.servers.headers} == {("identity", None)}


@pytest.mark.regression
@OVER_GRPC
async def test_the_choices_of_a_stream_are_added_up_as_an_estimate_until_it_states_a_total(site: Site) -> None:
    def chunk(index: int, output: int, given: int = 1000, reason: str | None = None) -> dict[str, Any]:
        choice = {"index": index, "delta": {"tool_calls": [{"index": output}]}, "finish_reason": reason}
        return {"choices": [choice], "usage": {"prompt_tokens": given, "completion_tokens": output}}

    chat, twelve = "/v1/chat/completions", [chunk(index, output) for output in (0, 5, 20) for index in range(12)]
    cases = [
        (abandoned(chat, *twelve), (1000, 240, "estimate")),
        (abandoned(chat, *(dict(reversed(each.items())) for each in twelve)), (1000, 240, "estimate")),
        (abandoned(chat, *twelve, chunk(0, 21, reason="stop")), (1000, 241, "estimate")),
        (abandoned("/v1/completions", chunk(0, 5), chunk(1, 7, given=300)), (1300, 12, "estimate")),
        (abandoned(chat, chunk(0, 0)), (1000, 0, "estimate")),  # hidden reasoning sends no chunks
        (stream(chat, *twelve, chunk(0, 250) | {"choices": []}), (1000, 250, "usage")),
        (stream(chat, chunk(0, 5), chunk(1, 10), chunk(0, 10) | {"choices": []}), (1000, 10, "usage")),
        (stream(chat, chunk(0, 5), chunk(0, 9, reason="stop")), (1000, 9, "usage")),
        (stream(chat, chunk(0, 9), {"choices": [{"finish_reason": "stop"}]}), (1000, 9, "usage")),
    ]
    assert await site.charges([await site.ask(reply) for reply, _ in cases]) == [charge for _, charge in cases]


@IN_CI_OVER_GRPC
async def test_a_stopped_replica_fails_no_request(site: Site) -> None:
    config = site.config()
    with socket.socket() as stopped:
        stopped.bind(("127.0.0.1", 0))
        address = {"socket_address": {"address": "127.0.0.1", "port_value": stopped.getsockname()[1]}}
        asked = config["static_resources"]["clusters"][-1]
        asked["load_assignment"]["endpoints"][0]["lb_endpoints"].append({"endpoint": {"address": address}})
        words = 50_000 if asked["name"] == "muster-http" else 5000  # over gRPC, Envoy repeats only small checks
        with site.other_envoy(config) as other:
            reply = plain("/v1/chat/completions", usage=vllm_responses.CHAT)
            decisions = [await site.ask(reply, "a word " * words) for _ in range(12)]
            assert await site.charges(decisions) == [(100_000, 50, "usage")] * 12
            async with site.web.get(f"{other.admin}/stats?filter={asked['name']}.health_check.failure") as page:
                assert int((await page.text()).split()[-1]) >= 1, "Envoy has noticed it"


def access_logs_of(config: dict[str, Any]) -> list[dict[str, Any]]:
    [manager] = [part.value for part in envoy_parts.of(config) if part.get("http_filters")]
    return manager["access_log"]


@IN_CI_OVER_GRPC
async def test_a_request_that_envoy_reports_twice_is_charged_once_and_its_server_gets_no_receipt(site: Site) -> None:
    config, reply = site.config(), plain("/v1/chat/completions", usage=vllm_responses.CHAT)
    sinks, before = access_logs_of(config), await site.tokens_so_far()
    sinks.append(json.loads(json.dumps(sinks[0]).replace('"log_name": "muster"', '"log_name": "again"')))
    with site.other_envoy(config):
        decisions = [await site.ask(reply) for _ in range(5)]
        assert await site.metric("repeated_reports_total", at_least=5) == 5
    assert await site.metric("budget_used_tokens") == await site.metric("tokens_total") == before + 5 * 100_050
    assert await site.charges(decisions) == [(100_000, 50, "usage")] * 5
    assert not [name for sent in site.servers.headers for name in sent if "receipt" in name.lower()]


@pytest.mark.parametrize("chain", ["grpc", "http"], indirect=True)
async def test_the_requests_of_another_installation_spend_no_budget(site: Site, tmp_path: Path) -> None:
    """The second installation has the same tenant, and its Envoy also sends its access log to the first one."""
    reply = plain("/v1/chat/completions", usage=vllm_responses.CHAT)
    before = await site.tokens_so_far()
    with chains.running(tmp_path, policy=POLICY.replace("{", "{{").replace("}", "}}")) as second:
        config, theirs = site.config(), yaml.safe_load((tmp_path / "envoy/envoy.yaml").read_text())
        clusters = {cluster["name"]: cluster for cluster in config["static_resources"]["clusters"]}
        theirs["static_resources"]["clusters"][0] = clusters["models"]
        theirs["static_resources"]["clusters"].append(clusters["muster"] | {"name": "first"})
        access_logs_of(theirs)[0]["typed_config"]["common_config"]["grpc_service"]["envoy_grpc"]["cluster_name"] = (
            "first"
        )
        second.parts.stop("envoy")
        with site.other_envoy(theirs):
            for _ in range(5):
                await site.ask(reply)
            assert await site.metric("unauthorised_reports_total", at_least=5) == 5
    await site.charges([await site.ask(reply)])
    assert await site.metric("budget_used_tokens", at_least=before + 100_050) == before + 100_050


@OVER_GRPC
async def test_a_websocket_passes_as_the_manual_says_and_its_tokens_are_reported_as_missing(site: Site) -> None:
    config = site.config()
    [manager] = [part.value for part in envoy_parts.of(config) if part.get("http_filters")]
    manager["upgrade_configs"] = [{"upgrade_type": "websocket"}]
    with site.other_envoy(config):
        async with site.web.ws_connect(f"http://127.0.0.1:{site.port}/v1/realtime") as connection:
            await connection.send_str("hello")
            assert await connection.receive_str() == "hello"
        assert await site.metric("incomplete_requests_total", at_least=1) == 1


@OVER_GRPC
@pytest.mark.timeout(600)
async def test_the_official_clients_are_identified_and_charged_in_each_api(site: Site) -> None:
    apis = vllm_responses.every_api(FORGED, "Hello")
    site.servers.replies |= {name: reply for name, (reply, _) in apis.items()}
    argv = [build.wheel("clients", "python", print), "-I", Path(__file__).with_name("official_clients.py")]
    call = json.dumps(["every_api", f"http://127.0.0.1:{site.port}", KEY])
    said = json.loads(await asyncio.to_thread(subprocess.check_output, argv, input=call, text=True, env={}))
    assert said["outputs"] == [vllm_responses.OUTPUT] * 7 and "drafts are not served" in said["refusal"]
    seen = site.servers.headers
    charges = await site.charges([sent["x-muster-decision"] for sent in seen])
    assert len(seen) == 9 and charges == [apis[sent["x-reply"]][1] for sent in seen]
    assert not [name for sent in seen for name, value in sent.items() if KEY in value]


@IN_CI_OVER_GRPC
async def test_a_rejected_policy_shows_in_a_metric(site: Site) -> None:
    file = site.chain.folder / "policy.yaml"
    assert await site.metric("policy_rejected") == 0
    file.write_text(POLICY.replace("when", "wenn"))
    assert await site.metric("policy_rejected", at_least=1) == 1
    file.write_text(POLICY)


@pytest.mark.parametrize("chain", ["grpc", "http"], indirect=True)
@pytest.mark.timeout(600)
async def test_the_streams_of_a_killed_envoy_are_reported_as_lost_and_charged_as_last_seen(site: Site) -> None:
    reply = abandoned("/v1/messages", message_start(1000), *[message_delta("a")] * 20)
    before = await site.tokens_so_far()
    surviving = await site.open(reply)
    with site.other_envoy(site.config()) as other:
        streams = [await site.open(reply) for _ in range(3)]
        assert await site.metric("budget_used_tokens", at_least=before + 4080) == before + 4080
        other.process.kill()
    assert await site.metric("lost_requests_total", at_least=3) == 3
    assert await site.metric("tokens_total", at_least=before + 3060) == before + 3060
    for answer in (surviving, *streams):
        answer.close()
    assert await site.metric("tokens_total", at_least=before + 4080) == before + 4080
    assert await site.metric("lost_requests_total") == 3
