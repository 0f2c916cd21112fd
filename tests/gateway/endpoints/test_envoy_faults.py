"""Configurations of Envoy: the example has no fault, and each slip in it is found at its place."""

import copy

import orjson
import pytest
import yaml

from muster_gateway import cli, config
from muster_gateway.authorisation import headers
from muster_gateway.commands import envoy
from muster_gateway.endpoints import envoy_configs, envoy_faults, envoy_limits, envoy_parts
from muster_gateway.policies import policy_documents
from tests.gateway.endpoints.bootstraps import PLACES, manager, route

TLS = envoy_configs.ClientCertificates("/svid/chain.pem", "/svid/key.pem", "/svid/roots.pem")
ONE_HOOK = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES, tls=TLS, log_file="/dev/stdout"))
BY_STREAM = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES, hint="ext_proc"))


def filters(config):
    return {entry["name"]: entry["typed_config"] for entry in manager(config)["http_filters"]}


def moved(config, name, position):
    entries = manager(config)["http_filters"]
    entry = next(entry for entry in entries if entry["name"] == name)
    entries.remove(entry)
    entries.insert(position, entry)


def trust_tokens(config):
    jwt = {"@type": "type.googleapis.com/envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication"}
    manager(config)["http_filters"].insert(1, {"name": "jwt", "typed_config": jwt})


def reach_anything(config):
    cluster = config["static_resources"]["clusters"][0]
    cluster |= {"type": "ORIGINAL_DST", "original_dst_lb_config": {"use_http_header": True}}
    filters(config)["picker"]["failure_mode_allow"] = True


def forget(name, *place):
    """Return a slip that leaves out a field of a filter."""

    def slip(config):
        value = filters(config)[name]
        for key in place[:-1]:
            value = value[key]
        del value[place[-1]]

    return slip


def unnamespaced(name, which):
    return lambda config: filters(config)[name]["metadata_options"][which]["untyped"].pop(0)


def keep_test_header(config):
    filters(config)["strip"]["mutations"]["request_mutations"].pop()


SLIPS = [
    (unnamespaced("picker", "forwarding_namespaces"), "the picker does not get the hint"),
    (unnamespaced("picker", "receiving_namespaces"), "Envoy drops what the picker chose"),
    (lambda config: moved(config, "picker", 2), "the picker chooses before there is a hint"),
    (lambda config: moved(config, "picker", 1), "the picker chooses before the request is authorised"),
    (
        lambda config: moved(config, "strip", 3),
        "clients can set headers that steer or identify: x-muster-*, x-gateway-*",
    ),
    (keep_test_header, "clients can set headers that steer or identify: test-epp-endpoint-selection"),
    (lambda config: filters(config)["picker"].update(failure_mode_allow=True), "requests pass without it"),
    (lambda config: filters(config)["authorisation"].update(failure_mode_allow=True), "requests pass without it"),
    (forget("authorisation", "status_on_error"), "an outage is answered with 403"),
    (forget("picker", "status_on_error"), "an outage is answered with 500"),
    (forget("authorisation", "grpc_service", "timeout"), "the default timeout of 0.2 s"),
    (trust_tokens, "claims of tokens that Envoy verifies don't reach the authorisation"),
    (lambda config: route(config)["route"].pop("timeout"), "an answer that streams for more than 15 s is cut"),
    (lambda config: route(config).pop("typed_per_filter_config"), "the authorisation does not know the route's pool"),
    (lambda config: manager(config)["common_http_protocol_options"].pop("headers_with_underscores_action"), "X_Muster"),
    (lambda config: manager(config).update(upgrade_configs=[{"upgrade_type": "websocket"}]), "get no answer"),
    (lambda config: moved(config, "new-endpoints", 3), "can reach a new pod of another tenant"),
    (reach_anything, "clients can reach any address through this cluster"),
]
HEADER_SLIPS = [
    (lambda config: moved(config, "hint", 1), "the hint is read before the authorisation gives it"),
    (lambda config: route(config).pop("typed_per_filter_config"), "more than 8 KiB"),
    (
        lambda config: filters(config)["hint"]["request_rules"][0]["on_header_present"].pop("encode"),
        "does not understand",
    ),
    (lambda config: manager(config)["http_filters"].pop(2), "no filter gives the picker a hint"),
    (
        lambda config: manager(config).update(forward_client_cert_details="APPEND_FORWARD"),
        "clients can name any identity",
    ),
    (
        lambda config: manager(config)["common_http_protocol_options"].pop("max_connection_duration"),
        "a connection goes on after its client certificate has expired",
    ),
    (forget("authorisation", "grpc_service", "initial_metadata"), "Envoy sends no key"),
]
STREAM_SLIPS = [
    (unnamespaced("hint", "forwarding_namespaces"), "the hook for hints does not know the tenant"),
    (unnamespaced("hint", "receiving_namespaces"), "Envoy drops the hint"),
    (lambda config: moved(config, "hint", 1), "the hint is asked for before the tenant is known"),
]


