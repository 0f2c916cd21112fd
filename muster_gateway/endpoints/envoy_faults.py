"""Finds Envoy settings that silently lose a hint or an identity, so that the wrong server answers a request.

Reads a configuration as Envoy starts with it, or a dump of its admin interface. Fields may be in snake or camel case, as Envoy
takes both.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from muster_gateway.endpoints import envoy_configs, envoy_parts, envoy_reroutes
from muster_gateway.endpoints.envoy_configs import AUTHORISATION, HINT, LOAD_BALANCER, VERIFIED
from muster_gateway.endpoints.envoy_parts import Fault, Part, Scopes, type_of, walk
from muster_gateway.endpoints.envoy_reroutes import is_confirmation

FORWARDING = ("FORWARD_ONLY", "APPEND_FORWARD", "ALWAYS_FORWARD_ONLY")
"""Settings that let clients say who they are."""

PREFIXES = envoy_configs.PREFIXES


@dataclass(frozen=True, slots=True)
class _Filters:
    """The HTTP filters of one connection manager that matter here, by their number in its list."""

    manager: Part
    strips: Mapping[int, Part]
    authorisation: Mapping[int, Part]
    tokens: Mapping[int, Part]
    header_hints: Mapping[int, Part]
    stream_hints: Mapping[int, Part]
    pickers: Mapping[int, Part]
    script_hints: Mapping[int, Part]


def faults(value: Any, reads_body: bool = False) -> list[Fault]:
    """Return the faults of a configuration, in its order.

    Parameters
    ----------
    reads_body : bool
        The policy has rules about models or tools, which only bodies name.
    """
    parts = envoy_parts.of(value)
    managers = [_filters(part) for part in parts if type_of(part.value).endswith(".HttpConnectionManager")]
    guarded = [filters for filters in managers if filters.authorisation or filters.pickers]
    if not guarded:
        remedy = "see `muster-gateway envoy example`"
        return [Fault((), "no listener asks for authorisation or has an endpoint picker", remedy)]
    by_header = any(
        source.get("header") == envoy_configs.PICKED for part in parts for source in part.each("override_host_sources")
    )
    listed = [fault for filters in guarded for fault in _of_manager(filters, by_header)]
    is_extended = any(map(_is_extended, parts))
    listed += [fault for filters in guarded if filters.pickers for fault in _unhinted(filters, is_extended)]
    if reads_body:
        has_upgrades = any(part.get("upgrade_configs") for part in parts)
        listed += [
            fault
            for filters in guarded
            for config in filters.authorisation.values()
            for fault in _unread(config, has_upgrades)
        ]
        listed += [fault for part in parts if part.get("filter_chains") for fault in _of_buffer(part)]
    listed += [
        fault for filters in guarded for fault in _of_routes(filters, envoy_parts.routes(filters.manager, parts))
    ]
    open_pickers = any(part.get("failure_mode_allow") for filters in guarded for part in filters.pickers.values())
    listed += [fault for part in parts for fault in _of_cluster(part, open_pickers)]
    listed += [fault for part in parts if part.get("filters") for fault in _of_chain(part)]
    listed += [
        fault for filters in guarded for config in filters.authorisation.values() for fault in _keyless(config, parts)
    ]
    return listed


def _filters(manager: Part) -> _Filters:
    names = ("strip", "authz", "jwt", "header", "stream", "picker", "script")
    kinds: dict[str, dict[int, Part]] = {name: {} for name in names}
    for number, entry in enumerate(manager.each("http_filters")):
        config = entry.at("typed_config")
        name = type_of(config.value)
        if name.endswith(".HeaderMutation"):
            kinds["strip"][number] = config
        elif name.endswith(".ExtAuthz") and not is_confirmation(config):
            kinds["authz"][number] = config
        elif name.endswith(".JwtAuthentication"):
            kinds["jwt"][number] = config
        elif name.endswith(".header_to_metadata.v3.Config") and _hint_rule(config):
            kinds["header"][number] = config
        elif envoy_parts.has_script(config, envoy_configs.hint_filter()):
            kinds["script"][number] = config
        elif name.endswith(".ExternalProcessor"):
            kinds["picker" if _is_picker(config) else "stream"][number] = config
    return _Filters(manager, *kinds.values())


def _is_extended(part: Part) -> bool:
    context, prefix = part.get("context_extensions"), str(part.get("path_prefix")).lstrip("/").partition("/")[0]
    is_named = isinstance(context, Mapping) and envoy_configs.is_extended(envoy_reroutes.unredacted(context))
    return is_named or (f"/{prefix}/" in PREFIXES and prefix.endswith(envoy_configs.EXTENDED_SUFFIX))


def _unhinted(filters: _Filters, is_extended: bool) -> Iterator[Fault]:
    """Find what lets a request without a hint reach the endpoint of another tenant."""
    if not is_extended:
        for rule in filter(None, map(_hint_rule, filters.header_hints.values())):
            if not rule.get("on_header_missing"):
                problem = "Envoy drops a list of more than 8 KiB, and the request goes to any endpoint"
                yield Fault(rule.place, problem, "add on_header_missing with a value that no endpoint has")
        return
    later = [entry.at("typed_config") for entry in filters.manager.each("http_filters")[max(filters.pickers) + 1 :]]
    checks = [config for config in later if envoy_configs.UNCONFIRMED in str(config.value)]
    if [is_confirmation(config) for config in checks] == [False, True]:
        yield from _closed(checks[1], "403, which looks like a refusal")
    else:
        problem = "a request that waits in the picker can reach a new pod of another tenant"
        remedy = (
            "add the filters `new-endpoints` and `confirmation` of `muster-gateway envoy example` behind the picker"
        )
        yield Fault((*filters.manager.place, "http_filters"), problem, remedy)


def _is_picker(config: Part) -> bool:
    """Return whether a processor picks endpoints: it reads whole requests, or may say where they go."""
    modes = config.get("processing_mode", "request_body_mode")
    return modes == "FULL_DUPLEX_STREAMED" or LOAD_BALANCER in _untyped(config, "receiving_namespaces")


def _untyped(config: Part, which: str) -> list[str]:
    return config.get("metadata_options", which, "untyped") or []


def _hint_rule(config: Part) -> Part | None:
    """Return the rule that makes a header the hint."""
    for rule in config.each("request_rules"):
        if rule.get("header") == envoy_configs.ENDPOINTS_HEADER:
            return rule
    return None


def _of_manager(filters: _Filters, by_header: bool) -> Iterator[Fault]:
    manager = filters.manager
    action = manager.get("common_http_protocol_options", "headers_with_underscores_action")
    if action not in ("DROP_HEADER", "REJECT_REQUEST"):
        problem = "a client's header X_Muster_Tenant passes all removals, and many servers read it as x-muster-tenant"
        place = (*manager.place, "common_http_protocol_options")
        yield Fault(place, problem, "set headers_with_underscores_action: DROP_HEADER there")
    if manager.get("forward_client_cert_details") in FORWARDING:
        problem = "clients can name any identity in x-forwarded-client-cert"
        yield Fault((*manager.place, "forward_client_cert_details"), problem, "set it to SANITIZE_SET")
    yield from _unstripped(filters)
    if not filters.authorisation:
        yield Fault(
            (*manager.place, "http_filters"), "no filter authorises the requests", "add ext_authz before the picker"
        )
    for config in filters.authorisation.values():
        yield from _of_authorisation(config, bool(filters.tokens))
    for config in (*filters.stream_hints.values(), *filters.pickers.values()):
        yield from _closed(config, "500")
    yield from _misplaced(filters)
    if filters.pickers:
        yield from _of_hint(filters, by_header)
        for upgrade in manager.each("upgrade_configs"):
            if not upgrade.get("filters"):
                problem = "upgraded connections (WebSocket) get no answer: the picker waits for the end of their body"
                yield Fault(upgrade.place, problem, "give the upgrade filters of its own, without the picker")


def _unstripped(filters: _Filters) -> Iterator[Fault]:
    """Find steering headers that clients can set."""
    first = min((*filters.authorisation, *filters.header_hints, *filters.stream_hints, *filters.pickers))
    early = filters.manager.each("early_header_mutation_extensions")
    mutations = [mutation for entry in early for mutation in entry.each("typed_config", "mutations")]
    for number, config in filters.strips.items():
        mutations += config.each("mutations", "request_mutations") if number < first else ()
    prefixes = {mutation.get("remove_on_match", "key_matcher", "prefix") for mutation in mutations}
    names = {mutation.get("remove") for mutation in mutations}
    missing = [f"{prefix}*" for prefix in envoy_configs.STEERING if prefix not in prefixes]
    missing += [envoy_configs.PICKER_TEST_HEADER] * (envoy_configs.PICKER_TEST_HEADER not in names)
    if missing:
        problem = f"clients can set headers that steer or identify: {', '.join(missing)}"
        remedy = "remove them in a header_mutation filter before all others"
        yield Fault((*filters.manager.place, "http_filters"), problem, remedy)


def _of_authorisation(config: Part, has_tokens: bool) -> Iterator[Fault]:
    yield from _closed(config, "403, which looks like a refusal")
    if config.get("grpc_service") and not config.get("grpc_service", "timeout"):
        problem = "the default timeout of 0.2 s is short for a busy machine"
        yield Fault((*config.place, "grpc_service"), problem, "set timeout: 1s")
    enabled = config.get("filter_enabled", "default_value", "numerator")
    if config.get("filter_enabled") and not _is_whole(config.at("filter_enabled", "default_value")):
        problem = f"only a part of the requests is authorised ({enabled or 0})"
        yield Fault((*config.place, "filter_enabled"), problem, "remove filter_enabled")
    if has_tokens and VERIFIED not in (config.get("metadata_context_namespaces") or ()):
        problem = "claims of tokens that Envoy verifies don't reach the authorisation, so their callers are anonymous"
        yield Fault(config.place, problem, f"add metadata_context_namespaces: [{VERIFIED}]")


def _keyless(config: Part, parts: list[Part]) -> Iterator[Fault]:
    """Find an authorisation that passes on what Envoy has verified, without proof that it comes from Envoy."""
    passes_on_identities = (
        config.get("include_peer_certificate")
        or VERIFIED in (config.get("metadata_context_namespaces") or ())
        or str(config.get("http_service", "path_prefix")).startswith(envoy_configs.MTLS_PREFIX)
        or any(part.get("require_client_certificate") for part in parts)
    )
    upstreams = (part.at("common_tls_context") for part in parts if type_of(part.value).endswith(".UpstreamTlsContext"))
    has_certificate = any(
        tls.get("tls_certificates") or tls.get("tls_certificate_sds_secret_configs") for tls in upstreams
    )
    over_http = "http_service", "authorization_request", "headers_to_add"
    place = over_http if config.get("http_service") else ("grpc_service", "initial_metadata")
    has_key = any(header.get("key") == envoy_configs.KEY_HEADER for header in config.each(*place))
    if passes_on_identities and not (has_key or has_certificate):
        problem = "Envoy sends no key, so Muster answers 503 to clients whose certificate or token Envoy has verified"
        header = f'{{key: {envoy_configs.KEY_HEADER}, value: "%ENVIRONMENT({envoy_configs.KEY_VARIABLE})%"}}'
        yield Fault((*config.place, place[0]), problem, f"add {header} to {'.'.join(place[1:])}")


def _unread(config: Part, has_upgrades: bool) -> Iterator[Fault]:
    """Find an authorisation that does not see what bodies ask for."""
    if not config.get("with_request_body", "max_request_bytes"):
        remedy = (
            "add with_request_body: {max_request_bytes: 16777216, allow_partial_message: true, pack_as_bytes: true}"
        )
        yield Fault(config.place, "rules about models and tools don't hold, since bodies are not shown", remedy)
    if not config.get("http_service") or shows_all_headers(config):
        return
    place = (*config.place, "allowed_headers")
    patterns = [pattern.value for pattern in config.each("allowed_headers", "patterns")]
    shown = {str(text).lower() for pattern in patterns for text in pattern.values()}
    if "content-type" not in shown:
        yield Fault(place, "rules about models and tools refuse all forms", "add the pattern {exact: content-type}")
    if has_upgrades and "upgrade" not in shown:
        problem = "WebSockets pass rules about models and tools, since they look like requests without a body"
        yield Fault(place, problem, "add the pattern {exact: upgrade}")


def shows_all_headers(config: Part) -> bool:
    """Return whether an ``ext_authz`` filter hands over every header; by default it does over gRPC, and not over HTTP."""
    patterns = config.each("allowed_headers", "patterns")
    if not patterns:
        return not config.get("http_service")
    return any(pattern.get("safe_regex", "regex") in (".*", ".+") for pattern in patterns)


def _of_buffer(listener: Part) -> Iterator[Fault]:
    """Find a listener that keeps less of a body than the authorisation waits for."""
    kept = listener.get("per_connection_buffer_limit_bytes") or envoy_configs.BUFFER_BYTES
    for part in walk(listener, is_dump=False):
        body = part.at("with_request_body")
        shown = body.get("max_request_bytes") or 0
        if type_of(part.value).endswith(".ExtAuthz") and body.get("allow_partial_message") and int(shown) > int(kept):
            problem = f"Envoy refuses bodies of more than {kept} bytes with 413, before it asks"
            remedy = f"set per_connection_buffer_limit_bytes: {shown}"
            yield Fault((*listener.place, "per_connection_buffer_limit_bytes"), problem, remedy)


def _is_whole(fraction: Part) -> bool:
    denominators = {None: 100, "HUNDRED": 100, "TEN_THOUSAND": 10_000, "MILLION": 1_000_000}
    return bool(fraction.get("numerator") == denominators.get(fraction.get("denominator")))


def _closed(config: Part, status: str) -> Iterator[Fault]:
    """Find filters that let requests pass while their server is away, or hide that it is."""
    if config.get("failure_mode_allow"):
        problem = "while its server is unreachable, requests pass without it"
        yield Fault((*config.place, "failure_mode_allow"), problem, "set failure_mode_allow: false")
    if not config.get("status_on_error", "code"):
        yield Fault(
            config.place, f"an outage is answered with {status}", "add status_on_error: {code: ServiceUnavailable}"
        )


def _misplaced(filters: _Filters) -> Iterator[Fault]:
    """Find filters that come before what they need."""
    order = (
        (filters.tokens, filters.authorisation, "the authorisation comes before tokens are verified"),
        (filters.authorisation, filters.header_hints, "the hint is read before the authorisation gives it"),
        (filters.authorisation, filters.script_hints, "the hint is read before the authorisation gives it"),
        (filters.authorisation, filters.stream_hints, "the hint is asked for before the tenant is known"),
        (filters.authorisation, filters.pickers, "the picker chooses before the request is authorised"),
        (
            {**filters.header_hints, **filters.stream_hints},
            filters.pickers,
            "the picker chooses before there is a hint",
        ),
    )
    for first, second, problem in order:
        if first and second and min(second) < max(first):
            place = (*filters.manager.place, "http_filters", min(second))
            yield Fault(place, problem, f"move it behind filter {max(first)}")


def _of_hint(filters: _Filters, by_header: bool) -> Iterator[Fault]:
    """Find hints that are not given, not taken over, or not passed on; `by_header`: Envoy reads the picker's choice there."""
    has_script = any(number < min(filters.pickers) for number in filters.script_hints)
    if not (filters.header_hints or filters.stream_hints or has_script):
        problem = "no filter gives the picker a hint, so it chooses among the endpoints of all tenants"
        place = (*filters.manager.place, "http_filters")
        yield Fault(
            place,
            problem,
            "add the filter `hint` of `muster-gateway envoy example`, or `muster-hint-chat` of envoy-gateway.yaml",
        )
    for config in filters.header_hints.values():
        rule = _hint_rule(config)
        assert rule is not None
        target = rule.at("on_header_present")
        wanted = {
            "metadata_namespace": HINT,
            "key": envoy_configs.SUBSET,
            "type": "PROTOBUF_VALUE",
            "encode": "BASE64",
        }
        for name, expected in wanted.items():
            if target.get(name) != expected:
                yield Fault((*target.place, name), "the picker does not understand the hint", f"set {name}: {expected}")
    for config in filters.stream_hints.values():
        yield from _namespace(
            config, "forwarding_namespaces", AUTHORISATION, "the hook for hints does not know the tenant"
        )
        yield from _namespace(config, "receiving_namespaces", HINT, "Envoy drops the hint")
    for config in filters.pickers.values():
        yield from _namespace(config, "forwarding_namespaces", HINT, "the picker does not get the hint")
        if not by_header:
            yield from _namespace(config, "receiving_namespaces", LOAD_BALANCER, "Envoy drops what the picker chose")


