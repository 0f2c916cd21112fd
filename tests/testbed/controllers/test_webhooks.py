"""Webhooks by URL, and what of a project's objects is applied, on small objects of the same shape."""

import base64
import http.server
import socket
import ssl
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver.json_objects import JsonDict
from tests.testbed.controllers import kueue, manifests, webhooks
from tests.testbed.machine import ports
from tests.testbed.parts import pki

SERVICE = {"name": "webhook-service", "namespace": "some-system"}


def registration(*names: str) -> JsonDict:
    hooks = [{"name": name, "clientConfig": {"service": SERVICE | {"path": f"/mutate-{name}"}}} for name in names]
    return {"kind": "MutatingWebhookConfiguration", "metadata": {"name": "hooks"}, "webhooks": hooks}


def crd(strategy: str) -> JsonDict:
    conversion: JsonDict = {"strategy": strategy}
    if strategy == "Webhook":
        conversion["webhook"] = {"clientConfig": {"service": SERVICE | {"path": "/convert"}}}
    return {"kind": "CustomResourceDefinition", "metadata": {"name": strategy}, "spec": {"conversion": conversion}}


def test_admission_webhooks_keep_their_paths_and_get_the_bundle() -> None:
    [changed] = webhooks.by_url([registration("a", "b")], 9443, b"authority")
    configs = [hook["clientConfig"] for hook in changed["webhooks"]]
    assert [config["url"] for config in configs] == [
        "https://127.0.0.1:9443/mutate-a",
        "https://127.0.0.1:9443/mutate-b",
    ]
    assert all(base64.b64decode(config["caBundle"]) == b"authority" and "service" not in config for config in configs)


def test_conversion_webhooks_too_and_crds_without_one_stay() -> None:
    converted, plain = webhooks.by_url([crd("Webhook"), crd("None")], 9443, b"authority")
    config = converted["spec"]["conversion"]["webhook"]["clientConfig"]
    assert config["url"] == "https://127.0.0.1:9443/convert"
    assert plain == crd("None")


def test_the_given_objects_stay_as_they_are() -> None:
    given = [registration("a")]
    webhooks.by_url(given, 9443, b"authority")
    assert given == [registration("a")]


def test_what_needs_a_pod_is_left_out() -> None:
    kinds = ["Namespace", "Deployment", "ClusterRole", "Service", "Secret", "MutatingWebhookConfiguration"]
    kept = manifests.outside_pods([{"kind": kind} for kind in kinds])
    assert [obj["kind"] for obj in kept] == ["Namespace", "ClusterRole"]


def test_kueue_asks_only_for_the_integrations_in_use() -> None:
    hooks = registration("mpod.kb.io", "mjob.kb.io", "mjobset.kb.io", "mrayjob.kb.io", "mworkload.kb.io")
    [changed] = kueue._chosen(["batch/job"], [hooks])
    assert [hook["name"] for hook in changed["webhooks"]] == ["mjob.kb.io", "mworkload.kb.io"]


def test_an_unknown_integration_is_named() -> None:
    with pytest.raises(LookupError, match=r"example\.com/unknown"):
        kueue.start(None, frameworks=["example.com/unknown"])  # type: ignore[arg-type]


@pytest.fixture
def https(tmp_path: Path) -> Iterator[tuple[int, Path]]:
    """A server that answers 404 to all, with a certificate laid out by `webhooks.certificates`."""
    authority = pki.Authority(tmp_path / "pki")
    folder = webhooks.certificates(authority, "some-webhook", tmp_path / "certs")
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(folder / "tls.crt", folder / "tls.key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), http.server.BaseHTTPRequestHandler)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    thread = threading.Thread(target=server.serve_forever)
    thread.start()
    yield server.server_port, authority.ca
    server.shutdown()
    thread.join()
    server.server_close()


def test_a_server_of_our_authority_is_listening(https: tuple[int, Path], tmp_path: Path) -> None:
    port, ca = https
    assert webhooks.listening(port, ca)
    assert not webhooks.listening(port, pki.Authority(tmp_path / "other").ca)
    assert not webhooks.listening(ports.one(), ca)


def test_a_strict_client_accepts_our_certificates(https: tuple[int, Path]) -> None:
    port, ca = https
    tls = ssl.create_default_context(cafile=ca)
    tls.verify_flags |= ssl.VERIFY_X509_STRICT
    with tls.wrap_socket(socket.create_connection(("127.0.0.1", port)), server_hostname="127.0.0.1") as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        assert b"".join(iter(connection.recv, b"")).startswith(b"HTTP/")
