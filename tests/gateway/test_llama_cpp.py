"""The real llama.cpp behind the real Envoy: its tokens are counted, and its own routes obey the rules."""

import urllib.request

import aiohttp
import pytest

from tests.gateway import chains, tiny_models
from tests.patience import patient
from tests.testbed import build

pytestmark = pytest.mark.external

ORIGIN, OUTPUT = "https://chat.example.org", 9
PROMPT = " ".join(map(str, range(40)))
TEXT, CHAT = {"prompt": PROMPT}, {"messages": [{"role": "user", "content": PROMPT}]}
STREAM = {"stream": True}
USAGE = STREAM | {"stream_options": {"include_usage": True}}


@pytest.fixture(scope="module")
def chain(tmp_path_factory):
    program, folder = build.llama_server(), tmp_path_factory.mktemp("llama")
    if program is None:
        pytest.skip("llama.cpp comes from conda-forge, and needs micromamba")
    policy, host = chains.POLICY.replace('"/v1/"', '"/"'), chains.SERVERS[0]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(chains, "SERVERS", (host,))
        with chains.running(
            folder, policy=policy, over_http=True, cors_origins=(ORIGIN,), new_connections=True
        ) as running:

            def is_ready() -> bool:
                with urllib.request.urlopen(f"http://{host}:{running.models}/health", timeout=patient(5)):
                    return True

            running.parts.stop("models")
            argv = [program, "--model", tiny_models.write(folder / "tiny.gguf"), "--host", host]
            argv += f"--port {running.models} --threads 1 --offline --chat-template chatml --ignore-eos".split()
            running.parts.start(
                "llama", [*argv, "--embeddings", "--pooling", "mean"], ready=is_ready, deadline_s=patient(60)
            )
            yield running


def post(chain, path, body):
    return chain.ask(path, chain.token(), body, content_type="application/json")


async def test_the_charge_is_what_the_tokenizer_counts(chain) -> None:
    rendered = post(chain, "/apply-template", CHAT).content()["prompt"]
    text, chat, short = (
        len(post(chain, "/tokenize", {"content": content, "add_special": True}).content()["tokens"])
        for content in (PROMPT, rendered, "a")
    )
    routes = {"/v1/responses": ({"input": PROMPT, "max_output_tokens": OUTPUT}, chat)}
    routes |= dict.fromkeys(("/v1/chat/completions", "/chat/completions", "/v1/messages"), (CHAT, chat))
    routes |= dict.fromkeys(("/v1/completions", "/completions", "/completion"), (TEXT, text))
    cases = [("/v1/embeddings", {"input": PROMPT}, (text, 0, "usage"))]
    for form in ({}, STREAM, USAGE, STREAM | {"timings_per_token": True}):
        cases += [(path, body | form, (given, OUTPUT, "usage")) for path, (body, given) in routes.items()]
        cases.append(("/chat/completions", CHAT | form | {"n": 2}, (chat, 2 * OUTPUT, "estimate")))
        cases.append(("/completion", form | {"prompt": [PROMPT, "a"]}, (text + short, 2 * OUTPUT, "estimate")))
    answers = [post(chain, path, body | {"model": "tiny", "max_tokens": OUTPUT}) for path, body, _ in cases]
    assert [answer.body for answer in answers if answer.status != 200] == []
    records = [await chains.served(chain, answer.headers["x-muster-decision"]) for answer in answers]
    charges = [(record["input_tokens"], record["output_tokens"], record["tokens_from"]) for record in records]
    assert [(*case, charge) for case, charge in zip(cases, charges, strict=True) if case[2] != charge] == []


async def test_output_is_estimated_if_the_client_hides_the_counts(chain) -> None:
    answer = post(chain, "/completion", TEXT | {"model": "tiny", "n_predict": OUTPUT, "response_fields": ["content"]})
    record = await chains.served(chain, answer.headers["x-muster-decision"])
    assert (record["output_tokens"], record["tokens_from"]) == (len(answer.content()["content"]) // 4, "estimate")


@pytest.mark.parametrize("path", ["/chat/completions", "/completion", "/infill", "/embedding"])
def test_no_route_passes_a_rule_about_models_without_one(chain, path) -> None:
    answer = post(chain, path, TEXT | CHAT)
    assert answer.status == 403 and "names no model" in answer.content()["error"]["message"]


async def test_a_listed_origin_passes_the_preflight_and_can_read_a_refusal(chain) -> None:
    async with aiohttp.ClientSession(f"http://127.0.0.1:{chain.port}") as web:
        for method, origin, expected in (
            ("OPTIONS", ORIGIN, (200, ORIGIN)),
            ("POST", ORIGIN, (401, ORIGIN)),
            ("OPTIONS", "https://other.example.org", (401, None)),
        ):
            headers = {"origin": origin, "access-control-request-method": "POST"}
            async with web.request(method, "/v1/chat/completions", headers=headers) as answer:
                assert (answer.status, answer.headers.get("access-control-allow-origin")) == expected
