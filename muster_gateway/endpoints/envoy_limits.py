"""Finds defaults of Envoy that suit web traffic and not inference, and settings without which Muster's accounts are wrong."""

from collections.abc import Iterator
from typing import Any

from muster_gateway.endpoints import envoy_configs, envoy_faults, envoy_parts
from muster_gateway.endpoints.envoy_parts import Fault, Part, type_of
from muster_gateway.policies.policy_documents import PolicySpec

DEFAULT_BREAKER, DEFAULT_IDLE_S, CLIENT_S = 1024, 300.0, 600.0
CHART_PORTS = (443, 9450, 9451, *range(9460, 9524))
GRPC_LOG = ".HttpGrpcAccessLogConfig"
DEFAULT_LOG_BYTES, LEAST_LOG_BYTES, MOST_LOG_BYTES = 16 << 10, 8 << 20, 32 << 20
"""Sizes of the access log's buffer. The least holds the entries of 1,000 requests to a large pool. Envoy sends a full buffer as
one message, and a worker accepts none that is much longer than the most."""

LONGEST_FLUSH_S = 10.0


def faults(value: Any, spec: PolicySpec | None = None) -> list[Fault]:
    """Return the faults of a configuration; with a policy, also what its approvals and limits need."""
    parts = envoy_parts.of(value)
    managers = [part for part in parts if type_of(part.value).endswith(".HttpConnectionManager") and _asked(part)]
    routes = [[route for route, _, _ in envoy_parts.routes(manager, parts)] for manager in managers]
    listed = [fault for manager, own in zip(managers, routes, strict=True) for fault in _of_manager(manager, own)]
    if spec is not None:
        listed += [fault for manager in managers for fault in _of_policy(manager, spec)]
    used = {part.get("envoy_grpc", "cluster_name") for manager in managers for part in _filter_parts(manager)}
    used |= {route.get("route", "cluster") for own in routes for route in own}
    for part in parts if managers else ():
        if part.get("connect_timeout") or part.get("load_assignment") or part.get("eds_cluster_config"):
            listed += _of_cluster(part, part.get("name") in used)
        if type_of(part.value).endswith(".OverrideHost") and not part.get("selected_host_key"):
            problem = f"the picker does not learn who served a request ({envoy_configs.SERVED})"
            remedy = f"add selected_host_key: {{key: envoy.lb, path: [{{key: {envoy_configs.SERVED}}}]}}"
            listed.append(Fault(part.place, problem, remedy))
    return listed


def notes(value: Any) -> list[Fault]:
    """Return the routes to pools whose weights have no effect. This is no fault: Envoy Gateway's patch removes the weights
    from the configuration, so it does not show whether the HTTPRoute has any.
    """
    parts = envoy_parts.of(value)
    picked = {part.get("name") for part in parts if _ignores_weights(part)}
    managers = (part for part in parts if type_of(part.value).endswith(".HttpConnectionManager") and _asked(part))
    routes = (scopes[0] for manager in managers for scopes in envoy_parts.routes(manager, parts))
    by_cluster = {route.get("route", "cluster"): route for route in routes}
    return [
        Fault(
            route.at("route", "cluster").place,
            f"note: the endpoint picker chooses the pod for {name}, so weighted backends of this route are ignored",
            "for a canary, put the pods of both versions into the pool",
        )
        for name, route in by_cluster.items()
        if name and name in picked
    ]


def _ignores_weights(cluster: Part) -> bool:
    """Return whether a picker chooses the hosts of a cluster that has weights, or may have had them before a patch."""
    if cluster.get("type") == "ORIGINAL_DST":
        return True
    if not cluster.get("load_assignment"):
        return False
    inner = list(envoy_parts.walk(cluster, is_dump=False))
    weights = [part for part in inner if part.get("load_balancing_weight")]
    return len(weights) > 1 and any(type_of(part.value).endswith(".OverrideHost") for part in inner)


def _filter_parts(manager: Part) -> Iterator[Part]:
    return envoy_parts.walk(manager.at("http_filters"), is_dump=False)