OVER_HTTP = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES, over_http=(("127.0.0.1", 9451),)))


CHART = {"workers": (("muster-gateway.muster-system.svc", 9460),), "mcp_servers": (("tools.ml", 80),)}
WITH_MCP = envoy_configs.bootstrap(
    envoy_configs.Gateway(**PLACES | CHART, muster_tls=envoy_configs.MusterTls("ca", "m"))
)
NO_POOL = envoy_configs.bootstrap(envoy_configs.Gateway(**PLACES | {"pool": "", "picker": None}))
SPEC = policy_documents.PolicySpec.model_validate(
    {
        "tenants": [{"name": "a", "tokensPerMinute": 5, "budget": {"gpuHours": 1}}],
        "rules": [{"name": "all", "when": "true", "approval": {}}],
    }
)


@pytest.mark.parametrize("config", [ONE_HOOK, BY_STREAM, OVER_HTTP, WITH_MCP, NO_POOL])
def test_the_example_has_no_fault(config):
    assert envoy_faults.faults(config, reads_body=True) + envoy_limits.faults(config, SPEC) == []


def cluster(config, name):
    return next(each for each in config["static_resources"]["clusters"] if each["name"] == name)


def log_config(config):
    return manager(config)["access_log"][0]["typed_config"]["common_config"]


def forget_served(config):
    del cluster(config, "models")["load_balancing_policy"]["policies"][0]["typed_extension_config"]["typed_config"][
        "selected_host_key"
    ]


@pytest.mark.parametrize(
    ("slip", "problem"),
    [
        (lambda config: cluster(config, "picker").pop("circuit_breakers"), "1,024"),
        (lambda config: cluster(config, "models").pop("circuit_breakers"), "1,024"),
        (lambda config: cluster(config, "muster").pop("transport_socket"), "serves TLS"),
        (lambda config: manager(config).pop("stream_idle_timeout"), "after 300 s"),
        (lambda config: manager(config).update(path_with_escaped_slashes_action="REJECT_REQUEST"), "%2F"),
        (lambda config: manager(config).update(access_log=[]), "no budget can refuse"),
        (lambda config: manager(config).pop("access_log_options"), "only the last minute"),
        (lambda config: manager(config)["http_filters"].pop(-2), "counts tokens"),
        (
            lambda config: filters(config)["authorisation"]["with_request_body"].update(max_request_bytes=1 << 20),
            "picture",
        ),
        (lambda config: filters(config)["authorisation"]["with_request_body"].pop("pack_as_bytes"), "binary"),
        (
            lambda config: filters(config)["authorisation"].update(allowed_headers={"patterns": [{"exact": "a"}]}),
            "approval",
        ),
        (lambda config: filters(config)["strip"]["mutations"]["request_mutations"].pop(-2), "compressed"),
        (lambda config: manager(config)["access_log"][0].update(filter={"runtime_filter": {}}), "sampled"),
        (lambda config: manager(config)["access_log"][0].update(filter={"status_code_filter": {}}), "filtered"),
        (
            lambda config: filters(config)["tokens"]["default_source_code"].update(inline_string="muster.usage"),
            "script",
        ),
        (lambda config: log_config(config).pop("buffer_size_bytes"), "only 16384 bytes"),
        (lambda config: log_config(config).update(buffer_size_bytes="262144"), "only 262144 bytes"),
        (lambda config: log_config(config).update(buffer_size_bytes=64 << 20), "longer message"),
        (lambda config: log_config(config).update(buffer_flush_interval="90s"), "too late"),
        (forget_served, "x-gateway-destination-endpoint-served"),
    ],
)
def test_what_does_not_suit_inference_or_loses_the_accounts_is_found(slip, problem):
    changed = copy.deepcopy(WITH_MCP)
    slip(changed)
    [fault] = envoy_limits.faults(changed, SPEC)
    assert problem in fault.problem


