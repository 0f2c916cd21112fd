"""Write a support bundle: diagnostic data about an installation, with credentials redacted.

Secrets and ConfigMaps are never read. Fields that often hold secrets are removed from other objects: environment
values, last-applied annotations and certificates. Anything resembling a token or key is redacted from all text.
"""

import datetime
import io
import re
import tarfile
from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Any

import orjson

from scheduler.common import scheduler_client
from scheduler.common.apiserver import client, errors, paths
from scheduler.controller.documents import registry
from scheduler.core.model import names
from scheduler.kubectl import health_checks
from scheduler.programs.installation import connections
from scheduler.programs.installation.findings import Finding

LOG_LINES = 5000
REMOVED = "REMOVED"

OBJECTS = {
    "nodes": ("v1", "nodes", False),
    "pods": ("v1", "pods", True),
    "events": ("events.k8s.io/v1", "events", True),
    "deployments": ("apps/v1", "deployments", True),
    "daemonsets": ("apps/v1", "daemonsets", True),
    "statefulsets": ("apps/v1", "statefulsets", True),
    "leases": ("coordination.k8s.io/v1", "leases", True),
    "gangplacements": (names.API_VERSION, names.PLURAL, False),
    **{each.plural: (names.API_VERSION, each.plural, False) for each in registry.RESOURCES.values()},
    "resourceslices": (paths.RESOURCE, "resourceslices", False),
    "deviceclasses": (paths.RESOURCE, "deviceclasses", False),
    "devicetaintrules": (paths.RESOURCE, "devicetaintrules", False),
    "webhooks": (*connections.WEBHOOKS, False),
}
"""Maps each file name to (API version, plural resource, whether to list only Muster's namespace)."""

ANSWERS = ("/explain/top?limit=5000", "/explain/topology", "/explain/gangs?limit=5000")

KEPT_VARIABLES = re.compile(r"MUSTER_(?!.*(TOKEN|PASSWORD|SECRET_KEY|CREDENTIAL))")
"""Environment variables that are not redacted: Muster's settings contain at most the paths of secret files."""

NAMED = (
    rb"(?i:(?:password|passwd|passphrase|pwd|token|secret|credentials?|signature|(?<=[?&])sig"
    rb"|(?<![a-z])(?:auth|bearer|pass|pat|salt)"
    rb"|(?:access|account|api|client|encryption|licen[cs]e|master|private|shared|signing)[_-]?key)"
    rb"(?:[._-]?(?:access|base|data|hash|key|value))*)"
)
"""Matches the endings of names that indicate a secret value."""

QUOTE = rb"(?:\\*[\"'])?"
"""Matches an optional quote, which is backslash-escaped in JSON embedded in a string."""

SECRETS = re.compile(
    rb"-----BEGIN [A-Z ]+-----.*?-----END [A-Z ]+-----"
    rb"|eyJ[\w-]{8,}\.[\w-]{8,}\.[\w-]*"  # JSON web tokens
    rb"|\beyJ[\w+/-]{16,}=*"  # base64-encoded JSON, such as registry passwords
    # Tokens of Hugging Face, GitHub, GitLab, NVIDIA, OpenAI, Slack, Google, Vault, npm and PyPI. Requiring a capital
    # letter spares Kubernetes object names.
    rb"|(?<![\w-])(?:hf_|gh[a-z]_|github_pat_|glpat-|nvapi-|sk-|xox[a-z]-|AIza|hv[bs]\.|npm_|pypi-)"
    rb"(?=[\w-]*[A-Z])[\w-]{16,}"
    rb"|\bA[KS]IA[A-Z0-9]{16}\b"
    rb"|(?:(?<=://hooks\.slack\.com/)|(?<=/api/webhooks/)|(?<=/webhookb2/))[\w/@-]+"
    rb"|(?i:(?<=bearer )|(?<=basic ))[\w.~+/=-]{8,}"
    rb"|(?<=://)[^/\s\"']{1,400}(?=@)"  # a URL's user and password, or token
    rb"|(?P<header>(?i:authorization|cookie)(?:\\*[\"'])?\s*[=:]\s*(?:\\*[\"'])?)[^\s\"'\\{}\[\]][^\n\"'\\]*"
    # An environment variable has its secret in a separate `value` field.
    rb"|(?P<key>" + NAMED + QUOTE + rb"(?:,?\s*" + QUOTE + rb"value" + QUOTE + rb")?\s*[=:]\s*"
    rb"|--[\w-]{0,40}" + NAMED + rb"(?:[\"'],\s*|\s+)(?![\"']?-))"
    rb"(?:(?P<quote>\\*[\"'])(?:(?!(?P=quote))(?:\\[^\n]|[^\n\\]))+"
    rb"|(?!(?:true|false|null)\b)[^\s\"',&\\{}\[\]]+)",
    re.DOTALL,
)


