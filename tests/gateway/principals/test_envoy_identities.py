"""What a real Envoy says of a client's certificate is understood, to the authorisation and to the next gateway."""

import contextlib
import ssl
import time
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import grpc
import pytest
from aiohttp import web
from cryptography.hazmat.primitives import serialization

from muster_gateway.principals import authentications
from muster_gateway.principals.principals import Credentials, Principal, UnknownPrincipal
from muster_gateway.principals.trust_stores import TrustStore
from muster_gateway.protocols.authz import authz_pb2, authz_pb2_grpc
from tests.gateway.principals.authorities import Domain
from tests.gateway.principals.certificate_files import write
from tests.gateway.principals.setups import GATEWAY, PLANNER, TRUST, Pods
from tests.testbed.machine import ports, process
from tests.testbed.parts import envoy

pytestmark = pytest.mark.external

TYPES = "type.googleapis.com/envoy.extensions"
FORGED = "spiffe://example.org/ns/agents/sa/writer"


class Seen(authz_pb2_grpc.AuthorizationServicer):
    """Allows everything and keeps what it was told."""

    def __init__(self) -> None:
        self.source = authz_pb2.CheckRequest().attributes.source
        self.forwarded = ""

    async def Check(self, request: authz_pb2.CheckRequest, context: Any) -> authz_pb2.CheckResponse:
        self.source = request.attributes.source
        return authz_pb2.CheckResponse()

    async def upstream(self, request: web.BaseRequest) -> web.Response:
        self.forwarded = request.headers["x-forwarded-client-cert"]
        return web.Response()


def config(port: int, folder: Path, hook: int, upstream: int) -> dict[str, Any]:
    def cluster(name: str, port: int, **more: Any) -> dict[str, Any]:
        address = {"socket_address": {"address": "127.0.0.1", "port_value": port}}
        endpoints = [{"lb_endpoints": [{"endpoint": {"address": address}}]}]
        return {"name": name, "load_assignment": {"cluster_name": name, "endpoints": endpoints}, **more}

    tls = {
        "@type": f"{TYPES}.transport_sockets.tls.v3.DownstreamTlsContext",
        "require_client_certificate": True,
        "common_tls_context": {
            "tls_certificates": [
                {
                    "certificate_chain": {"filename": f"{folder}/own.pem"},
                    "private_key": {"filename": f"{folder}/own.key"},
                }
            ],
            "validation_context": {"trusted_ca": {"filename": f"{folder}/roots.pem"}},
        },
    }
    authorisation = {
        "@type": f"{TYPES}.filters.http.ext_authz.v3.ExtAuthz",
        "transport_api_version": "V3",
        "grpc_service": {"envoy_grpc": {"cluster_name": "hook"}, "timeout": "10s"},
        "include_peer_certificate": True,
    }
    router = {"@type": f"{TYPES}.filters.http.router.v3.Router"}
    manager = {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "in",
        "forward_client_cert_details": "APPEND_FORWARD",
        "set_current_client_cert_details": {"uri": True, "subject": True, "chain": True},
        "http_filters": [{"name": "hook", "typed_config": authorisation}, {"name": "router", "typed_config": router}],
        "route_config": {
            "virtual_hosts": [
                {"name": "all", "domains": ["*"], "routes": [{"match": {"prefix": "/"}, "route": {"cluster": "next"}}]}
            ]
        },
    }
    listener = {
        "name": "in",
        "address": {"socket_address": {"address": "127.0.0.1", "port_value": port}},
        "filter_chains": [
            {
                "transport_socket": {"name": "tls", "typed_config": tls},
                "filters": [{"name": "http", "typed_config": manager}],
            }
        ],
    }
    http2 = {
        "envoy.extensions.upstreams.http.v3.HttpProtocolOptions": {
            "@type": f"{TYPES}.upstreams.http.v3.HttpProtocolOptions",
            "explicit_http_config": {"http2_protocol_options": {}},
        }
    }
    clusters = [cluster("next", upstream), cluster("hook", hook, typed_extension_protocol_options=http2)]
    return {"static_resources": {"listeners": [listener], "clusters": clusters}}


@contextlib.asynccontextmanager
async def edge(folder: Path, domain: Domain, seen: Seen) -> AsyncIterator[aiohttp.ClientSession]:
    """Yield the planner's connection to an Envoy with mutual TLS."""
    (folder / "roots.pem").write_bytes(domain.root.public_bytes(serialization.Encoding.PEM))
    write(folder, "own", domain, [GATEWAY])
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.load_verify_locations(folder / "roots.pem")
    tls.load_cert_chain(*write(folder, "planner", domain, [PLANNER]))
    port, upstream = ports.free(2)
    hook = grpc.aio.server()
    authz_pb2_grpc.add_AuthorizationServicer_to_server(seen, hook)
    runner = web.ServerRunner(web.Server(seen.upstream), shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", upstream).start()
    settings = config(port, folder, hook.add_insecure_port("127.0.0.1:0"), upstream)
    await hook.start()
    parts = process.Group(folder / "logs")
    try:
        envoy.start(parts, folder, settings)
        async with aiohttp.ClientSession(
            f"https://127.0.0.1:{port}", connector=aiohttp.TCPConnector(ssl=tls)
        ) as session:
            yield session
    finally:
        parts.close()
        await runner.cleanup()
        await hook.stop(None)


async def test_envoys_words_for_a_certificate_are_understood(tmp_path: Path) -> None:
    domain, seen = Domain("example.org", now=time.time()), Seen()
    store = TrustStore.load(
        TRUST, {"trustDomains": {domain.name: domain.state(domain.now + 60)}}, admits_only_gateways=True
    )

    def principal(**shown: str) -> Principal:
        return authentications.authenticate(store, Credentials(**shown), Pods(), domain.now)

    async with edge(tmp_path, domain, seen) as session:
        forged = {"x-forwarded-client-cert": f"By={GATEWAY};URI={FORGED}"}
        async with session.get("/", headers=forged) as response:
            assert response.status == 200
        here = principal(peer=seen.source.principal, certificate=seen.source.certificate)
        assert (here.id, here.expires > domain.now) == (PLANNER, True)
        assert seen.forwarded.startswith(forged["x-forwarded-client-cert"])
        behind = principal(peer=GATEWAY, forwarded=seen.forwarded)
        assert (behind.id, behind.expires > domain.now) == (PLANNER, True)

        forged["x-forwarded-client-cert"] += ';Subject="'
        async with session.get("/", headers=forged) as response:
            assert response.status == 200
        with pytest.raises(UnknownPrincipal, match="can't be read"):
            principal(peer=GATEWAY, forwarded=seen.forwarded)
