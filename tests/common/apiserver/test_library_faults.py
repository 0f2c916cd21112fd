"""Where the official client differs from kubectl, so that Muster keeps code of its own.

Each test fails once the library is mended: then use the library for that case, and delete the test.
"""

import base64
import inspect
import json
import subprocess
import sys
from pathlib import Path

import pytest
import yaml
from kubernetes.client import rest
from kubernetes.config import kube_config

from scheduler.common.apiserver import access, credentials, proxies

CONTEXT = {"current-context": "one", "contexts": [{"name": "one", "context": {"cluster": "one", "user": "one"}}]}
SERVER = "https://api.invalid"


def write(path, content):
    path.parent.mkdir(exist_ok=True)
    path.write_text(yaml.safe_dump(content))
    return path


def named(kind, fields):
    return {f"{kind}s": [{"name": "one", kind: fields}]}


@pytest.fixture
def config(tmp_path):
    def written(user, cluster=()):
        entries = named("cluster", {"server": SERVER, **dict(cluster)}) | named("user", user)
        return write(tmp_path / "config", CONTEXT | entries)

    return written


def library(*paths):
    settings = kube_config.Configuration()
    kube_config.load_kube_config(":".join(map(str, paths)), None, settings, False, str(paths[0].parent))
    return settings


def plugin(script, **fields):
    return {"exec": {"apiVersion": credentials.VERSIONS[0], "command": "sh", "args": ["-c", script], **fields}}


async def header(*paths):
    return await (await access.read(paths)).credentials.header()


async def test_the_last_file_chooses_the_context(config, tmp_path):
    paths = config({}), write(tmp_path / "later", {"current-context": "other"})
    with pytest.raises(kube_config.ConfigException, match="name other"):
        library(*paths)
    assert (await access.read(paths)).server == SERVER


@pytest.mark.parametrize("text", ["", "# no clusters yet\n"])
async def test_an_empty_file_is_refused(config, tmp_path, text):
    (tmp_path / "empty").write_text(text)
    paths = tmp_path / "empty", config({})
    with pytest.raises(kube_config.ConfigException, match="is empty"):
        library(*paths)
    assert (await access.read(paths)).server == SERVER


async def test_an_error_quotes_the_token(tmp_path):
    misindented = {"users": [{"name": "one", "token": "s3cret"}]}
    path = write(tmp_path / "config", CONTEXT | named("cluster", {"server": SERVER}) | misindented)
    with pytest.raises(kube_config.ConfigException, match="s3cret"):
        library(path)
    assert await header(path) == ""


async def test_a_missing_user_is_anonymous(tmp_path):
    path = write(tmp_path / "config", CONTEXT | named("cluster", {"server": SERVER}))
    assert not library(path).api_key
    with pytest.raises(access.KubeconfigError, match="users: there is no entry named 'one'"):
        await access.read([path])


async def test_a_private_key_stays_in_a_temporary_file(config, tmp_path, monkeypatch):
    monkeypatch.setattr(kube_config, "_temp_files", {})
    path = config({"client-key-data": base64.b64encode(b"private").decode()})
    assert (await access.read([path])).key == "private" and not kube_config._temp_files
    assert Path(library(path).key_file).read_text() == "private"


async def test_the_files_of_a_user_are_looked_for_beside_the_cluster(tmp_path):
    cluster = write(tmp_path / "config", CONTEXT | named("cluster", {"server": SERVER}))
    user = write(tmp_path / "own/config", named("user", {"client-key": "key"}))
    (tmp_path / "own/key").write_text("private")
    with pytest.raises(kube_config.ConfigException, match="does not exist"):
        library(cluster, user)
    assert (await access.read([cluster, user])).key == "private"


async def test_a_token_file_is_read_once_with_its_newline(config, tmp_path):
    (tmp_path / "token").write_text("old\n")
    path = config({"tokenFile": "token"})
    settings, ours = library(path), await access.read([path])
    (tmp_path / "token").write_text("new\n")
    assert settings.get_api_key_with_prefix("BearerToken") == "Bearer old\n"
    assert await ours.credentials.header() == "Bearer new"


