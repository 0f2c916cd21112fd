"""`envoy check` reports configurations in which another pool can answer than the authorised one."""

import copy

import pytest

from muster_gateway.endpoints import envoy_configs, envoy_faults, envoy_limits, envoy_parts
from tests.gateway.endpoints.bootstraps import PLACES, manager, route

FILTERS = f"{envoy_configs.TYPES}.filters.http"
BY_BODY = {"@type": f"{FILTERS}.lua.v3.Lua", "default_source_code": {"inline_string": "-- sets x-model"}}
PROCESSOR = {"@type": f"{FILTERS}.ext_proc.v3.ExternalProcessor"}
WASM = {"@type": f"{FILTERS}.wasm.v3.Wasm"}


def two_pools(header="x-model", **settings):
    config = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES, **settings))
    other = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES | {"pool": "ml/code"}, **settings))
    second = route(other) | {"match": {"prefix": "/", "headers": [{"name": header, "present_match": True}]}}
    manager(config)["route_config"]["virtual_hosts"][0]["routes"].insert(0, second)
    return config


def problems(config):
    return [fault.problem for fault in envoy_faults.faults(config) + envoy_limits.faults(config)]


def is_reported(config):
    return any("can change the route" in problem for problem in problems(config))


@pytest.mark.parametrize("settings", [{}, {"over_http": (("127.0.0.1", 9451),)}, {"hint": "ext_proc"}])
@pytest.mark.parametrize(
    ("router", "position", "expected"),
    [
        (BY_BODY, 2, True),
        (PROCESSOR, 2, True),
        (WASM, 2, True),
        (BY_BODY, 1, False),  # before the authorisation
        (BY_BODY | {"clear_route_cache": False}, 2, False),
        (PROCESSOR | {"route_cache_action": "RETAIN"}, 2, False),
    ],
)
def test_a_filter_that_changes_the_route_after_the_check(router, position, expected, settings) -> None:
    config = two_pools(**settings)
    assert problems(config) == []
    manager(config)["http_filters"].insert(position, {"name": "by-model", "typed_config": router})
    assert is_reported(config) == expected


def test_an_earlier_filter_counts_if_routes_select_the_check() -> None:
    config = two_pools()
    manager(config)["http_filters"][1]["disabled"] = True
    manager(config)["http_filters"].insert(1, {"name": "by-model", "typed_config": BY_BODY})
    assert is_reported(config)


def test_a_picker_can_change_a_route_that_matches_our_headers() -> None:
    assert is_reported(two_pools(header="x-muster-tenant"))


def test_a_dump_hides_the_values_of_context_extensions() -> None:
    config = two_pools()
    route(config)["route"]["cluster"] = "code"
    for part in envoy_parts.of(config):
        if context := part.get("context_extensions"):
            context.update(dict.fromkeys(context, "[redacted]"))
    assert problems(config) == []
    manager(config)["http_filters"].insert(2, {"name": "by-model", "typed_config": BY_BODY})
    assert is_reported(config)


def test_a_route_to_several_clusters() -> None:
    config = two_pools()
    route(config)["route"] = {"cluster_header": "x-pool", "timeout": "0s"}
    assert problems(config) == [
        "requests are authorised for pool ml/code, but the route can send them to several clusters"
    ]


def test_a_listener_for_statistics_is_not_judged() -> None:
    config = two_pools()
    listeners = config["static_resources"]["listeners"]
    listeners.append(copy.deepcopy(listeners[0]))
    stats = listeners[1]["filter_chains"][0]["filters"][0]["typed_config"]
    stats["http_filters"] = stats["http_filters"][-1:]
    stats["route_config"]["virtual_hosts"][0]["routes"] = [{"match": {"path": "/stats"}, "route": {"cluster": "stats"}}]
    config["static_resources"]["clusters"].append({"name": "stats", "connect_timeout": "1s"})
    assert problems(config) == []
