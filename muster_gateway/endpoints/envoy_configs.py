"""Generates a complete Envoy configuration that calls Muster.

Each setting that is not a matter of taste has its reason in `envoy_faults`, which finds configurations that lack it.
"""

import ipaddress
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib import resources
from pathlib import PurePath
from typing import Any, Literal

TYPES = "type.googleapis.com/envoy.extensions"

AUTHORISATION = "envoy.filters.http.ext_authz"
"""Namespace in which the decision travels: its id, tenant and pool."""

VERIFIED = "envoy.filters.http.jwt_authn"
"""Namespace of the claims of a token that Envoy has verified itself."""

USAGE = "muster.usage"
"""Namespace of the tokens that `token_usage.lua` has seen in an answer."""

HINT = "envoy.lb.subset_hint"
SUBSET = "x-gateway-destination-endpoint-subset"
PICKED = "x-gateway-destination-endpoint"
SERVED = "x-gateway-destination-endpoint-served"
LOAD_BALANCER = "envoy.lb"
ENDPOINTS_HEADER, DECISION_HEADER = "x-muster-endpoints", "x-muster-decision"

KNOWN_HEADER = "x-muster-known"
"""Sent in place of a hint: the endpoints, between commas, that the request may reach without a second check."""

UNCONFIRMED = "muster.unconfirmed"
"""Namespace in which `new_endpoints.lua` notes that the picker chose another endpoint."""

LENGTH_HEADER = "x-muster-length"
"""Over HTTP: how long the client says that its body is. The header ``content-length`` is about what Envoy sends there."""

BODY_HEADERS = ("x-envoy-auth-partial-body", "content-type", "content-encoding", "upgrade")
"""What Muster has to know of a request beside its body, to rely on it."""

STEERING = ("x-muster-", "x-gateway-", "x-llm-d-", "x-slo-")
"""How the names of headers begin that endpoint pickers, model servers and Muster believe, so that no client may set them."""

PICKER_TEST_HEADER = "test-epp-endpoint-selection"

POD_HEADERS = (
    "x-prefiller-host-port",
    "x-encoder-hosts-ports",
    "x-kv-cache-source-host-port",
    "x-data-parallel-host-port",
)
"""Headers by which llm-d's picker sends a model server to other pods. Their names lack the prefixes of `STEERING`."""

PICKER = "muster.picker"
"""Namespace in which the scripts note the picker's choices for the access log."""

ROUTE_METADATA, POOL_ANNOTATION = "envoy-gateway", "muster-pool"
"""Where Envoy Gateway puts the annotations of an HTTPRoute, and the one that names the route's pool."""

PICKER_TEST_ANSWERS = ("x-conformance-test-served-endpoint", "x-went-into-resp-headers")
"""Headers in which the small picker shows clients the addresses of pods."""

HTTP_PREFIX, MTLS_PREFIX = "/authorise", "/authorise-mtls"
"""Where Muster answers over HTTP; under the second one it believes what the gateway says of client certificates."""

EXTENDED_SUFFIX = "-v2"
"""Ends the prefix of a route that `is_extended`. It is no header, because other gateways pass on those of clients."""

PREFIXES = tuple(f"{prefix}{end}/" for prefix in (HTTP_PREFIX, MTLS_PREFIX) for end in ("", EXTENDED_SUFFIX))

RESOURCE_METADATA = "/.well-known/oauth-protected-resource"

ANSWERED = 203
"""Over HTTP, 200 lets a request pass. So Muster sends its own documents with this status, and Envoy turns it into 200."""

TOOL_RESULT = 422
"""Over HTTP: the status of a refusal that is worded as a tool result, which a route that `is_extended` turns into 200.
It is an error status, because a gateway that takes any 2xx for an allow would run the tool."""

ASK_ANOTHER, UNAVAILABLE = 409, 424
"""Stand for 503 over HTTP, where Envoy would drop the reason of a 5xx. It retries the first (``retriable-4xx``)."""