@pytest.mark.parametrize(
    ("config", "slip", "problem"),
    [(ONE_HOOK, *slip) for slip in SLIPS + HEADER_SLIPS] + [(BY_STREAM, *slip) for slip in SLIPS + STREAM_SLIPS],
)
def test_each_slip_is_found(config, slip, problem):
    changed = copy.deepcopy(config)
    slip(changed)
    assert any(problem in fault.problem for fault in envoy_faults.faults(changed)), envoy_faults.faults(changed)


def test_weights_beside_a_picker_are_noted():
    changed = copy.deepcopy(ONE_HOOK)
    [locality] = cluster(changed, "models")["load_assignment"]["endpoints"]
    locality["lb_endpoints"] = [locality["lb_endpoints"][0] | {"load_balancing_weight": weight} for weight in (9, 1)]
    assert (len(envoy_limits.notes(ONE_HOOK)), len(envoy_limits.notes(changed))) == (0, 1)


def test_camel_case_is_read_as_envoy_reads_it():
    def camel(value):
        if isinstance(value, dict):
            return {envoy_parts.camel(key) if "." not in key else key: camel(item) for key, item in value.items()}
        return [camel(item) for item in value] if isinstance(value, list) else value

    assert envoy_faults.faults(camel(ONE_HOOK)) == []


def test_the_command_says_where_a_fault_is(tmp_path, capsys):
    changed = copy.deepcopy(ONE_HOOK)
    filters(changed)["picker"]["failure_mode_allow"] = True
    file = tmp_path / "envoy.yaml"
    file.write_text(yaml.safe_dump(changed, sort_keys=False))
    line = [i for i, text in enumerate(file.read_text().splitlines(), 1) if "failure_mode_allow: true" in text]
    assert cli.main(["envoy", "check", str(file)]) == 1
    place = "static_resources.listeners[0].filter_chains[0].filters[0].typed_config.http_filters[3].typed_config"
    assert capsys.readouterr().out == (
        f"{file}, line {line[0]}, field {place}.failure_mode_allow: while its server is unreachable, requests pass "
        "without it; set failure_mode_allow: false\n"
    )


def test_rules_about_models_need_an_envoy_that_shows_bodies(tmp_path, capsys):
    changed = copy.deepcopy(ONE_HOOK)
    del filters(changed)["authorisation"]["with_request_body"]
    file, policy = tmp_path / "envoy.yaml", tmp_path / "policy.yaml"
    file.write_text(yaml.safe_dump(changed))
    head = "{apiVersion: muster.dev/v1alpha1, kind: GatewayPolicy, metadata: {name: p}, spec: {rules: [{name: r, when: "
    codes = []
    for rule in ('request.path == "/"', 'request.model == "m"'):
        policy.write_text(f"{head}'{rule}'}}]}}}}")
        codes.append(cli.main(["envoy", "check", str(file), "--policy", str(policy)]))
    assert codes == [0, 1] and "rules about models and tools don't hold" in capsys.readouterr().out


def hide(name):
    def slip(config):
        patterns = filters(config)["authorisation"]["allowed_headers"]["patterns"]
        patterns[:] = [{"exact": shown} for shown in envoy_configs.BODY_HEADERS if shown != name]

    return slip