def _asked(manager: Part) -> list[Part]:
    return [part for part in _filter_parts(manager) if type_of(part.value).endswith(".ExtAuthz")]


def _is_short(duration: Any) -> bool:
    """Return whether an idle timeout ends before clients give up; 0 is none."""
    return 0 < _seconds(duration or DEFAULT_IDLE_S) < CLIENT_S


def _seconds(duration: Any) -> float:
    """Return a duration of Envoy, or 0 if it is missing or malformed."""
    try:
        return float(str(duration).removesuffix("s"))
    except ValueError:
        return 0.0


def _of_manager(manager: Part, routes: list[Part]) -> Iterator[Fault]:
    idle = manager.get("stream_idle_timeout")
    if any(_is_short(route.get("route", "idle_timeout") or idle) for route in routes or [manager]):
        problem = f"an answer that takes long to begin gets 504, by default after {DEFAULT_IDLE_S:.0f} s"
        yield Fault((*manager.place, "stream_idle_timeout"), problem, f"set it to {envoy_configs.IDLE_S}s")
    if manager.get("path_with_escaped_slashes_action") in ("REJECT_REQUEST", "UNESCAPE_AND_REDIRECT"):
        problem = "models with a slash in their name (/v1/models/org%2Fname) can't be retrieved"
        place = (*manager.place, "path_with_escaped_slashes_action")
        yield Fault(place, problem, "set KEEP_UNCHANGED; Muster refuses other encoded slashes")
    logs = [entry for entry in manager.each("access_log") if type_of(entry.get("typed_config")).endswith(GRPC_LOG)]
    yield from _of_reports(manager, logs)
    if not logs:
        problem = "Muster is not told which requests were served, so nothing is charged and no budget can refuse"
        yield Fault(
            (*manager.place, "access_log"), problem, "add the access log `muster` of `muster-gateway envoy example`"
        )
    elif not manager.get("access_log_options", "access_log_flush_interval"):
        problem = "only the last minute of a long request is charged"
        remedy = f"set access_log_options: {{access_log_flush_interval: {envoy_configs.REPORT_S}s}}"
        yield Fault((*manager.place, "access_log_options"), problem, remedy)
    for config in _asked(manager):
        body = config.at("with_request_body")
        if 0 < int(body.get("max_request_bytes") or 0) <= envoy_configs.BUFFER_BYTES:
            problem = "a request with a picture or audio is too large for rules about models"
            yield Fault((*body.place, "max_request_bytes"), problem, f"set it to {envoy_configs.BODY_BYTES}")


def _of_reports(manager: Part, logs: list[Part]) -> Iterator[Fault]:
    """Find an access log that leaves requests out, and a script that counts tokens in another way than this release's."""
    ours = [entry for entry in logs if "muster" in str(entry.get("typed_config", "common_config"))] or logs
    if ours and all(entry.get("filter") for entry in ours):
        problem = "the access log is filtered or sampled, so the requests that it leaves out are not charged"
        yield Fault((*ours[0].place, "filter"), problem, "remove the filter from Muster's access log")
    for entry in ours:
        yield from _of_log_buffer(entry.at("typed_config", "common_config"))
    current = envoy_configs.token_filter()["default_source_code"]["inline_string"]
    for part in _filter_parts(manager):
        script = str(part.get("inline_string"))
        if envoy_configs.USAGE in script and script.split() != current.split():
            problem = "the script that counts tokens is not that of this release, so its counts may be wrong"
            yield Fault(part.place, problem, "replace it with the filter `tokens` of `muster-gateway envoy example`")