FOR_CLIENTS = {ANSWERED: 200, TOOL_RESULT: 200, ASK_ANOTHER: 503, UNAVAILABLE: 503}

RETRY_HEADER = "x-envoy-ratelimited"
"""Makes Envoy retry a check over gRPC. Unlike an error status, it lets the last attempt's reason reach the client."""

REQUEST_HEADER = "x-muster-request"
"""Envoy's own ID of a request, by which Muster recognises a retry. Clients can choose ``x-request-id``."""

KEY_HEADER, KEY_VARIABLE = "x-muster-gateway-key", "MUSTER_GATEWAY_KEY"
"""Envoy proves its identity with an API key from its environment, so that neither its configuration nor a dump has the key."""

HEDGE_HEADER = "x-envoy-hedge-on-per-try-timeout"
"""Makes Envoy keep a slow attempt open beside the next. Otherwise busy replicas would start over, and never finish."""

LOG_BUFFER_BYTES = 16 << 20
"""Envoy drops the entries of the access log that exceed this while Muster is busy. An entry has 1 to 8 KiB, depending on the
size of its pool, and each open request has one every few seconds."""

READY_PATH = "/readyz"
ATTEMPTS = 4
CHECK_TIMEOUT = "30s"
"""For all attempts together. An approval is spent even if Envoy has given up, so a late answer is better than none."""

BUFFER_BYTES = 1 << 20
"""As much of a body Envoy keeps unless the listener says otherwise; it refuses more with 413."""

BODY_BYTES = 16 << 20
"""Enough for several pictures, or a quarter of an hour of MP3."""

OPEN_REQUESTS = 100_000
"""For circuit breakers. Envoy's 1,024 are few where each request lasts for many seconds."""

BREAKERS = ("max_connections", "max_pending_requests", "max_requests")

IDLE_S = 3600
"""A plain answer sends nothing until it is whole. Envoy gives up after 300 s, OpenAI's clients after 600 s."""

REPORT_S = 5
"""How often Envoy reports a request that still runs."""

MCP_PATH = "/mcp"

Address = tuple[str, int]
type Value = dict[str, Any]


@dataclass(frozen=True, slots=True)
class ClientCertificates:
    """TLS with clients, mutual if there is a `client_ca`: PEM files, read again when something in their folder is moved."""

    certificate: str
    key: str
    client_ca: str


@dataclass(frozen=True, slots=True)
class MusterTls:
    """TLS with Muster: the PEM file of its CA, the name in its certificate, and Envoy's own files if Muster asks for them."""

    ca: str
    name: str
    certificate: str = ""
    key: str = ""


@dataclass(frozen=True, slots=True)
class Gateway:
    """The addresses and options from which an Envoy configuration is generated.

    Attributes
    ----------
    listener : Address
    workers : tuple of Address
        The port that each worker of ``muster-gateway`` has for itself: Envoy keeps one connection to an address, so a port
        that workers share would leave all but one idle.
    over_http : tuple of Address
        Where Muster answers over HTTP. If it is given, Envoy asks there, which costs half of the processor time of gRPC. The
        hint has to be a header then.
    servers : tuple of Address
        Model servers.
    picker : Address or None
        Without one, Envoy takes the servers in turn.
    pool : str
        Namespace and name of the InferencePool; "" for servers that are in none.
    hint : str
        ``header``: the authorisation's answer holds it, which costs least. ``ext_proc``: for pools of more than about 300
        endpoints, whose list is too long for a header.
    body_bytes : int
        As much of a body is shown to Muster; rules about models and tools need all of it.
    log_file : str
        For one line of JSON for each request; "" for none.
    collector : Address or None
        Where Envoy sends spans of its own (OTLP over HTTP).
    picker_tls : bool
        The picker serves TLS with a certificate that it has signed itself, as pickers do by default.
    mcp_servers : tuple of Address
        Get the requests for `MCP_PATH`.
    cors_origins : tuple of str
        Origins whose pages may call the gateway from a browser.
    new_connections : bool
        Whether each request to a model server gets a new connection. llama.cpp closes a connection after a stream without
        notice, which fails a request that Envoy has just sent on it. A retry could run an approved request twice.
    """

    listener: Address
    workers: tuple[Address, ...]
    servers: tuple[Address, ...]
    over_http: tuple[Address, ...] = ()
    picker: Address | None = None
    pool: str = "default/agents"
    hint: Literal["header", "ext_proc"] = "header"
    body_bytes: int = BODY_BYTES
    log_file: str = ""
    tls: ClientCertificates | None = None
    collector: Address | None = None
    admin_port: int = 0
    muster_tls: MusterTls | None = None
    picker_tls: bool = False
    mcp_servers: tuple[Address, ...] = ()
    cors_origins: tuple[str, ...] = ()
    new_connections: bool = False

    @property
    def verifies_clients(self) -> bool:
        """Return whether clients have to show certificates."""
        return self.tls is not None and bool(self.tls.client_ca)


