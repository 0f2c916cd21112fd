"""The translator's output as a file for Envoy. Only what a control plane would deliver is filled in: endpoints and secrets."""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from muster_gateway.endpoints import envoy_parts
from tests.gateway.envoy_gateway import translations
from tests.testbed.parts import pki

LISTENER = "ml/agents/https"
CLUSTERS = {
    "httproute/ml/tools/rule/0": "tools",
    "envoyextensionpolicy/ml/chat/extproc/0": "picker",
    "envoyextensionpolicy/ml/code/extproc/0": "code-picker",
}
"""All others that have endpoints lead to Muster."""


def bootstrap(
    port: int, endpoints: Mapping[str, Sequence[tuple[str, int]]], own: pki.Pair, muster_ca: Path
) -> dict[str, Any]:
    """Return the configuration; `endpoints` has those of tools, picker, code-picker and muster."""
    xds = translations.stored()
    [listener] = [each for each in xds["listeners"] if each["name"] == LISTENER]
    listener["address"] = _address("127.0.0.1", port)
    manager = listener["filter_chains"][0]["filters"][0]["typed_config"]
    del manager["rds"]
    [manager["route_config"]] = xds["routes"]
    for cluster in (each for each in xds["clusters"] if each["type"] == "EDS"):
        del cluster["eds_cluster_config"]
        tls = cluster.get("transport_socket_matches")
        matches = {"envoy.transport_socket_match": tls[0]["match"]} if tls else {}
        listed = [
            {"endpoint": {"address": _address(*address)}, "metadata": {"filter_metadata": matches}}
            for address in endpoints.get(CLUSTERS.get(cluster["name"], "muster"), ())
        ]
        locality = {"locality": {"region": "here"}, "load_balancing_weight": 1, "lb_endpoints": listed}
        cluster |= {"type": "STATIC", "load_assignment": {"cluster_name": cluster["name"], "endpoints": [locality]}}
    files = {"certificate_chain": {"filename": str(own.cert)}, "private_key": {"filename": str(own.key)}}
    secrets = [
        {"name": "ml/agents-tls", "tls_certificate": files},
        {"name": "muster-gateway/muster-system-ca", "validation_context": {"trusted_ca": {"filename": str(muster_ca)}}},
    ]
    config = {"static_resources": {"listeners": [listener], "clusters": xds["clusters"], "secrets": secrets}}
    for part in envoy_parts.of(config):
        part.value.pop("sds_config", None)
    return config


def _address(host: str, port: int) -> dict[str, Any]:
    return {"socket_address": {"address": host, "port_value": port}}