def _of_log_buffer(config: Part) -> Iterator[Fault]:
    """Find a buffer with which entries of the access log reach Muster too late, or never. Size 0 means no limit."""
    given, remedy = config.get("buffer_size_bytes"), f"set it to {envoy_configs.LOG_BUFFER_BYTES}"
    size = int(str(given)) if str(given).isdecimal() else DEFAULT_LOG_BYTES
    if 0 < size < LEAST_LOG_BYTES:
        problem = (
            f"the access log's buffer has only {size} bytes, so when many requests end together, Envoy drops their "
            "records and they are not charged"
        )
        yield Fault((*config.place, "buffer_size_bytes"), problem, f"{remedy}, as envoy-gateway.yaml does")
    elif size > MOST_LOG_BYTES:
        problem = "a full buffer of the access log is a longer message than Muster accepts, so its records are lost"
        yield Fault((*config.place, "buffer_size_bytes"), problem, remedy)
    if _seconds(config.get("buffer_flush_interval")) > LONGEST_FLUSH_S:
        problem = "Envoy holds the access log back for so long that requests may be reported too late to be charged"
        yield Fault((*config.place, "buffer_flush_interval"), problem, "set it to 1s or less")


def _refuses_compression(mutation: Part) -> bool:
    """Return whether a mutation replaces ``accept-encoding``. Without that header, a server may use any encoding."""
    header = str(mutation.get("header", "key")).lower(), mutation.get("header", "value")
    return header == ("accept-encoding", "identity") and mutation.get("append_action") == "OVERWRITE_IF_EXISTS_OR_ADD"


def _of_policy(manager: Part, spec: PolicySpec) -> Iterator[Fault]:
    filters, has_limits = str(manager.get("http_filters")), any(tenant.limits_tokens for tenant in spec.tenants)
    if has_limits and not any(word in filters for word in (envoy_configs.USAGE, "io.envoy.ai_gateway")):
        problem = "no filter counts tokens, so the policy's limits in tokens can't refuse"
        yield Fault(
            (*manager.place, "http_filters"), problem, "add the filter `tokens` of `muster-gateway envoy example`"
        )
    is_plain = any(map(_refuses_compression, envoy_parts.walk(manager, is_dump=False)))
    if has_limits and envoy_configs.USAGE in filters and not is_plain:
        problem = "a server may send a compressed answer, whose tokens can only be estimated"
        remedy = "set the request header accept-encoding to identity, with append_action OVERWRITE_IF_EXISTS_OR_ADD"
        yield Fault((*manager.place, "http_filters"), problem, remedy)
    for config in _asked(manager) if any(rule.approval for rule in spec.rules) else ():
        if not envoy_faults.shows_all_headers(config):
            problem = "an approval holds whatever the headers say that Muster is not shown"
            yield Fault((*config.place, "allowed_headers"), problem, "add the pattern {safe_regex: {regex: .+}}")
        body = config.at("with_request_body")
        if body.value and config.get("grpc_service") and not body.get("pack_as_bytes"):
            problem = "Envoy replaces binary parts of a body, so one approval can hold for two bodies"
            yield Fault(body.place, problem, "set pack_as_bytes: true")


def _of_cluster(cluster: Part, holds_requests: bool) -> Iterator[Fault]:
    [limits, *_] = cluster.each("circuit_breakers", "thresholds") or [cluster.at("circuit_breakers")]
    if holds_requests and min(int(limits.get(name) or 0) for name in envoy_configs.BREAKERS) <= DEFAULT_BREAKER:
        problem = f"with more than {DEFAULT_BREAKER:,} open requests to {cluster.get('name')}, further ones get 503"
        remedy = f"set {', '.join(envoy_configs.BREAKERS)} of its thresholds to {envoy_configs.OPEN_REQUESTS}"
        yield Fault((*cluster.place, "circuit_breakers"), problem, remedy)
    addresses = (part.at("socket_address") for part in envoy_parts.walk(cluster, is_dump=False))
    is_chart = any(
        str(each.get("address")).startswith(("muster-gateway.", "muster-gateway-replicas."))
        and each.get("port_value") in CHART_PORTS
        for each in addresses
    )
    if is_chart and not (cluster.get("transport_socket") or cluster.get("transport_socket_matches")):
        problem = "the chart's muster-gateway serves TLS and Envoy connects without it, so every request gets 503"
        yield Fault(
            cluster.place, problem, "print the configuration with `muster-gateway envoy example --muster-ca FILE`"
        )