def route_context(pool: str, hint: str) -> dict[str, str]:
    """Return the context extensions of a route of this configuration."""
    return {"muster": "v2", "pool": pool, "hint": hint} if pool else {"muster": "v2"}


def is_extended(context: Mapping[str, str]) -> bool:
    """Return whether a route promises what this configuration does.

    It has new endpoints confirmed, sets `REQUEST_HEADER`, and changes the statuses of `FOR_CLIENTS`.
    """
    return context.get("muster") == "v2"


def is_guarded(context: Mapping[str, str]) -> bool:
    """Return whether a route promises the filters of ``envoy-gateway.yaml``.

    They read the hint from the decision's metadata, and compare the final route's pool with the authorised one.
    """
    return context.get("hint") == "metadata"


def annotated_pool(route_metadata: Mapping[str, Any]) -> str:
    """Return the pool in the annotations of an HTTPRoute, given the route's metadata under `ROUTE_METADATA`."""
    annotations = (resource.get("annotations") or {} for resource in route_metadata.get("resources") or ())
    return next((str(each[POOL_ANNOTATION]) for each in annotations if POOL_ANNOTATION in each), "")


def bootstrap(gateway: Gateway) -> Value:
    """Return the configuration with which Envoy starts."""
    chain: Value = {"filters": [{"name": "http", "typed_config": _connections(gateway)}]}
    if gateway.tls is not None:
        chain["transport_socket"] = _client_tls(gateway.tls)
    listener: Value = {"name": "clients", "address": _socket(gateway.listener), "filter_chains": [chain]}
    if gateway.body_bytes > BUFFER_BYTES:
        listener["per_connection_buffer_limit_bytes"] = gateway.body_bytes
    clusters = [_model_servers(gateway), _cluster("muster", gateway.workers, is_grpc=True)]
    if gateway.over_http:
        clusters.append(_cluster("muster-http", gateway.over_http))
    for cluster in clusters[1:]:
        cluster |= _health(is_grpc=cluster["name"] == "muster")
    if gateway.muster_tls is not None:
        for cluster, protocol in zip(clusters[1:], ("h2", "http/1.1"), strict=False):
            cluster["transport_socket"] = _muster_tls(gateway.muster_tls, protocol)
    if gateway.picker is not None:
        clusters.append(_cluster("picker", [gateway.picker], is_grpc=True))
        if gateway.picker_tls:
            clusters[-1]["transport_socket"] = _upstream_tls({"alpn_protocols": ["h2"]})
    if gateway.mcp_servers:
        clusters.append(_cluster("mcp", gateway.mcp_servers) | {"lb_policy": "RING_HASH"})
    if gateway.collector is not None:
        clusters.append(_cluster("collector", [gateway.collector]))
    whole: Value = {"static_resources": {"listeners": [listener], "clusters": clusters}}
    if gateway.admin_port:
        whole["admin"] = {"address": _socket(("127.0.0.1", gateway.admin_port))}
    return whole


