"""KEDA's operator and metrics adapter, without the triggers and secret stores that link other services' clients."""

import re
from pathlib import Path

from tests.testbed.controllers import copied_modules

SCALERS = (
    "scaler",
    "external_scaler",
    "cpu_memory_scaler",
    "kubernetes_workload_scaler",
    "kubernetes_resource_scaler",
    "prometheus_scaler",
)
"""The files of its package `scalers` that stay."""

REMOVED = (
    "scaling/resolver/*_handler.go",
    "eventemitter/azure_event_grid_topic_handler.go",
    "eventemitter/cloudevent_http_handler.go",
    "util/ginkgo_reporter.go",
)

RESOLVERS = "scaling/resolver/scale_resolvers.go"
EDITS = (
    (RESOLVERS, r"^(\t+)if triggerAuthSpec\.\w+(Vault|SecretManager|ServicePrincipal) != nil.*?^\1}\n", ""),
    (RESOLVERS, r'^\t"[^"\n]*/scalers/azure"\n', ""),
    (RESOLVERS, r" \|\| !vaultAddressesEqual\(endpoint, endpoint\)", ""),
    (RESOLVERS, r"\Z", 'const DefaultVaultKubernetesAuthTokenFile = ""'),
    (
        "eventemitter/eventemitter.go",
        r"^\tif spec\.Destination\.\w+ != nil {\s+eventHandler, .*?^\t}",
        "_, _ = authParams, podIdentity",
    ),
    ("metricscollector/opentelemetry.go", r"semconv/v1\.43\.0", "semconv/v1.41.0"),
    ("scalers/authentication/authentication_helpers.go", r'^func .*|^\t(\w+ )?"(?!k8s\.io)[^\n]*', ""),
    ("scalers/prometheus_scaler.go", r"^\tif !meta\.PrometheusAuth\.Disabled\(\) {.*?^\t}\n", ""),
    ("scalers/prometheus_scaler.go", r'^\t(corev1 .*?|"(errors|[^"\n]*/(aws|azure|gcp|oauth2|eventreason))")\n', ""),
)
"""Files that call the removed ones, link a client themselves or need a newer library, each with a pattern and its replacement."""


def _trim(source: Path) -> None:
    packages = source / "pkg"
    for path in (path for pattern in REMOVED for path in list(packages.glob(pattern))):
        path.unlink()
    for name, pattern, replacement in EDITS:
        path = packages / name
        path.write_text(re.sub(f"(?ms){pattern}", replacement, path.read_text()))
    _trim_triggers(packages)


def _trim_triggers(packages: Path) -> None:
    """Take the other triggers out of the package and out of the switch that makes them."""
    texts = {path: path.read_text() for path in (packages / "scalers").glob("*.go")}
    for path in texts:
        if path.stem not in SCALERS:
            path.unlink()
    # The one thing that the others have and these need.
    (packages / "scalers" / "metric_type.go").write_text('package scalers\n\nconst externalMetricType = "External"\n')
    kept = "".join(text for path, text in texts.items() if path.stem in SCALERS)
    builder = packages / "scaling" / "scalers_builder.go"
    case = re.compile(r"\tcase [^\n]*:\n(?:\t\t//[^\n]*\n)*\t\treturn scalers\.(\w+)\([^\n]*\n")
    builder.write_text(case.sub(lambda match: match[0] if f"func {match[1]}(" in kept else "", builder.read_text()))


MODULE = copied_modules.Module("keda", "github.com/kedacore/keda/v2", ("operator", "adapter"), "config", _trim)
