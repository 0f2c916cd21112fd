"""Finds Envoy configurations in which another pool can answer a request than the one that Muster authorised.

Muster learns the pool from the route that a request has at the time of the check. A filter can choose another route
afterwards, as a router by model name does. That is safe only if `route_guard.lua` then compares the two.
"""

import re
from collections.abc import Iterator, Mapping

from muster_gateway.endpoints import envoy_configs, envoy_parts
from muster_gateway.endpoints.envoy_parts import Fault, Part, Scopes, type_of
from muster_gateway.policies.pool_access import NO_POOL, NO_POOL_PREFIX

KEEP_THE_ROUTE = re.compile(
    r"\.(Router|Cors|CsrfPolicy|HealthCheck|HeaderMutation|Buffer|Compressor|RBAC|(Local)?RateLimit|BandwidthLimit"
    r"|HTTPFault|BasicAuth|ApiKeyAuth|GrpcWeb|CustomResponse|grpc_stats\.v3\.FilterConfig|header_to_metadata\.v3\.Config)$"
)
"""The filters that never make Envoy choose the route again. An unknown one may."""

REDACTED = "[redacted]"
"""What a dump of Envoy shows for the value of every context extension."""

GUARD = "the filters `envoy-gateway` and `muster-confirmation` of envoy-gateway.yaml"


def faults(manager: Part, routes: list[Scopes]) -> Iterator[Fault]:
    """Yield the faults of a connection manager that asks for authorisation; `routes` are its own."""
    pools = [named_pool(scopes) for scopes in routes]
    for (route, *_), pool in zip(routes, pools, strict=True):
        for field in ("cluster_header", "weighted_clusters", "cluster_specifier_plugin"):
            if pool and route.get("route", field):
                problem = f"requests are authorised for pool {pool}, but the route can send them to several clusters"
                yield Fault((*route.place, "route", field), problem, "give each pool a route of its own")
    if any(envoy_configs.is_guarded(_context(scopes)) for scopes in routes):
        yield from _unchecked(manager, routes)
        yield from _of_guard(manager)
    elif len(set(pools)) > 1:
        yield from _of_unguarded(manager, routes)


def named_pool(scopes: Scopes) -> str:
    """Return the pool that a route names to Muster, or ""."""
    prefixes = (str(each.get("check_settings", "http_service", "path_prefix") or "") for each in _settings(scopes))
    by_prefix = next((prefix.split("/", 2)[-1] for prefix in prefixes if prefix), "")
    context, metadata = _context(scopes), scopes[0].get("metadata", "filter_metadata", envoy_configs.ROUTE_METADATA)
    annotated = envoy_configs.annotated_pool(metadata) if isinstance(metadata, Mapping) else ""
    pool = context.get("pool") or by_prefix or (annotated if envoy_configs.is_guarded(context) else "")
    return "" if pool in (NO_POOL, NO_POOL_PREFIX, "-/-") else str(pool)


def skips_authorisation(scopes: Scopes) -> bool:
    """Return whether a route says that it needs no authorisation."""
    return any(each.get("disabled") for each in _settings(scopes))


def _settings(scopes: Scopes) -> Iterator[Part]:
    """Yield the settings of ``ext_authz`` for a route, the most specific first."""
    for scope in scopes:
        parts = envoy_parts.walk(scope.at("typed_per_filter_config"), is_dump=False)
        yield from (part for part in parts if type_of(part.value).endswith(".ExtAuthzPerRoute"))


def _context(scopes: Scopes) -> dict[str, str]:
    contexts = [each.get("check_settings", "context_extensions") for each in _settings(scopes)]
    merged = {name: value for each in reversed(contexts) if isinstance(each, Mapping) for name, value in each.items()}
    return unredacted(merged, str(scopes[0].get("route", "cluster")))


def unredacted(context: Mapping[str, str], cluster: str = "") -> dict[str, str]:
    """Return context extensions with the values that their names imply. Each cluster counts as a pool of its own."""
    implied = {"muster": "v2", "hint": "header" if "pool" in context else "metadata", "pool": f"(of {cluster})"}
    return {name: implied.get(name, value) if value == REDACTED else value for name, value in context.items()}


def _checks(entries: list[Part]) -> list[int]:
    """Return the positions of the filters that authorise."""
    configs = (entry.at("typed_config") for entry in entries)
    return [number for number, config in enumerate(configs) if _is_authz(config) and not is_confirmation(config)]