def _connections(gateway: Gateway) -> Value:
    options: Value = {"headers_with_underscores_action": "DROP_HEADER"}
    certificates: Value = {"forward_client_cert_details": "SANITIZE"}
    if gateway.verifies_clients:
        options["max_connection_duration"] = "3600s"
        details = {"uri": True, "cert": bool(gateway.over_http)}
        certificates = {"forward_client_cert_details": "SANITIZE_SET", "set_current_client_cert_details": details}
    filters = {name: config for name, config in _filters(gateway).items() if config is not None}
    routes = [_route(gateway, {"prefix": "/"}, "models", gateway.pool)]
    if gateway.mcp_servers:
        routes[:0] = [_mcp_route(gateway, filters, path) for path in (MCP_PATH, RESOURCE_METADATA)]
    return {
        "@type": f"{TYPES}.filters.network.http_connection_manager.v3.HttpConnectionManager",
        "stat_prefix": "clients",
        "normalize_path": True,
        "merge_slashes": True,
        "path_with_escaped_slashes_action": "KEEP_UNCHANGED",  # Muster allows them in names of models, and explains others
        "stream_idle_timeout": f"{IDLE_S}s",
        **certificates,
        "common_http_protocol_options": options,
        **({"tracing": _spans(gateway.collector)} if gateway.collector else {}),
        **({"local_reply_config": _own_answers()} if gateway.over_http else {}),
        "access_log": list(_logs(gateway)),
        "access_log_options": {"access_log_flush_interval": f"{REPORT_S}s"},
        "http_filters": [{"name": name, "typed_config": config} for name, config in filters.items()],
        "route_config": {"virtual_hosts": [{"name": "all", "domains": ["*"], "routes": routes, **_cors(gateway)}]},
    }


def _cors(gateway: Gateway) -> Value:
    """Return the settings by which Envoy answers preflights, which have no credentials, and lets pages read refusals."""
    policy = {
        "@type": f"{TYPES}.filters.http.cors.v3.CorsPolicy",
        "allow_origin_string_match": [{"exact": origin} for origin in gateway.cors_origins],
        "allow_methods": "GET,POST,PUT,PATCH,DELETE",
        "allow_headers": "authorization,*",  # the wildcard does not cover this one
        "expose_headers": "*",
        "max_age": "600",
    }
    return {"typed_per_filter_config": {"cors": policy}} if gateway.cors_origins else {}


def _route(gateway: Gateway, match: Value, cluster: str, pool: str) -> Value:
    settings: Value = {"context_extensions": route_context(pool, gateway.hint)}
    if gateway.over_http and pool != gateway.pool:
        settings["http_service"] = _asked_over_http(gateway, pool)["http_service"]
    asked = {"@type": f"{TYPES}.filters.http.ext_authz.v3.ExtAuthzPerRoute", "check_settings": settings}
    return {
        "match": match,
        "route": {"cluster": cluster, "timeout": "0s"},
        "request_headers_to_remove": [KNOWN_HEADER],
        "typed_per_filter_config": {"authorisation": asked},
    }


def _mcp_route(gateway: Gateway, filters: Iterable[str], path: str) -> Value:
    route = _route(gateway, {"path_separated_prefix": path}, "mcp", "")
    route["route"]["hash_policy"] = [{"header": {"header_name": "x-muster-principal"}}]  # a session stays on its server
    for name in (name for name in filters if name in ("hint", "picker")):
        disabled = {"@type": "type.googleapis.com/envoy.config.route.v3.FilterConfig", "disabled": True}
        route["typed_per_filter_config"][name] = disabled
    return route


def _own_answers() -> Value:
    mappers = []
    for sent, meant in FOR_CLIENTS.items():
        status = {"op": "EQ", "value": {"default_value": sent, "runtime_key": f"muster.status_{sent}"}}
        mappers.append({"filter": {"status_code_filter": {"comparison": status}}, "status_code": meant})
    return {"mappers": mappers}


