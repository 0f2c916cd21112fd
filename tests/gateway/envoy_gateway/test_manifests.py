"""Envoy Gateway accepts the manifests, and `envoy check` its result. tests/gateway/test_chart_chain.py sends requests."""

import json

import pytest

from muster_gateway import cli
from muster_gateway.endpoints import envoy_configs, envoy_faults, envoy_limits, envoy_parts
from muster_gateway.policies import policy_documents
from tests.gateway.envoy_gateway import translations

XDS = translations.stored()


def test_the_translation_is_of_these_manifests() -> None:
    assert XDS["manifests"] == translations.digest(), "run: make envoy-gateway"


def test_every_policy_and_route_is_accepted() -> None:
    items = translations.objects()
    named = [
        f"{item['kind']} {item['metadata']['name']}" for item in items if item["kind"].endswith(("Policy", "Route"))
    ]
    said = "\n".join(XDS["conditions"])
    assert [name for name in named if f"{name}: Accepted=True" not in said] == []
    assert "=False" not in said and "EnvoyPatchPolicy agents: Programmed=True" in said


def test_the_result_has_no_fault_and_counts_tokens_as_the_printed_configuration_does() -> None:
    spec = {"tenants": [{"name": "a", "tokensPerMinute": 5}], "rules": [{"name": "a", "when": "true", "approval": {}}]}
    policy = policy_documents.PolicySpec.model_validate(spec)
    assert envoy_faults.faults(XDS, reads_body=True) + envoy_limits.faults(XDS, policy) == []
    values = [part.value for part in envoy_parts.of(XDS)]
    for lua in (envoy_configs.token_filter(), envoy_configs.guard_filter(), envoy_configs.hint_filter()):
        assert lua in values


@pytest.mark.regression
def test_envoy_check_reports_envoy_gateways_own_log_buffer_and_notes_ignored_weights(tmp_path, capsys) -> None:
    xds, file = translations.stored(), tmp_path / "dump.json"
    file.write_text(json.dumps(xds))
    assert cli.main(["envoy", "check", str(file)]) == 0
    noted = [line for line in capsys.readouterr().out.splitlines() if "weighted backends" in line]
    assert len(noted) == 2 and "ml/tools" not in str(noted)
    forget("buffer_size_bytes")(xds)
    file.write_text(json.dumps(xds))
    assert cli.main(["envoy", "check", str(file)]) == 1
    assert "Envoy drops their records" in capsys.readouterr().out


def filters(xds):
    return xds["listeners"][-1]["filter_chains"][0]["filters"][0]["typed_config"]["http_filters"]


def without(name):
    return lambda xds: filters(xds).remove(next(each for each in filters(xds) if each["name"] == name))


def forget(field):
    return lambda xds: [part.value.pop(field, None) for part in envoy_parts.of(xds)]


def add_router(position):
    router = {"name": "by-body", "typed_config": {"@type": f"{envoy_configs.TYPES}.filters.http.wasm.v3.Wasm"}}
    return lambda xds: filters(xds).insert(position, router)


def override_security_policy(xds):
    for route in xds["routes"][0]["virtual_hosts"][0]["routes"]:
        if "/tools/" in route["name"]:
            del route["typed_per_filter_config"]


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (add_router(-3), None),
        (add_router(-1), "can change the route after it was compared"),
        (without("envoy-gateway"), "no filter compares a request's final route"),
        (without("muster-confirmation"), "can reach a new pod of another tenant"),
        (without("muster-hint-chat"), "no filter gives the picker a hint"),
        (forget("route_metadata_context_namespaces"), "does not see the annotation"),
        (override_security_policy, "Muster is not asked about this route"),
        (forget("annotations"), "does not know the route's pool"),
    ],
)
def test_envoy_check_notices_what_lets_another_pool_answer(change, problem) -> None:
    xds = translations.stored()
    change(xds)
    problems = "\n".join(fault.problem for fault in envoy_faults.faults(xds))
    assert problem in problems if problem else not problems
