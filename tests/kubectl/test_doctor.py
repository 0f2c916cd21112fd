"""``kubectl muster doctor`` before an installation with faults, and what its support bundle holds."""

import tarfile
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import orjson
import pytest

from scheduler.common.apiserver import paths
from scheduler.kubectl import support_bundles
from tests.kubectl import plugin
from tests.support import live
from tests.testbed.machine import ports

SPACE, NODE = "muster-system", "sim-b00-r00-n00"
TOKEN = "eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJzeXN0ZW0ifQ.c2lnbmF0dXJl"


def pod(name: str, part: str, ready: bool, **status: Any) -> dict[str, Any]:
    """Return a pod of Muster's, with a secret in each place where people have put some."""
    variables = [{"name": "MUSTER_PATIENCE_S", "value": "600"}, {"name": "DATABASE", "value": "hunter2"}]
    container = {"name": "main", "image": f"registry.test/{part}:0.1.0", "env": variables}
    metadata = {"name": name, "labels": {"app.kubernetes.io/name": part}, "annotations": {"note": f"Bearer {TOKEN}"}}
    state = {"conditions": [{"type": "Ready", "status": str(ready)}], **status}
    return {"metadata": metadata, "spec": {"containers": [container], "nodeName": NODE}, "status": state}


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path, "hgx-h100=2") as cluster:
        await cluster.api.create("/api/v1/namespaces", {"metadata": {"name": SPACE}})
        yield cluster


async def add(home: live.Cluster, *pods: dict[str, Any]) -> None:
    for item in pods:
        await home.api.create(paths.of("v1", "pods", SPACE), item)
        path = paths.of("v1", "pods", SPACE, item["metadata"]["name"], "status")
        await home.api.patch(path, {"status": item["status"]})


async def examine(home: live.Cluster, *more: str | Path) -> tuple[int, dict[str, dict[str, str]]]:
    """Return the exit code, and the findings by subject, the first of each."""
    port = ports.one()
    await home.start(port=port)
    where = ("--kubeconfig", home.kubeconfig, "--server", f"http://127.0.0.1:{port}")
    said = await plugin.call("doctor", "-o", "json", *where, *more)
    assert said.err == ""
    findings = said.json["findings"]
    return said.code, {finding["subject"]: finding for finding in reversed(findings)}


async def test_each_fault_is_named_with_its_remedy(home: live.Cluster) -> None:
    waiting = {"state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such image"}}}
    lost = pod("muster-dra-driver-x", "muster-dra-driver", False, containerStatuses=[waiting | {"name": "main"}])
    await add(home, pod("muster-scheduler-a", "muster-scheduler", True), lost)
    await home.create(live.pod("odd", "odd", 1, required_level="continent"))
    code, findings = await examine(home)
    assert code == 1
    assert findings["kubernetes"]["verdict"] == findings["scheduler"]["verdict"] == "ok"
    driver = findings["driver pods"]
    assert driver["verdict"] == "fail" and "ImagePullBackOff" in driver["observation"]
    assert "image.registry" in driver["remedy"]
    assert findings["leader"]["verdict"] == "fail"
    assert "16 GPUs" in findings["fleet"]["observation"]
    assert all(finding["remedy"] for finding in findings.values() if finding["verdict"] != "ok")


async def test_a_bundle_has_what_helps_and_no_secrets(home: live.Cluster, tmp_path: Path) -> None:
    await add(home, pod("muster-scheduler-a", "muster-scheduler", True))
    bundle = tmp_path / "support.tar.gz"
    await examine(home, "--bundle", bundle)
    with tarfile.open(bundle) as archive:
        files = {member.name: archive.extractfile(member).read() for member in archive}  # type: ignore[union-attr]
    assert {"muster-support/findings.json", "muster-support/objects/nodes.json"} <= files.keys()
    assert "muster-support/scheduler/explain/top.json" in files
    [kept] = orjson.loads(files["muster-support/objects/pods.json"])
    assert kept["spec"]["containers"][0]["env"][0]["value"] == "600"
    everything = b"".join(files.values())
    assert b"hunter2" not in everything and TOKEN.encode() not in everything


@pytest.mark.parametrize(
    "line",
    [
        f"token {TOKEN} was refused",
        "Authorization: Basic dXNlcjpodW50ZXIy",
        "GET https://me:hunter2@registry.test/v2",
        "password=hunter2 user=me",
        '{"api_key": "hunter2"}',
        r'{"message": "asked with {\"apiKey\": \"hunter2\"}"}',
        "AWS_SECRET_ACCESS_KEY=hunter2",
        '"openshift.io/token-secret.value": "hunter2"',
        "x-api-key: hunter2",
        "started with --token hunter2",
        '"--db-password",\n    "hunter2"',
        "passphrase: hunter2",
        "redis://:hunter2@cache:6379/0 and https://hunter2@git.test",
        "postgres://me:p@ss-hunter2@db.test",
        "pwd=ab;hunter2",
        '{"password": "correct \\"horse\\" hunter2"}',
        "authorization: ApiKey hunter2",
        "Set-Cookie: theme=dark; session=hunter2",
        "client-key-data: hunter2 SECRET_KEY_BASE=hunter2 AccountKey=hunter2",
        "GET /blob?sv=1&sig=hunter2",
        "https://hooks.slack.com/services/T0/B0/hunter2",
        "asked with hf_Abcdefghijklmnophunter2, ghp_Abcdefghijklmnophunter2 and nvapi-Abcdefghijklmnophunter2",
        "-----BEGIN RSA PRIVATE KEY-----\nhunter2\n-----END RSA PRIVATE KEY-----",
        "DB_PASS=hunter2 salt: hunter2 passwordHash: hunter2",
        '{"auths": {"nvcr.io": {"auth": "hunter2"}}}',
        f".dockerconfigjson: eyJhdXRocyI6eyJudmNyLmlvIjp7{'dXNlcjpodW50ZXIy'}In19fQ==",
        '{"name": "DB_PASSWORD", "value": "hunter2"}',
        "https://discord.com/api/webhooks/1/hunter2 https://x.webhook.office.com/webhookb2/hunter2",
        "asked with AIzaSyAbcdefghijklmnophunter2, hvs.Abcdefghijklmnophunter2 and npm_Abcdefghijklmnophunter2",
    ],
)
def test_what_looks_like_a_secret_is_taken_out_of_logs(line: str) -> None:
    cleaned = support_bundles.without_secrets(f"before\n{line}\nafter".encode())
    assert not any(secret in cleaned for secret in (b"hunter2", b"dXNlcjpodW50ZXIy", TOKEN.encode()))
    assert cleaned.startswith(b"before\n") and cleaned.endswith(b"\nafter")


@pytest.mark.parametrize(
    "line",
    [
        "the token of a reader is wrong",
        '"secretName": "muster-scheduler-tls"',
        '"automountServiceAccountToken": false',
        "--token-file /var/run/token --port 9443",
        "4096 tokens: 12 s",
        "bypass: 3, compass=4, auth: true",
        "ml/sk-inference-production-0 has gpu-0@node-1 of https://registry.test/muster@sha256:0123",
    ],
)
def test_what_only_speaks_of_secrets_stays_in_logs(line: str) -> None:
    assert support_bundles.without_secrets(line.encode()).decode() == line