def token_filter() -> Value:
    """Return the filter that notes the tokens of each answer. Envoy's own filter for JSON would buffer whole answers."""
    return _lua("token_usage.lua")


def guard_filter() -> Value:
    """Return the filter that keeps a request to its authorised pool behind Envoy Gateway."""
    return _lua("route_guard.lua") | {"clear_route_cache": False}


def hint_filter() -> Value:
    """Return the filter that passes the hint from the decision's metadata to the picker behind Envoy Gateway."""
    return _lua("metadata_hint.lua")


def _lua(name: str) -> Value:
    script = resources.files(__package__).joinpath(name).read_text()
    return {"@type": f"{TYPES}.filters.http.lua.v3.Lua", "default_source_code": {"inline_string": script}}


def _filters(gateway: Gateway) -> Mapping[str, Value | None]:
    """Return the filters in their order, which matters."""
    removed: list[Value] = [{"remove_on_match": {"key_matcher": {"prefix": prefix}}} for prefix in STEERING]
    removed += [{"remove": name} for name in POD_HEADERS]
    answers = [{"remove": name} for name in PICKER_TEST_ANSWERS]
    length = {"header": {"key": LENGTH_HEADER, "value": "%REQ(CONTENT-LENGTH)%"}}
    plain = {"header": {"key": "accept-encoding", "value": "identity"}, "append_action": "OVERWRITE_IF_EXISTS_OR_ADD"}
    hint = _hint_by_stream() if gateway.hint == "ext_proc" else _hint_by_header()
    return {
        "strip": {
            "@type": f"{TYPES}.filters.http.header_mutation.v3.HeaderMutation",
            "mutations": {
                "request_mutations": [
                    *removed,
                    {"append": {"header": {"key": REQUEST_HEADER, "value": "%UNIQUE_ID%"}}},
                    *([{"append": length}] if gateway.over_http else []),
                    {"append": plain},  # tokens can't be counted in a compressed answer
                    {"remove": PICKER_TEST_HEADER},
                ],
                "response_mutations": answers,
            },
        },
        "cors": {"@type": f"{TYPES}.filters.http.cors.v3.Cors"} if gateway.cors_origins else None,
        "authorisation": {
            "@type": f"{TYPES}.filters.http.ext_authz.v3.ExtAuthz",
            "transport_api_version": "V3",
            **(
                _asked_over_http(gateway, gateway.pool)
                if gateway.over_http
                else {"grpc_service": _asked_over_grpc(gateway)}
            ),
            **({"include_peer_certificate": True} if gateway.verifies_clients else {}),  # only it shows a second URI
            "failure_mode_allow": False,
            "status_on_error": {"code": "ServiceUnavailable"},
            "with_request_body": {
                "max_request_bytes": gateway.body_bytes,
                "allow_partial_message": True,
                "pack_as_bytes": True,
            },
        },
        "hint": hint if gateway.pool else None,  # also keeps the list from the servers
        "picker": None if gateway.picker is None else _picker(),
        "new-endpoints": None if gateway.picker is None else _lua("new_endpoints.lua"),
        "confirmation": None if gateway.picker is None else _confirmation(gateway),
        "tokens": token_filter(),
        "router": {"@type": f"{TYPES}.filters.http.router.v3.Router"},
    }


def _confirmation(gateway: Gateway) -> Value:
    """Return the check of an endpoint that appeared while the request waited in the picker."""
    return {
        "@type": f"{TYPES}.filters.http.ext_authz.v3.ExtAuthz",
        "transport_api_version": "V3",
        "stat_prefix": "confirmation",
        "grpc_service": _asked_over_grpc(gateway),
        "filter_enabled_metadata": {
            "filter": UNCONFIRMED,
            "path": [{"key": "picked"}],
            "value": {"present_match": True},
        },
        "metadata_context_namespaces": [UNCONFIRMED],
        "failure_mode_allow": False,
        "status_on_error": {"code": "ServiceUnavailable"},
    }


