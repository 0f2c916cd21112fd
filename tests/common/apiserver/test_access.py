"""Kubeconfigs and service accounts of all kinds, against a server that asks for certificates."""

import base64
import contextlib
import json
import ssl
import stat
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from aiohttp import web

from scheduler.common.apiserver import access, client, credentials, errors, proxies
from tests.testbed.parts import pki

type Entry = dict[str, Any]

REFUSED = ("Bearer old", "old")
"""What the server knows no more: a header, and the name in a certificate."""


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> pki.Authority:
    return pki.Authority(tmp_path_factory.mktemp("pki"))


def written(path: Path, cluster: Entry, user: Entry, name: str = "one") -> Path:
    content = {
        "current-context": name,
        "clusters": [{"name": name, "cluster": cluster}],
        "users": [{"name": name, "user": user}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
    }
    path.write_text(yaml.safe_dump(content))
    return path


@contextlib.asynccontextmanager
async def serving(authority: pki.Authority, seen: list[Entry]) -> AsyncIterator[str]:
    """Answer with what was seen of the caller: its certificate's name and its header."""

    async def handle(request: web.BaseRequest) -> web.Response:
        assert request.transport is not None
        certificate = request.transport.get_extra_info("peercert") or {}
        names = dict(pair for part in certificate.get("subject", ()) for pair in part)
        seen.append({"name": names.get("commonName", ""), "header": request.headers.get("Authorization", "")})
        refused = seen[-1]["header"] in REFUSED or seen[-1]["name"] in REFUSED
        return web.json_response(seen[-1], status=401 if refused else 200)

    pair = authority.issue("server")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca)
    context.load_cert_chain(pair.cert, pair.key)
    context.verify_mode = ssl.CERT_OPTIONAL
    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context)
    await site.start()
    try:
        yield f"https://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


async def asked(path: Path) -> Entry:
    async with await client.Client.connect(path) as api:
        entry: Entry = await api.get("/")
        return entry


@pytest.mark.parametrize("inline", [True, False])
async def test_client_certificates(authority: pki.Authority, tmp_path: Path, inline: bool) -> None:
    pair = authority.issue("alice")
    given = {"certificate-authority": authority.ca, "client-certificate": pair.cert, "client-key": pair.key}
    fields = {name: str(path) for name, path in given.items()}
    if inline:
        fields = {f"{name}-data": base64.b64encode(path.read_bytes()).decode() for name, path in given.items()}
    authority_field = {name: fields.pop(name) for name in list(fields) if name.startswith("certificate-authority")}
    async with serving(authority, []) as url:
        config = written(tmp_path / "config", {"server": url} | authority_field, fields)
        assert await asked(config) == {"name": "alice", "header": ""}
        assert (await asked(written(tmp_path / "other", {"server": url} | authority_field, {})))["name"] == ""


