"""What Envoy Gateway's own translator makes of envoy-gateway.yaml and second-pool.yaml in deploy/gateway/examples.

    python -m tests.gateway.envoy_gateway.translations      # make envoy-gateway

The translator takes minutes to compile. So its output is kept in `xds.json`, with the digest of the manifests, and tests run
a real Envoy with that. The Lua scripts are left out of both: a patch copies them unread, so a change to one needs no new
translation.
"""

import base64
import hashlib
import json
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import yaml

from muster_gateway.endpoints import envoy_parts
from tests.gateway.envoy_gateway import programs
from tests.testbed.parts import pki

HERE = Path(__file__).parent
MANIFESTS = [HERE.parents[2] / f"deploy/gateway/examples/{name}.yaml" for name in ("envoy-gateway", "second-pool")]
XDS = HERE / "xds.json"
SERVICES = {
    "muster-system/muster-gateway-replicas": 9450,
    "ml/chat-epp": 9002,
    "ml/code-epp": 9002,
    "ml/tools": 8000,
}
"""Those that the manifests expect."""

KINDS = {"Listener": "listeners", "RouteConfiguration": "routes", "Cluster": "clusters"}


def objects() -> list[dict[str, Any]]:
    """Return the objects of the manifests, with the second pool."""
    return [item for path in MANIFESTS for item in yaml.safe_load_all(path.read_text())]


def _scripts() -> dict[str, str]:
    """Return each script of the manifests as JSON, by the text that stands for it."""
    scripts = filter(None, (part.get("inline_string") for part in envoy_parts.of({"items": objects()})))
    return {f'"(script {number})"': json.dumps(script) for number, script in enumerate(dict.fromkeys(scripts))}


def _without_scripts(text: str) -> str:
    for name, script in _scripts().items():
        text = text.replace(script, name)
    return text


def digest() -> str:
    """Return the digest of what the manifests say; comments and scripts do not count."""
    return hashlib.sha256(_without_scripts(json.dumps(objects())).encode()).hexdigest()


def stored() -> Any:
    """Return the translation, with the scripts."""
    text = XDS.read_text()
    for name, script in _scripts().items():
        text = text.replace(name, script)
    return json.loads(text)


def _objects(folder: Path) -> Iterator[dict[str, Any]]:
    """Yield the manifests, and what they expect in the cluster."""
    authority = pki.Authority(folder)
    pair = authority.issue("agents")
    files = {
        name: base64.b64encode(path.read_bytes()).decode()
        for name, path in (("tls.crt", pair.cert), ("tls.key", pair.key))
    }
    items = objects()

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


def _annotate(routes: Any) -> None:
    """Add the annotations of HTTPRoutes as the controller does. The translator's reader of files drops them."""
    named = {item["metadata"]["name"]: item["metadata"] for item in objects() if item["kind"] == "HTTPRoute"}
    for part in envoy_parts.of(routes):
        if part.get("kind") == "HTTPRoute" and (annotations := named[part.get("name")].get("annotations")):
            part.value["annotations"] = {key.partition("/")[2]: value for key, value in annotations.items()}


def main() -> None:
    """Translate the manifests, and write `xds.json`."""
    with tempfile.TemporaryDirectory() as folder:
        text = yaml.safe_dump_all(_objects(Path(folder)))
    argv = [programs.ENVOY_GATEWAY.path(), "translate"]
    said = json.loads(subprocess.run(argv, input=text.encode(), stdout=subprocess.PIPE, check=True).stdout)
    kept = {KINDS[kind]: items for name, items in said["xds"].items() if (kind := name.rpartition(".")[2]) in KINDS}
    _annotate(kept["routes"])
    conditions = sorted(set(_conditions([said["resources"], said["patches"]])))
    text = json.dumps({"manifests": digest(), "conditions": conditions, **kept}, indent=1, sort_keys=True)
    XDS.write_text(_without_scripts(text) + "\n")
    print(*conditions, sep="\n")


if __name__ == "__main__":
    main()