def _namespace(config: Part, which: str, name: str, problem: str) -> Iterator[Fault]:
    if name not in _untyped(config, which):
        yield Fault((*config.place, "metadata_options", which), problem, f"add {name} to {which}.untyped")


def _of_routes(filters: _Filters, routes: list[Scopes]) -> Iterator[Fault]:
    pickers = [filters.manager.each("http_filters")[number] for number in filters.pickers]
    prefixes = (str(config.get("http_service", "path_prefix")) for config in filters.authorisation.values())
    if all(prefix.startswith(PREFIXES) for prefix in prefixes):
        pickers = []  # the prefix names the pool
    for scopes in routes:
        yield from _of_route(scopes, pickers)
    yield from envoy_reroutes.faults(filters.manager, routes)


def _of_route(scopes: Scopes, pickers: list[Part]) -> Iterator[Fault]:
    route = scopes[0]
    if route.get("route", "timeout") is None:
        problem = "an answer that streams for more than 15 s is cut, with status 200"
        yield Fault((*route.place, "route"), problem, "set timeout: 0s")
    is_named = envoy_reroutes.named_pool(scopes) or envoy_reroutes.skips_authorisation(scopes)
    if any(envoy_parts.is_enabled(picker, scopes) for picker in pickers) and not is_named:
        problem = "the authorisation does not know the route's pool, so it gives no hint"
        remedy = (
            "annotate the HTTPRoute as envoy-gateway.yaml does, or add check_settings.context_extensions.pool: "
            "NAMESPACE/NAME for ext_authz in typed_per_filter_config"
        )
        yield Fault(route.place, problem, remedy)


def _of_cluster(part: Part, open_pickers: bool) -> Iterator[Fault]:
    by_header = part.get("original_dst_lb_config", "use_http_header")
    if part.get("type") == "ORIGINAL_DST" and by_header and open_pickers:
        problem = (
            "while the picker is unreachable, clients can reach any address through this cluster, Envoy's admin port "
            "too"
        )
        remedy = "use the load balancing policy override_host, and failure_mode_allow: false for the picker"
        yield Fault(part.place, problem, remedy)


def _of_chain(chain: Part) -> Iterator[Fault]:
    """Find connections that outlive the certificate that was shown on them."""
    if not chain.get("transport_socket", "typed_config", "require_client_certificate"):
        return
    for entry in chain.each("filters"):
        options = entry.at("typed_config", "common_http_protocol_options")
        if type_of(entry.get("typed_config")).endswith(".HttpConnectionManager") and not options.get(
            "max_connection_duration"
        ):
            problem = "a connection goes on after its client certificate has expired"
            yield Fault(options.place, problem, "set max_connection_duration: 3600s, or less")