async def test_paths_start_at_the_folder_of_their_file(authority: pki.Authority, tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_bytes(authority.ca.read_bytes())
    (tmp_path / "token").write_text("abc\n")
    async with serving(authority, []) as url:
        config = written(
            tmp_path / "config", {"server": url, "certificate-authority": "ca.crt"}, {"tokenFile": "token"}
        )
        assert (await asked(config))["header"] == "Bearer abc"


async def test_a_server_of_another_authority_is_refused(authority: pki.Authority, tmp_path: Path) -> None:
    other = pki.Authority(tmp_path / "pki")
    async with serving(authority, []) as url:
        cluster = {"server": url, "certificate-authority": str(other.ca)}
        with pytest.raises(Exception, match="CERTIFICATE_VERIFY_FAILED"):
            await asked(written(tmp_path / "config", cluster, {"token": "t"}))
        config = written(tmp_path / "open", {"server": url, "insecure-skip-tls-verify": True}, {"token": "t"})
        assert (await asked(config))["header"] == "Bearer t"


async def test_the_name_of_the_server_may_be_given(authority: pki.Authority, tmp_path: Path) -> None:
    async with serving(authority, []) as url:
        cluster = {"server": url, "certificate-authority": str(authority.ca)}
        config = written(tmp_path / "right", cluster | {"tls-server-name": "localhost"}, {"token": "t"})
        assert (await asked(config))["header"] == "Bearer t"
        with pytest.raises(Exception, match="CERTIFICATE_VERIFY_FAILED"):
            await asked(written(tmp_path / "wrong", cluster | {"tls-server-name": "example.com"}, {"token": "t"}))


async def test_a_token_file_is_read_again_and_kept_while_it_is_gone(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    token_file = credentials.TokenFile(tmp_path / "token")
    with pytest.raises(credentials.CredentialError, match=r"token file .*token cannot be used"):
        await token_file.header()
    token_file.path.write_text("one\n")
    assert await token_file.header() == "Bearer one"
    token_file.path.write_text("two")
    assert await token_file.header() == "Bearer one"
    monkeypatch.setattr(credentials, "REREAD_S", 0.0)
    assert await token_file.header() == "Bearer two"
    token_file.path.unlink()
    assert await token_file.header() == "Bearer two"


async def test_a_pod_has_its_service_account(authority: pki.Authority, tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_bytes(authority.ca.read_bytes())
    (tmp_path / "token").write_text("mine")
    async with serving(authority, []) as url:
        variables = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": url.rpartition(":")[2]}
        addresses = access.in_cluster(tmp_path, variables)
        async with client.Client(addresses) as api:
            assert (await api.get("/"))["header"] == "Bearer mine"
    assert access.in_cluster(tmp_path, variables | {"KUBERNETES_SERVICE_HOST": "fd00::1"}).server.startswith(
        "https://[fd00::1]:"
    )
    with pytest.raises(access.KubeconfigError, match="KUBERNETES_SERVICE_HOST"):
        access.in_cluster(tmp_path, {})


async def test_without_a_path_the_users_files_come_before_the_service_account(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(access, "ACCOUNT", tmp_path / "account")
    first = written(tmp_path / "one", {"server": "http://one"}, {"token": "1"}, "one")
    second = written(tmp_path / "two", {"server": "http://two"}, {"token": "2"}, "two")
    monkeypatch.setenv("KUBECONFIG", f"{tmp_path / 'none'}:{first}:{second}")
    assert (await access.find()).server == "http://one"
    assert (await access.find(context="two")).server == "http://two"
    (tmp_path / "account").mkdir()
    for name in ("token", "ca.crt"):
        (tmp_path / "account" / name).write_text("x")
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "10.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", "443")
    assert (await access.find()).server == "http://one"
    assert (await access.find(context="two")).server == "http://two"
    assert (await access.find(second)).server == "http://two"
    (tmp_path / "account/namespace").write_text("ml")
    undecided = tmp_path / "undecided"
    undecided.write_text(yaml.safe_dump({"clusters": [{"name": "c", "cluster": {"server": "http://c"}}]}))
    (tmp_path / "empty").touch()
    for name in ("none", "undecided", "empty"):  # no file, or none that chooses a context
        monkeypatch.setenv("KUBECONFIG", str(tmp_path / name))
        assert (await access.find()).server == "https://10.0.0.1:443"
        assert access.current_namespace() == "ml"
    with pytest.raises(access.KubeconfigError, match="'dev'"):
        await access.find(context="dev")


def plugin(path: Path, status: Entry, version: str = credentials.VERSIONS[0], code: int = 0) -> Entry:
    """Write a program that counts its runs and prints a credential; return the user that names it."""
    said = json.dumps({"apiVersion": version, "kind": "ExecCredential", "status": status})
    path.with_suffix(".said").write_text(said)
    text = f"#!/bin/sh\necho $KUBERNETES_EXEC_INFO $1 $COLOUR$SHADE >> {path}.runs\ncat {path}.said\nexit {code}\n"
    path.write_text(text)
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    asked = {"command": f"./{path.name}", "args": ["a"], "env": [{"name": "COLOUR", "value": "red"}]}
    asked["env"].append({"name": "SHADE", "value": None})
    return {"exec": asked | {"apiVersion": credentials.VERSIONS[0]}}


async def test_a_plugin_gives_a_token_until_it_ends(tmp_path: Path) -> None:
    cluster = {"server": "http://127.0.0.1:1"}
    lasting = plugin(tmp_path / "lasting", {"token": "t", "expirationTimestamp": "2999-01-01T00:00:00Z"})
    settings = await access.read([written(tmp_path / "a", cluster, lasting)])
    assert [await settings.credentials.header() for _ in range(2)] == ["Bearer t"] * 2
    runs = (tmp_path / "lasting.runs").read_text().splitlines()
    assert len(runs) == 1 and "ExecCredential" in runs[0] and runs[0].endswith(" a red")
    over = plugin(tmp_path / "over", {"token": "t", "expirationTimestamp": "2001-01-01T00:00:00Z"})
    settings = await access.read([written(tmp_path / "b", cluster, over)])
    await settings.credentials.header()
    assert len((tmp_path / "over.runs").read_text().splitlines()) == 2


async def test_a_plugin_gives_a_certificate(authority: pki.Authority, tmp_path: Path) -> None:
    pair = authority.issue("bob")
    user = plugin(
        tmp_path / "certified",
        {"clientCertificateData": pair.cert.read_text(), "clientKeyData": pair.key.read_text()},
    )
    async with serving(authority, []) as url:
        config = written(tmp_path / "config", {"server": url, "certificate-authority": str(authority.ca)}, user)
        assert await asked(config) == {"name": "bob", "header": ""}


async def test_a_token_without_an_end_is_renewed_when_the_server_refuses_it(
    authority: pki.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credentials, "AGAIN_S", 0.0)
    user, seen = plugin(tmp_path / "lasting", {"token": "old"}), []
    async with serving(authority, seen) as url:
        config = written(tmp_path / "config", {"server": url, "certificate-authority": str(authority.ca)}, user)
        async with await client.Client.connect(config) as api:
            with pytest.raises(errors.ApiError, match="401"):
                await api.get("/")
            plugin(tmp_path / "lasting", {"token": "new"})
            assert (await api.get("/"))["header"] == "Bearer new"
            assert (await api.get("/"))["header"] == "Bearer new"
    assert [request["header"] for request in seen] == ["Bearer old"] * 2 + ["Bearer new"] * 2
    assert len((tmp_path / "lasting.runs").read_text().splitlines()) == 3


async def test_a_certificate_of_a_plugin_is_renewed(
    authority: pki.Authority, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(credentials, "AGAIN_S", 0.0)

    def given(name: str) -> Entry:
        pair = authority.issue(name)
        return {"clientCertificateData": pair.cert.read_text(), "clientKeyData": pair.key.read_text()}

    user = plugin(tmp_path / "certified", given("old"))
    async with serving(authority, []) as url:
        config = written(tmp_path / "config", {"server": url, "certificate-authority": str(authority.ca)}, user)
        async with await client.Client.connect(config) as api:
            plugin(tmp_path / "certified", given("new"))
            assert (await api.get("/"))["name"] == "new"
            plugin(tmp_path / "certified", given("newer") | {"expirationTimestamp": "2001-01-01T00:00:00Z"})
            api.access.credentials.forget()  # type: ignore[attr-defined]
            assert (await api.get("/"))["name"] == "newer"


async def test_a_plugin_is_told_the_cluster_if_it_asks(tmp_path: Path) -> None:
    user = plugin(tmp_path / "curious", {"token": "t"})
    user["exec"]["provideClusterInfo"] = True
    extension = {"name": "client.authentication.k8s.io/exec", "extension": {"audience": "a"}}
    await access.read([written(tmp_path / "config", {"server": "http://s", "extensions": [extension]}, user)])
    info = json.loads((tmp_path / "curious.runs").read_text().partition(" a red")[0])
    assert info["spec"] == {"interactive": False, "cluster": {"server": "http://s", "config": {"audience": "a"}}}


async def test_a_user_may_act_as_another(tmp_path: Path) -> None:
    acting = {"as": "jane", "as-uid": "7", "as-groups": ["a", "b"], "as-user-extra": {"Scopes/x": ["v"]}}
    settings = await access.read([written(tmp_path / "config", {"server": "http://s"}, {"token": "t"} | acting)])
    expected = [("User", "jane"), ("Uid", "7"), ("Group", "a"), ("Group", "b"), ("Extra-scopes%2Fx", "v")]
    assert settings.acting == tuple((f"Impersonate-{name}", value) for name, value in expected)
    async with client.Client(settings) as api:
        assert await api._headers() == [("Authorization", "Bearer t"), *settings.acting]
    with pytest.raises(access.KubeconfigError, match="as: missing beside as-uid"):
        await access.read([written(tmp_path / "config", {"server": "http://s"}, {"as-groups": ["a"]})])


@pytest.mark.parametrize(
    ("address", "variables", "expected"),
    [
        ("https://api.corp:6443", {"HTTPS_PROXY": "http://p:1"}, "http://p:1"),
        ("https://api.corp:6443", {"https_proxy": "p:1"}, "http://p:1"),
        ("https://api.corp:6443", {"HTTP_PROXY": "http://p:1"}, ""),
        ("http://api.corp", {"HTTP_PROXY": "http://p:1"}, "http://p:1"),
        ("https://api.corp", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "corp"}, ""),
        ("https://api.corp", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": " .corp , x"}, ""),
        ("https://corp", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": ".corp"}, "http://p:1"),
        ("https://apicorp", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "corp"}, "http://p:1"),
        ("https://api.corp:6443", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "api.corp:443"}, "http://p:1"),
        ("https://api.corp:6443", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "api.corp:6443"}, ""),
        ("https://10.0.0.1", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "10.0.0.0/8"}, ""),
        ("https://[fd00::1]:443", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "fd00::/8"}, ""),
        ("https://[fd00::1]:443", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "fd00::1"}, ""),
        ("https://api.corp", {"HTTPS_PROXY": "http://p:1", "NO_PROXY": "*"}, ""),
        ("https://127.0.0.1:6443", {"HTTPS_PROXY": "http://p:1"}, ""),
        ("https://localhost:6443", {"HTTPS_PROXY": "http://p:1"}, ""),
    ],
)
def test_the_environment_names_a_proxy_as_for_kubectl(address: str, variables: Entry, expected: str) -> None:
    assert proxies.of(address, variables) == expected


