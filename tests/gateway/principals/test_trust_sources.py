"""Keys from outside: each kind of source, its rotation, and what counts while it is away."""

import contextlib
import json
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from muster_gateway.principals import authentications, outside_texts, trust_sources
from muster_gateway.principals.trust_documents import Trust
from muster_gateway.principals.trust_stores import TrustStore
from scheduler.common.apiserver import access, client
from tests import patience
from tests.gateway.principals import authorities, workload_processes
from tests.gateway.principals.setups import CLUSTER, HOME, OTHER, PLANNER, Pods, bearer
from tests.gateway.principals.trust_states import USERS, following
from tests.testbed.parts import pki

K1 = (
    ec.generate_private_key(ec.SECP256K1())
    .public_key()
    .public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
    .decode()
)
"""A key of a curve that tokens here can't have."""


def users(**source: Any) -> Trust:
    return Trust.model_validate({"issuers": [{"issuer": USERS, "kind": "User", "keys": source}]})


def keys(*names: str) -> str:
    return json.dumps({"keys": [authorities.Signer(key_id=name).published() for name in names]})


@pytest.fixture(autouse=True)
def often(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("FILE_S", "CONFIG_MAP_S", "ADDRESS_S"):
        monkeypatch.setattr(outside_texts, name, 0.05)
    monkeypatch.setattr(trust_sources.PAUSES.__class__, "pause_s", lambda self, failures: 0.05 * bool(failures))


@contextlib.asynccontextmanager
async def serving(authority: pki.Authority, pages: dict[str, Any]) -> AsyncIterator[str]:
    """Answer with the text of a page, or with the address to which it leads."""

    async def handle(request: web.BaseRequest) -> web.Response:
        page = pages.get(request.path)
        if page is None:
            return web.Response(status=404, text="{}")
        if "openid" in request.path and request.headers["accept"] != "application/jwk-set+json":
            return web.Response(status=406, text="{}")  # as kube-apiserver answers
        if page.startswith("https://"):
            return web.Response(status=302, headers={"Location": page})
        return web.Response(text=page)

    pair = authority.issue("server")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(pair.cert, pair.key)
    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    try:
        yield f"https://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> pki.Authority:
    return pki.Authority(tmp_path_factory.mktemp("pki"))


async def test_a_file_is_read_again_when_it_changes_and_its_last_keys_count_while_it_is_broken(tmp_path: Path) -> None:
    file = tmp_path / "keys.json"
    file.write_text(keys("first"))
    async with following(users(file=str(file))) as states:
        await states.keys("first")
        file.write_text("{")
        await patience.until(lambda: failing() == {USERS: 1})
        await states.keys("first")
        file.write_text(keys("first", "second"))
        await states.keys("first", "second")
        assert failing() == {USERS: 0}


def failing() -> dict[str, float]:
    return {each.labels["source"]: each.value for family in trust_sources.FAILING.collect() for each in family.samples}


@pytest.mark.parametrize("text", ["[" * 100_000, K1, "\ud800", '{"keys": [{"kty": "EC", "crv": []}]}'], ids=range(4))
async def test_one_odd_source_does_not_end_the_others(tmp_path: Path, text: str) -> None:
    odd, right = tmp_path / "odd", tmp_path / "right"
    odd.write_bytes(text.encode(errors="surrogatepass"))
    right.write_text(keys("first"))
    issuers = [
        {"issuer": name, "kind": "User", "keys": {"file": str(file)}} for name, file in (("odd", odd), (USERS, right))
    ]
    async with following(Trust.model_validate({"issuers": issuers})) as states:
        await states.keys("first")
        right.write_text(keys("second"))
        await states.keys("second")


async def test_signatures_of_images_are_published_as_they_are(tmp_path: Path) -> None:
    file = tmp_path / "signatures.jsonl"
    file.write_text("{}")
    async with following(Trust.model_validate({"imageSignatures": [{"file": str(file)}]})) as states:
        assert (await states.until(bool))["imageSignatures"][str(file)]["text"] == "{}"


async def test_keys_come_over_https_and_the_address_leads_nowhere_else(authority: pki.Authority) -> None:
    pages = {"/keys": keys("first")}
    async with serving(authority, pages) as address:
        async with following(users(url=f"{address}/keys", caFile=str(authority.ca))) as states:
            await states.keys("first")
            pages["/keys"] = keys("second")
            await states.keys("second")
        pages["/configuration"] = json.dumps({"issuer": USERS, "jwks_uri": f"{address}/keys"})
        async with following(users(url=f"{address}/configuration", caFile=str(authority.ca))) as states:
            await states.keys("second")
        pages["/configuration"] = json.dumps({"issuer": USERS, "jwks_uri": "http://127.0.0.1/keys"})
        pages["/elsewhere"] = f"{address}/keys"
        for page in ("configuration", "elsewhere"):
            async with following(users(url=f"{address}/{page}", caFile=str(authority.ca))) as states:
                assert (await states.until(bool))["issuers"] == {}
        async with following(users(url=f"{address}/keys")) as states:
            assert (await states.until(bool))["issuers"] == {}, "a server whose authority nobody trusts"


async def test_the_api_server_gives_its_own_keys_and_those_in_config_maps(authority: pki.Authority) -> None:
    bundle = {"data": {"bundle.json": json.dumps(HOME.state())}}
    pages = {
        "/openid/v1/jwks": json.dumps(CLUSTER.state()),
        "/api/v1/namespaces/spire/configmaps/trust": json.dumps(bundle),
    }
    trust = Trust.model_validate(
        {
            "trustDomains": [{"name": HOME.name, "bundle": {"configMap": "spire/trust/bundle.json"}}],
            "issuers": [{"issuer": CLUSTER.name, "kind": "ServiceAccount", "keys": {"apiServer": True}}],
        }
    )
    async with serving(authority, pages) as address:
        where = access.Access(address, authority=Path(authority.ca).read_text())
        async with client.Client(where) as api, following(trust, api) as states:
            state = await states.until(bool)
    store, now = TrustStore.load(trust, state), time.time()
    for signer, claims in ((HOME.signer, HOME.svid()), (CLUSTER.signer, CLUSTER.account())):
        shown = bearer(signer.sign(claims | authorities.times(now)))
        assert authentications.authenticate(store, shown, Pods(), now).id


async def test_a_source_that_is_away_at_the_start_goes_on_with_what_it_said_last() -> None:
    place = "/nowhere/keys.json"
    last = {"issuers": {USERS: {"keys": json.loads(keys("first"))["keys"], "from": place, "until": 1.0}}}
    async with following(users(file=place), last=last) as states:
        assert (await states.until(bool))["issuers"] == last["issuers"]
    async with following(users(file="/nowhere/others.json"), last=last) as states:
        assert (await states.until(bool))["issuers"] == {}


async def test_the_time_until_which_keys_count_is_renewed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(trust_sources, "LEAST_HOLD_S", 0.4)
    file = tmp_path / "keys.json"
    file.write_text(keys("first"))
    async with following(users(file=str(file)), hold_s=0.0) as states:
        first = (await states.until(bool))["issuers"][USERS]["until"]
        await states.until(lambda state: state["issuers"][USERS]["until"] > first + 0.5)
        file.unlink()
        await states.until(lambda state: state["issuers"][USERS]["until"] < time.time())


async def test_a_workload_api_rotates_its_keys_without_a_restart(tmp_path: Path) -> None:
    trust = Trust.model_validate(
        {"trustDomains": [{"name": HOME.name, "bundle": {"workloadApi": f"unix:{tmp_path}/api.sock"}}]}
    )
    api, second = (
        workload_processes.WorkloadApi(tmp_path),
        authorities.Domain(HOME.name, authorities.Signer(key_id="second")),
    )
    try:
        api.tell(HOME)
        async with following(trust) as states:
            await states.keys("first", None, kind="trustDomains", owner=HOME.name)
            api.tell(second)
            await states.until(lambda state: state == states.seen[-1] and "second" in json.dumps(state))
            now = time.time()
            shown = bearer(second.signer.sign(second.svid() | authorities.times(now)))
            known = TrustStore.load(trust, states.seen[-1])
            assert authentications.authenticate(known, shown, Pods(), now).id == PLANNER
            api.tell(OTHER)
            await states.keys(kind="trustDomains", owner=HOME.name)  # a bundle that is gone is withdrawn, not away
            api.end()
            api = workload_processes.WorkloadApi(tmp_path)
            api.tell(HOME)
            await states.keys("first", None, kind="trustDomains", owner=HOME.name)
    finally:
        api.end()