def _retries(gateway: Gateway) -> Value:
    """Return the retries of a check that a worker did not answer, or could not decide."""
    other = {"@type": f"{TYPES}.retry.host.previous_hosts.v3.PreviousHostsPredicate"}
    policy = {
        "retry_on": "connect-failure,refused-stream,reset,retriable-4xx,envoy-ratelimited",
        "num_retries": ATTEMPTS - 1,
        # Envoy also uses max_interval as the timeout of each attempt.
        "retry_back_off": {"base_interval": "0.01s", "max_interval": _patience(gateway)},
        "retry_host_predicate": [{"name": "other-worker", "typed_config": other}],
        "host_selection_retry_max_attempts": 16,
    }
    return {"retry_policy": policy}


def _health(is_grpc: bool) -> Value:
    """Return the settings by which Envoy avoids the replicas that are not ready, unless none is."""
    check: Value = {
        "timeout": "2s",
        "interval": "1s",
        "no_traffic_interval": "1s",
        "unhealthy_threshold": 2,
        "healthy_threshold": 1,
    }
    check |= {"grpc_health_check": {}} if is_grpc else {"http_health_check": {"path": READY_PATH}}
    return {
        "health_checks": [check],
        "common_lb_config": {"healthy_panic_threshold": {"value": 1}},
        "ignore_health_on_host_removal": True,
    }


def _patience(gateway: Gateway) -> str:
    """Return how long Envoy waits before it also asks another replica. A large body takes some time."""
    return f"{2 + gateway.body_bytes // (16 << 20)}s"


def _asked_over_grpc(gateway: Gateway) -> Value:
    return _service("muster", CHECK_TIMEOUT) | _retries(gateway) | {"initial_metadata": _check_headers()}


def _check_headers() -> list[Value]:
    return [{"key": HEDGE_HEADER, "value": "true"}, {"key": KEY_HEADER, "value": f"%ENVIRONMENT({KEY_VARIABLE})%"}]


def _asked_over_http(gateway: Gateway, pool: str) -> Value:
    """Return the service in its HTTP form: the path names the pool, and headers of the answer become headers and metadata."""
    ours = {"patterns": [{"prefix": prefix, "ignore_case": True} for prefix in STEERING]}
    return {
        "allowed_headers": {"patterns": [{"safe_regex": {"regex": ".+"}}]},  # a ticket covers them all
        "disallowed_headers": {"patterns": [{"exact": "connection"}]},
        "http_service": {
            "server_uri": {"uri": "http://muster", "cluster": "muster-http", "timeout": CHECK_TIMEOUT},
            **_retries(gateway),
            "path_prefix": f"{MTLS_PREFIX if gateway.verifies_clients else HTTP_PREFIX}{EXTENDED_SUFFIX}/{pool or '-/-'}",
            "authorization_request": {"headers_to_add": _check_headers()},
            "authorization_response": {
                "allowed_upstream_headers": ours,
                "allowed_client_headers_on_success": {"patterns": [{"exact": DECISION_HEADER}]},
                "dynamic_metadata_from_headers": {"patterns": [{"prefix": "x-muster-"}]},
            },
        },
    }


def _hint_by_header() -> Value:
    place = {"metadata_namespace": HINT, "key": SUBSET}
    return {
        "@type": f"{TYPES}.filters.http.header_to_metadata.v3.Config",
        "request_rules": [
            {
                "header": ENDPOINTS_HEADER,
                "on_header_present": {**place, "type": "PROTOBUF_VALUE", "encode": "BASE64"},
                "remove": True,
            }
        ],
    }


def _hint_by_stream() -> Value:
    return {
        **_processor("muster", "1s"),
        "processing_mode": {"request_header_mode": "SEND", "response_header_mode": "SKIP"},
        "metadata_options": _namespaces([AUTHORISATION], [HINT]),
    }