async def test_the_kubeconfigs_proxy_comes_before_that_of_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTPS_PROXY", "http://environment:1")
    monkeypatch.setenv("NO_PROXY", "api.corp")
    assert access.Access("https://api.corp", proxy="http://own:2").proxy_url() == "http://own:2"
    assert access.Access("https://api.corp").proxy_url() is None
    assert access.Access("https://other.corp").proxy_url() == "http://environment:1"
    with pytest.raises(access.ProxyError, match="socks5"):
        async with client.Client(access.Access("http://s", proxy="socks5://p:1")):
            pass


@pytest.mark.parametrize(
    ("status", "version", "code", "said"),
    [
        ({"token": "t"}, credentials.VERSIONS[0], 3, "exec plugin .*plug ended with 3"),
        ({}, credentials.VERSIONS[0], 0, "neither a token nor a certificate"),
        ({"token": "t"}, "v9", 0, "apiVersion is 'v9'"),
        ({"token": "t", "expirationTimestamp": "soon"}, credentials.VERSIONS[0], 0, "not an ExecCredential"),
    ],
)
async def test_plugins_that_fail_are_named(tmp_path: Path, status: Entry, version: str, code: int, said: str) -> None:
    user = plugin(tmp_path / "plug", status, version, code)
    with pytest.raises(credentials.CredentialError, match=said):
        await access.read([written(tmp_path / "config", {"server": "http://s"}, user)])