async def write(path: Path, examined: health_checks.Examined, findings: Iterable[Finding]) -> list[str]:
    """Write a support bundle as .tar.gz, and return the items that could not be collected, each with its error."""
    missing: list[str] = []
    with tarfile.open(path, "w:gz") as archive:
        _add(archive, "findings.json", [asdict(finding) for finding in findings])
        async for name, content in _contents(examined, missing):
            _add(archive, name, content)
        _add(archive, "missing.json", missing)
    return missing


async def _contents(examined: health_checks.Examined, missing: list[str]) -> AsyncIterator[tuple[str, Any]]:
    api = examined.api
    for name, (version, plural, is_own) in OBJECTS.items():
        try:
            items, _ = await api.list(paths.of(version, plural, examined.namespace if is_own else ""))
        except errors.FAILED as error:
            missing.append(f"{name}: {error}")
            continue
        yield f"objects/{name}.json", [cleaned(item) for item in items]
        if name == "pods":
            for item in items:
                async for log in _logs(api, item, missing):
                    yield log
    for path in ANSWERS:
        try:
            yield f"scheduler{path.partition('?')[0]}.json", await examined.ask(path)
        except (scheduler_client.Unreachable, scheduler_client.Refused) as problem:
            missing.append(f"{path}: {problem}")


async def _logs(api: client.Client, pod: Mapping[str, Any], missing: list[str]) -> AsyncIterator[tuple[str, bytes]]:
    """Yield (file name, log tail) for each container of a Muster pod, plus the previous log after a restart."""
    metadata = pod["metadata"]
    if metadata.get("labels", {}).get("app.kubernetes.io/name") not in health_checks.PARTS:
        return
    restarts = {
        each["name"]: each.get("restartCount", 0) for each in pod.get("status", {}).get("containerStatuses") or ()
    }
    path = paths.of("v1", "pods", metadata["namespace"], metadata["name"], "log")
    for container in pod["spec"]["containers"]:
        for previous in ("false", "true") if restarts.get(container["name"]) else ("false",):
            params = {"container": container["name"], "tailLines": str(LOG_LINES), "previous": previous}
            name = f"logs/{metadata['name']}/{container['name']}{'-before' if previous == 'true' else ''}.log"
            try:
                yield name, await api.request("GET", path, params=params)
            except errors.FAILED as error:
                missing.append(f"{name}: {error}")


def cleaned(item: Any) -> Any:
    """Return an object without the fields that may hold secrets."""
    if isinstance(item, list):
        return [cleaned(each) for each in item]
    if not isinstance(item, dict):
        return item
    left: dict[str, Any] = {}
    for key, value in item.items():
        if key in ("managedFields", "kubectl.kubernetes.io/last-applied-configuration"):
            continue
        if key == "env" and isinstance(value, list):
            value = [_variable(each) for each in value]
        left[key] = REMOVED if key == "caBundle" else cleaned(value)
    return left


def _variable(variable: Any) -> Any:
    if not isinstance(variable, dict) or "value" not in variable or KEPT_VARIABLES.match(str(variable.get("name"))):
        return variable
    return variable | {"value": REMOVED}


def without_secrets(data: bytes) -> bytes:
    """Replace everything that looks like a token, key or password with `REMOVED`."""

    def removed(match: re.Match[bytes]) -> bytes:
        return b"".join(match[part] or b"" for part in ("header", "key", "quote")) + REMOVED.encode()

    return SECRETS.sub(removed, data)


def _add(archive: tarfile.TarFile, name: str, content: Any) -> None:
    """Add `content` to the archive with secrets redacted, encoded as JSON unless it is bytes."""
    data = content if isinstance(content, bytes) else orjson.dumps(content, option=orjson.OPT_INDENT_2)
    data = without_secrets(data)
    entry = tarfile.TarInfo(f"muster-support/{name}")
    entry.size, entry.mtime = len(data), int(datetime.datetime.now(datetime.UTC).timestamp())
    archive.addfile(entry, io.BytesIO(data))