def _picker() -> Value:
    whole = {f"{side}_body_mode": "FULL_DUPLEX_STREAMED" for side in ("request", "response")}
    sent = {f"{side}_{part}_mode": "SEND" for side in ("request", "response") for part in ("header", "trailer")}
    return {
        **_processor("picker", f"{IDLE_S}s"),  # a request may wait there for the first server
        "processing_mode": sent | whole,
        "metadata_options": _namespaces([HINT, LOAD_BALANCER], [LOAD_BALANCER]),
    }


def _processor(cluster: str, timeout: str) -> Value:
    return {
        "@type": f"{TYPES}.filters.http.ext_proc.v3.ExternalProcessor",
        "grpc_service": _service(cluster, timeout),
        "message_timeout": "1s",
        "failure_mode_allow": False,
        "status_on_error": {"code": "ServiceUnavailable"},
    }


def _namespaces(forwarded: list[str], received: list[str]) -> Value:
    return {"forwarding_namespaces": {"untyped": forwarded}, "receiving_namespaces": {"untyped": received}}


def _service(cluster: str, timeout: str) -> Value:
    return {"envoy_grpc": {"cluster_name": cluster}, "timeout": timeout}


def _logs(gateway: Gateway) -> Iterable[Value]:
    """Yield the access logs: that of Muster, from which it knows use and incidents, and a file."""
    yield {
        "name": "muster",
        "typed_config": {
            "@type": f"{TYPES}.access_loggers.grpc.v3.HttpGrpcAccessLogConfig",
            "common_config": {
                "log_name": "muster",
                "transport_api_version": "V3",
                "grpc_service": {"envoy_grpc": {"cluster_name": "muster"}},
                "buffer_flush_interval": "0.2s",  # the next round of an approved call waits for it
                "buffer_size_bytes": LOG_BUFFER_BYTES,
            },
        },
    }
    if gateway.log_file:
        fields = {
            "time": "%START_TIME%",
            "status": "%RESPONSE_CODE%",
            "details": "%RESPONSE_CODE_DETAILS%",
            "decision": "%RESP(X-MUSTER-DECISION)%",
            "picked": "%DYNAMIC_METADATA(muster.picker:picked)%",  # see new_endpoints.lua
            "upstream": "%UPSTREAM_HOST%",
            "ms": "%DURATION%",
        }
        yield {
            "name": "file",
            "filter": {"log_type_filter": {"types": ["DownstreamEnd"]}},
            "typed_config": {
                "@type": f"{TYPES}.access_loggers.file.v3.FileAccessLog",
                "path": gateway.log_file,
                "log_format": {"json_format": fields},
            },
        }


def _spans(collector: Address) -> Value:
    host, port = collector
    uri = f"http://{f'[{host}]' if ':' in host else host}:{port}/v1/traces"
    config = {
        "@type": "type.googleapis.com/envoy.config.trace.v3.OpenTelemetryConfig",
        "http_service": {"http_uri": {"uri": uri, "cluster": "collector", "timeout": "1s"}},
        "service_name": "envoy",
    }
    return {"provider": {"name": "envoy.tracers.opentelemetry", "typed_config": config}}


def _client_tls(tls: ClientCertificates) -> Value:
    folder, roots = (str(PurePath(path).parent) for path in (tls.certificate, tls.client_ca))
    certificate = {
        "certificate_chain": {"filename": tls.certificate},
        "private_key": {"filename": tls.key},
        "watched_directory": {"path": folder},
    }
    common: Value = {"tls_certificates": [certificate]}
    if tls.client_ca:
        common["validation_context"] = {"trusted_ca": {"filename": tls.client_ca}, "watched_directory": {"path": roots}}
    context = {"require_client_certificate": bool(tls.client_ca), "common_tls_context": common}
    return {
        "name": "tls",
        "typed_config": {"@type": f"{TYPES}.transport_sockets.tls.v3.DownstreamTlsContext", **context},
    }