@pytest.mark.parametrize(
    ("cluster", "user", "said"),
    [
        ({"server": "s"}, {}, r"cluster 'one'\.server: 's' is not an address"),
        (
            {"server": "https://s", "certificate-authority": "none.crt"},
            {},
            r"certificate-authority: .*none\.crt cannot",
        ),
        ({"server": "https://s"}, {"client-key-data": "%"}, r"user 'one'\.client-key-data: is not base64-encoded"),
        ({"server": "https://s"}, {"auth-provider": {"name": "gcp"}}, r"user 'one'\.auth-provider: not supported"),
        ({"server": "https://s"}, {"token": 5}, r"user 'one'\.token: must be a string, not int"),
        ({"server": "https://s"}, {"exec": {"command": "x"}}, r"exec\.apiVersion: None"),
        ({"server": "https://s"}, {"exec": {}}, r"exec\.command: missing"),
    ],
)
async def test_errors_name_file_and_field(tmp_path: Path, cluster: Entry, user: Entry, said: str) -> None:
    with pytest.raises(access.KubeconfigError, match=said):
        await access.read([written(tmp_path / "config", cluster, user)])


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("- a", "the top level is not a mapping"),
        ("a: [", "kubeconfig .*config"),
        ("current-context: x", "contexts: there is no entry named 'x'"),
        ("kind: Config", "current-context: missing; set it with kubectl config use-context"),
    ],
)
async def test_a_file_that_is_none(tmp_path: Path, text: str, said: str) -> None:
    (tmp_path / "config").write_text(text)
    with pytest.raises(access.KubeconfigError, match=said):
        await access.read([tmp_path / "config"])
    with pytest.raises(access.KubeconfigError, match="cannot be read"):
        await access.read([tmp_path / "none"])


