"""What Envoy Gateway's own translator makes of deploy/gateway/examples/envoy-gateway.yaml.

    python -m tests.gateway.envoy_gateway.translations      # make envoy-gateway

The translator takes up to 15 minutes of processor time to compile. So its output is kept in `xds.json`, with the digest of the
manifests, and tests run a real Envoy with that. The Lua script is left out of both: a patch copies it unread, so a change to
it needs no new translation.
"""

from __future__ import annotations

import base64
import hashlib
import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from muster_gateway.endpoints import envoy_parts
from tests.testbed import build, versions
from tests.testbed.parts import pki

HERE = Path(__file__).parent
MANIFESTS = HERE.parents[2] / "deploy/gateway/examples/envoy-gateway.yaml"
XDS = HERE / "xds.json"
SERVICES = {"muster-system/muster-gateway": 9450, "ml/chat-picker": 9002, "ml/tools": 8000}
"""Those that the manifests expect."""

KINDS = {"Listener": "listeners", "RouteConfiguration": "routes", "Cluster": "clusters"}


SCRIPT = '"(the script of the manifests)"'


def _script() -> str:
    """Return the script of the manifests as JSON."""
    parts = envoy_parts.of({"items": list(yaml.safe_load_all(MANIFESTS.read_text()))})
    [script] = filter(None, (part.get("inline_string") for part in parts))
    return json.dumps(script)


def digest() -> str:
    """Return the digest of what the manifests say; comments and the script do not count."""
    text = json.dumps(list(yaml.safe_load_all(MANIFESTS.read_text())))
    return hashlib.sha256(text.replace(_script(), SCRIPT).encode()).hexdigest()


def stored() -> Any:
    """Return the translation, with the script."""
    return json.loads(XDS.read_text().replace(SCRIPT, _script()))


def translator() -> Path:
    """Return the translator, which is compiled once."""
    sources = sorted((HERE / "translator").iterdir())
    name = hashlib.sha256(b"".join(path.read_bytes() for path in sources)).hexdigest()[:16]
    program = versions.cache() / "bin" / f"envoy-gateway-{name}" / "translate"
    if not program.exists():
        argv = [build.go_command(), "build", "-trimpath", "-gcflags=all=-N -l -dwarf=false", "-o", program, "."]
        flags = {"CGO_ENABLED": "0", "GOFLAGS": "-buildvcs=false"}
        subprocess.run(argv, cwd=HERE / "translator", env=os.environ | flags, check=True)
    return program


def _objects(folder: Path) -> Iterator[dict[str, Any]]:
    """Yield the manifests, and what they expect in the cluster."""
    authority = pki.Authority(folder)
    pair = authority.issue("agents")
    files = {
        name: base64.b64encode(path.read_bytes()).decode()
        for name, path in (("tls.crt", pair.cert), ("tls.key", pair.key))
    }
    items = [item for item in yaml.safe_load_all(MANIFESTS.read_text()) if item["kind"] != "InferencePool"]

    def core(kind: str, name: str, **content: Any) -> dict[str, Any]:
        namespace, _, name = name.rpartition("/")
        return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": namespace}, **content}

    items += [core("Namespace", name) for name in ("ml", "muster-system", "envoy-gateway-system")]
    items += [
        core("Service", name, spec={"ports": [{"name": "a", "port": port, "protocol": "TCP"}]})
        for name, port in SERVICES.items()
    ]
    for name in ("ml/agents-tls", "envoy-gateway-system/envoy"):
        items.append(core("Secret", name, type="kubernetes.io/tls", data=files))
    items.append(core("ConfigMap", "muster-system/muster-gateway-ca", data={"ca.crt": authority.ca.read_text()}))
    for number, item in enumerate(items):
        if item["kind"] == "Service":
            item["spec"]["clusterIP"] = f"10.96.0.{number}"
        yield item


def _conditions(value: Any, owner: str = "") -> Iterator[str]:
    """Yield the conditions in all statuses as lines."""
    if isinstance(value, list):
        for item in value:
            yield from _conditions(item, owner)
    elif isinstance(value, dict):
        named = value.get("metadata", value).get("name")
        owner = f"{value.get('kind', 'EnvoyPatchPolicy')} {named}" if named and "status" in value else owner
        for condition in value.get("conditions") or ():
            yield f"{owner}: {condition['type']}={condition['status']}: {condition['message']}"
        yield from _conditions(list(value.values()), owner)


def main() -> None:
    """Translate the manifests, and write `xds.json`."""
    with tempfile.TemporaryDirectory() as folder:
        text = yaml.safe_dump_all(_objects(Path(folder)))
    said = json.loads(subprocess.run([translator()], input=text.encode(), stdout=subprocess.PIPE, check=True).stdout)
    kept = {KINDS[kind]: items for name, items in said["xds"].items() if (kind := name.rpartition(".")[2]) in KINDS}
    conditions = sorted(set(_conditions([said["resources"], said["patches"]])))
    text = json.dumps({"manifests": digest(), "conditions": conditions, **kept}, indent=1, sort_keys=True)
    XDS.write_text(text.replace(_script(), SCRIPT) + "\n")
    print(*conditions, sep="\n")


if __name__ == "__main__":
    main()