def _muster_tls(tls: MusterTls, protocol: str) -> Value:
    named = [{"san_type": "DNS", "matcher": {"exact": tls.name}}]
    common: Value = {
        "alpn_protocols": [protocol],
        "tls_params": {"tls_maximum_protocol_version": "TLSv1_3"},  # which Muster demands with client certificates
        "validation_context": {"trusted_ca": {"filename": tls.ca}, "match_typed_subject_alt_names": named},
    }
    if tls.certificate:
        files = {"certificate_chain": {"filename": tls.certificate}, "private_key": {"filename": tls.key}}
        common["tls_certificates"] = [files]
    return _upstream_tls(common, sni=tls.name)


def _upstream_tls(common: Value, **more: str) -> Value:
    kind = f"{TYPES}.transport_sockets.tls.v3.UpstreamTlsContext"
    return {"name": "tls", "typed_config": {"@type": kind, **more, "common_tls_context": common}}


def _model_servers(gateway: Gateway) -> Value:
    cluster = _cluster("models", gateway.servers)
    if gateway.picker is not None:
        cluster["load_balancing_policy"] = _picked_host()
    if gateway.new_connections:
        cluster |= _protocol_options(
            explicit_http_config={"http_protocol_options": {}},
            common_http_protocol_options={"max_requests_per_connection": 1},
        )
    return cluster


def _picked_host() -> Value:
    """Return the policy that goes where the picker says, and only to servers of the cluster."""
    policies = f"{TYPES}.load_balancing_policies"
    in_turn = {"name": "in-turn", "typed_config": {"@type": f"{policies}.round_robin.v3.RoundRobin"}}
    unless_hinted = {
        "@type": f"{policies}.subset.v3.Subset",
        "fallback_policy": "ANY_ENDPOINT",
        "allow_redundant_keys": True,
        "subset_selectors": [{"keys": ["muster-hinted"], "fallback_policy": "NO_FALLBACK"}],  # see new_endpoints.lua
        "subset_lb_policy": {"policies": [{"typed_extension_config": in_turn}]},
    }
    last_resort = {"name": "unless-hinted", "typed_config": unless_hinted}
    picked = {
        "@type": f"{policies}.override_host.v3.OverrideHost",
        "override_host_sources": [{"metadata": {"key": LOAD_BALANCER, "path": [{"key": PICKED}]}}],
        "selected_host_key": {"key": LOAD_BALANCER, "path": [{"key": SERVED}]},
        "fallback_policy": {"policies": [{"typed_extension_config": last_resort}]},
    }
    return {"policies": [{"typed_extension_config": {"name": "picked", "typed_config": picked}}]}


def _cluster(name: str, addresses: Iterable[Address], is_grpc: bool = False) -> Value:
    listed = list(addresses)
    cluster: Value = {
        "name": name,
        "type": "STATIC" if all(_is_ip(host) for host, _ in listed) else "STRICT_DNS",
        "connect_timeout": "1s",
        "circuit_breakers": {"thresholds": [dict.fromkeys((*BREAKERS, "max_retries"), OPEN_REQUESTS)]},
        "load_assignment": {
            "cluster_name": name,
            "endpoints": [{"lb_endpoints": [{"endpoint": {"address": _socket(address)}} for address in listed]}],
        },
    }
    if cluster["type"] == "STRICT_DNS":
        cluster["dns_lookup_family"] = "V4_PREFERRED"
    if is_grpc:
        # Without pings, the stream of the access log would stay with a hung replica.
        pings = {"connection_keepalive": {"interval": "2s", "timeout": "8s"}} if name == "muster" else {}
        cluster |= _protocol_options(explicit_http_config={"http2_protocol_options": pings})
    return cluster


def _protocol_options(**options: Value) -> Value:
    kind = "upstreams.http.v3.HttpProtocolOptions"
    return {"typed_extension_protocol_options": {f"envoy.extensions.{kind}": {"@type": f"{TYPES}.{kind}", **options}}}


def _socket(address: Address) -> Value:
    return {"socket_address": {"address": address[0], "port_value": address[1]}}


def _is_ip(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True
