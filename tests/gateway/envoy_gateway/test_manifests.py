"""Envoy Gateway accepts the manifests, and `envoy check` its result. tests/gateway/test_chart_chain.py sends requests."""

import yaml

from muster_gateway.endpoints import envoy_configs, envoy_faults, envoy_limits, envoy_parts
from muster_gateway.policies import policy_documents
from tests.gateway.envoy_gateway import translations

XDS = translations.stored()


def test_the_translation_is_of_these_manifests() -> None:
    assert XDS["manifests"] == translations.digest(), "run: make envoy-gateway"


def test_every_policy_and_route_is_accepted() -> None:
    items = yaml.safe_load_all(translations.MANIFESTS.read_text())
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
    assert envoy_configs.token_filter() in [part.value for part in envoy_parts.of(XDS)]