async def test_a_request_without_credentials_names_the_file(tmp_path: Path) -> None:
    (tmp_path / "token").touch()
    config = written(tmp_path / "config", {"server": "http://127.0.0.1:1"}, {"tokenFile": "token"})
    async with await client.Client.connect(config) as api:
        with pytest.raises(credentials.CredentialError, match="empty"):
            await api.get("/")


async def test_a_bundle_may_have_texts_and_must_have_a_certificate(authority: pki.Authority, tmp_path: Path) -> None:
    (tmp_path / "ca.crt").write_text(f"# Autorité de certification\n{authority.ca.read_text()}\n# fin\n")
    async with serving(authority, []) as url:
        cluster = {"server": url, "certificate-authority": "ca.crt"}
        config = written(tmp_path / "config", cluster, {"token": "t"})
        assert (await asked(config))["header"] == "Bearer t"
        (tmp_path / "ca.crt").write_text("none")
        with pytest.raises(access.KubeconfigError, match="contains no certificate"):
            await asked(config)
        config = written(tmp_path / "config", {"server": url}, {"client-certificate": "ca.crt", "client-key": "ca.crt"})
        with pytest.raises(access.KubeconfigError, match="the client certificate"):
            await asked(config)


async def test_requests_go_through_a_proxy(tmp_path: Path) -> None:
    async def handle(request: web.BaseRequest) -> web.Response:
        return web.json_response({"asked": str(request.url)})

    runner = web.ServerRunner(web.Server(handle), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    cluster = {"server": "http://api.invalid:8080", "proxy-url": f"http://127.0.0.1:{runner.addresses[0][1]}"}
    assert await asked(written(tmp_path / "config", cluster, {})) == {"asked": "http://api.invalid:8080/"}
    await runner.cleanup()