def test_rules_about_models_need_all_of_a_body_and_its_headers():
    places = PLACES | {"picker": None, "over_http": (("127.0.0.1", 9451),)}
    large = envoy_configs.bootstrap(envoy_configs.Gateway(**places, body_bytes=8 << 20))
    manager(large)["upgrade_configs"] = [{"upgrade_type": "websocket"}]
    assert envoy_faults.faults(large, reads_body=True) == []
    for slip, problem in (
        (lambda config: config["static_resources"]["listeners"][0].pop("per_connection_buffer_limit_bytes"), "413"),
        (hide("content-type"), "refuse all forms"),
        (hide("upgrade"), "WebSockets pass rules about models"),
    ):
        changed = copy.deepcopy(large)
        slip(changed)
        [fault] = envoy_faults.faults(changed, reads_body=True)
        assert problem in fault.problem


def test_a_dump_of_the_admin_interface_is_read(tmp_path, capsys):
    dump = {
        "configs": [
            {"@type": "type.googleapis.com/envoy.admin.v3.BootstrapConfigDump", "bootstrap": {"filters": "seen twice"}},
            {
                "@type": "type.googleapis.com/envoy.admin.v3.ListenersConfigDump",
                "static_listeners": [{"listener": ONE_HOOK["static_resources"]["listeners"][0]}],
            },
        ]
    }
    file = tmp_path / "dump.json"
    file.write_bytes(orjson.dumps(dump))
    assert cli.main(["envoy", "check", str(file)]) == 0
    assert capsys.readouterr().out == f"{file}: no fault\n"


def test_what_is_no_gateway_has_a_fault(tmp_path):
    file = tmp_path / "x.yaml"
    file.write_text("a: 1")
    assert cli.main(["envoy", "check", str(file)]) == 1
    file.write_text("a: [")
    assert cli.main(["envoy", "check", str(file)]) == 2


def test_the_printed_example_is_right(tmp_path, capsys):
    arguments = [
        "--server",
        "10.0.0.1:8000",
        "--server",
        "[fd00::1]:8000",
        "--picker",
        "epp.ml:9002",
        "--pool",
        "ml/chat",
    ]
    assert cli.main(["envoy", "example", *arguments]) == 0
    text = capsys.readouterr().out
    assert envoy_faults.faults(yaml.safe_load(text)) == []
    assert "address: fd00::1" in text and "pool: ml/chat" in text
    assert cli.main(["envoy", "example", *arguments, "--worker", "9460"]) == 2


def test_the_example_needs_neither_pool_nor_picker_and_finds_the_chart(capsys):
    assert cli.main(["envoy", "example", "--server", "tools.ml:80", "--muster-ca", "ca.crt"]) == 0
    printed = yaml.safe_load(capsys.readouterr().out)
    assert "hint" not in filters(printed) and "address: muster-gateway-replicas.muster-system.svc" in yaml.dump(printed)
    assert "http_service" in filters(printed)["authorisation"]
    assert cli.main(["envoy", "example", "--server", "tools.ml:80", "--picker", "epp:9002"]) == 2


@pytest.mark.parametrize("flags", [[], ["--new-connections"]])
def test_only_model_servers_get_new_connections_and_only_on_request(capsys, flags):
    assert cli.main(["envoy", "example", "--server=chat.ml:80", "--mcp-server=tools.ml:80", *flags]) == 0
    printed = yaml.safe_load(capsys.readouterr().out)
    clusters = printed["static_resources"]["clusters"]
    limited = [each["name"] for each in clusters if "max_requests_per_connection: 1\n" in yaml.dump(each)]
    assert limited == (["models"] if flags else [])
    assert envoy_faults.faults(printed) == []


def test_the_example_knows_the_workers_of_a_plain_start():
    settings = config.Config(policy="policy.yaml")
    assert [port for _, port in envoy.WORKERS] == [settings.own_port(number) for number in range(settings.workers)]


def test_envoy_removes_what_the_authorisation_calls_steering():
    assert set(envoy_configs.STEERING) == set(headers.STEERING)
    mutations = filters(ONE_HOOK)["strip"]["mutations"]["request_mutations"]
    assert set(headers.ALSO_STEERING) == {each["remove"] for each in mutations if "remove" in each}
    assert headers.ENDPOINTS == envoy_configs.ENDPOINTS_HEADER