def _is_authz(config: Part) -> bool:
    return type_of(config.value).endswith(".ExtAuthz")


def is_confirmation(config: Part) -> bool:
    """Return whether an ``ext_authz`` filter checks the picker's choice, and not the request."""
    return envoy_configs.UNCONFIRMED in (config.get("metadata_context_namespaces") or ())


def _unchecked(manager: Part, routes: list[Scopes]) -> Iterator[Fault]:
    entries = manager.each("http_filters")
    checks = [entries[number] for number in _checks(entries)]
    for scopes in routes:
        if not any(envoy_parts.is_enabled(check, scopes) for check in checks):
            problem = "Muster is not asked about this route, because its own SecurityPolicy replaces the Gateway's"
            yield Fault(scopes[0].place, problem, "set mergeType: StrategicMerge in the route's SecurityPolicy")


def _of_guard(manager: Part) -> Iterator[Fault]:
    entries = manager.each("http_filters")
    guards = [
        number
        for number, entry in enumerate(entries)
        if envoy_parts.has_script(entry.at("typed_config"), envoy_configs.guard_filter())
        and entry.get("name") == envoy_configs.ROUTE_METADATA
        and not entry.get("disabled")
    ]
    if not guards:
        problem = "no filter compares a request's final route with the pool that was authorised"
        yield Fault((*manager.place, "http_filters"), problem, f"add {GUARD} of this release before the router")
    for entry in entries[guards[-1] + 1 :] if guards else ():
        if _may_reroute(entry.at("typed_config"), by_our_headers=True):
            problem = "this filter can change the route after it was compared with the authorised pool"
            yield Fault(entry.place, problem, f"move it before {GUARD}")
    for config in (entries[number].at("typed_config") for number in _checks(entries)):
        if envoy_configs.ROUTE_METADATA not in (config.get("route_metadata_context_namespaces") or ()):
            problem = "Muster does not see the annotation that names a route's pool"
            yield Fault(config.place, problem, "set includeRouteMetadata: true in the SecurityPolicy")


def _of_unguarded(manager: Part, routes: list[Scopes]) -> Iterator[Fault]:
    entries = manager.each("http_filters")
    checks = _checks(entries)
    # If routes enable the check, the first route selects it, so an earlier filter does the same harm.
    first = 0 if any(entries[number].get("disabled") for number in checks) else min(checks, default=0)
    matched = (str(header.get("name")).lower() for route, *_ in routes for header in route.each("match", "headers"))
    by_our_headers = any(name.startswith((*envoy_configs.STEERING, "authorization")) for name in matched)
    for entry in entries[first:]:
        if _may_reroute(entry.at("typed_config"), by_our_headers):
            problem = "this filter can change the route, so another pool may answer than the one that was authorised"
            remedy = (
                "behind Envoy Gateway, use this release's envoy-gateway.yaml; otherwise choose the route before "
                "ext_authz, or keep the filter from clearing the route cache"
            )
            yield Fault(entry.place, problem, remedy)


def _may_reroute(config: Part, by_our_headers: bool) -> bool:
    """Return whether a filter can change the route; `by_our_headers`: routes match headers that Muster or a picker sets."""
    kind = type_of(config.value)
    if kind.endswith(".ExtAuthz"):
        return by_our_headers and bool(config.get("clear_route_cache"))
    if kind.endswith(".JwtAuthentication"):
        return any(part.get("clear_route_cache") for part in envoy_parts.walk(config, is_dump=False))
    if kind.endswith(".Lua"):
        if config.get("clear_route_cache") is False:
            return "clearRouteCache" in str(config.value)
        is_ours = any(name in str(config.value) for name in (envoy_configs.USAGE, envoy_configs.UNCONFIRMED))
        return not (is_ours or envoy_parts.has_script(config, envoy_configs.hint_filter()))
    if kind.endswith(".ExternalProcessor"):
        if config.get("disable_clear_route_cache") or config.get("route_cache_action") == "RETAIN":
            return False
        shared = (
            config.get("metadata_options", f"{direction}_namespaces", "untyped")
            for direction in ("forwarding", "receiving")
        )
        return by_our_headers or not any(envoy_configs.HINT in (names or ()) for names in shared)
    return not KEEP_THE_ROUTE.search(kind)