async def test_a_password_is_sent_as_latin_1(config):
    path = config({"username": "a", "password": "é"})
    assert list(library(path).api_key.values()) == ["Basic YTrp"]
    assert await header(path) == "Basic YTrDqQ=="


async def test_impersonation_is_ignored(config):
    path = config({"token": "t", "as": "jane"})
    assert "jane" not in repr(vars(library(path)))
    assert (await access.read([path])).acting == (("Impersonate-User", "jane"),)


async def test_a_failed_plugin_is_only_logged(config, caplog):
    path = config(plugin("echo log in first >&2; exit 3"))
    assert not library(path).api_key and "log in first" in caplog.text
    with pytest.raises(credentials.CredentialError, match="ended with 3: log in first"):
        await access.read([path])


async def test_on_a_terminal_the_error_of_a_plugin_is_lost(config, monkeypatch, caplog):
    path = config(plugin("exit 3"))
    with path.open() as stdin, monkeypatch.context() as patched:
        patched.setattr(sys.stdout, "isatty", lambda: True)
        patched.setattr(sys, "stdin", stdin)
        library(path)
    assert "'NoneType' object has no attribute 'strip'" in caplog.text


async def test_a_plugin_that_hangs_cannot_be_stopped(config, monkeypatch):
    source = inspect.getsource(kube_config.ExecProvider)
    assert "process.communicate()" in source and "timeout" not in source
    monkeypatch.setattr(credentials, "PROGRAM_S", 0.01)
    with pytest.raises(credentials.CredentialError, match="did not answer within"):
        await access.read([config(plugin("exec sleep 600"))])


async def test_a_plugin_is_not_given_the_ca_of_a_file(config, tmp_path):
    (tmp_path / "ca.crt").write_text("CA")
    script = f'printf %s "$KUBERNETES_EXEC_INFO" > {tmp_path}/info'
    path = config(plugin(script, provideClusterInfo=True), {"certificate-authority": "ca.crt"})
    library(path)
    assert "certificate-authority-data" not in json.loads((tmp_path / "info").read_text())["spec"]["cluster"]
    with pytest.raises(credentials.CredentialError, match="not an ExecCredential"):
        await access.read([path])
    assert json.loads((tmp_path / "info").read_text())["spec"]["cluster"]["certificate-authority-data"] == "Q0E="


@pytest.mark.parametrize(
    ("address", "no_proxy", "direct"),
    [
        ("https://127.0.0.1:6443", "", True),
        ("https://api.corp", "*.corp", True),
        ("https://api.corp", "api.corp:443", True),
        ("https://corp", ".corp", False),
    ],
)
def test_no_proxy_has_other_rules(address, no_proxy, direct):
    assert rest.should_bypass_proxies(address, no_proxy) is not direct
    assert (not proxies.of(address, {"HTTPS_PROXY": "http://p:1", "NO_PROXY": no_proxy})) is direct


def test_only_reading_a_kubeconfig_imports_the_library(config, tmp_path):
    for name in ("token", "ca.crt"):
        (tmp_path / name).write_text("x")
    program = f"""
import asyncio, pathlib, sys
import dra_driver.cli, muster_gateway.cli, scheduler.kubectl.cli, scheduler.programs.service.cli
from scheduler.common.apiserver import access
access.ACCOUNT = pathlib.Path({str(tmp_path)!r})
for path in (None, pathlib.Path({str(config({}))!r})):
    print(asyncio.run(access.find(path)).server, "kubernetes" in sys.modules)
"""
    pod = {"HOME": str(tmp_path), "KUBERNETES_SERVICE_HOST": "pod.invalid", "KUBERNETES_SERVICE_PORT": "443"}
    done = subprocess.run([sys.executable, "-c", program], env=pod, capture_output=True, text=True, check=True)
    assert done.stdout.splitlines() == ["https://pod.invalid:443 False", f"{SERVER} True"]


async def test_a_missing_library_is_named(config, monkeypatch):
    monkeypatch.setitem(sys.modules, "kubernetes.config.kube_config", None)
    with pytest.raises(access.KubeconfigError, match="pip install kubernetes"):
        await access.read([config({})])
