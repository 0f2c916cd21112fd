"""The doctor of an installation: each broken connection has a finding with a remedy, and a whole one has none."""

import asyncio
import datetime

import pytest
from aiohttp import web

from scheduler.common.apiserver import paths
from scheduler.common.http import tls
from scheduler.core.model import names
from scheduler.programs.installation import connections
from tests.endpoints import certificates
from tests.programs.installation import clusters_in_use
from tests.testbed.machine import ports

SPACE, NAME = "muster-system", "muster-scheduler"
NOW = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
LEASES = paths.of("coordination.k8s.io/v1", "leases", SPACE)
HOOKS = paths.of(*connections.WEBHOOKS)


async def verdicts(api, now=NOW):
    installation = connections.Installation(api, SPACE, NAME, NAME)
    return {finding.subject: finding async for finding in connections.examine(installation, now)}


async def lease(api, holder="one"):
    spec = {"holderIdentity": holder, "renewTime": "2026-01-01T00:00:00.000000Z"}
    await api.create(LEASES, {"metadata": {"name": NAME}, "spec": spec})


async def test_in_an_empty_cluster_everything_has_a_remedy(api):
    findings = await verdicts(api)
    assert {subject: finding.verdict for subject, finding in findings.items()} == {
        "leader": "fail",
        "records": "fail",
        "driver": "warn",
        "gate": "warn",
        "ownership": "warn",
        "namespaces": "warn",
        "schedulers": "ok",
    }
    assert all(finding.remedy for finding in findings.values() if finding.verdict != "ok")


@pytest.mark.parametrize(("silence_s", "verdict"), [(10, "ok"), (31, "fail")])
async def test_a_leader_that_is_silent_does_not_lead(api, silence_s, verdict):
    await lease(api)
    finding = (await verdicts(api, NOW + datetime.timedelta(seconds=silence_s)))["leader"]
    assert finding.verdict == verdict and "one" in finding.observation


async def test_a_lease_that_was_given_back_has_no_leader(api):
    await lease(api, holder="")
    assert (await verdicts(api))["leader"].observation == "no replica is the leader"


async def test_a_replica_that_takes_over_has_its_time(api):
    await lease(api, holder="")
    installation = connections.Installation(api, SPACE, NAME, NAME, succession_s=30)
    taken = asyncio.create_task(anext(connections.examine(installation, NOW)))
    await asyncio.sleep(0.1)
    await api.patch(f"{LEASES}/{NAME}", {"spec": {"holderIdentity": "two"}})
    assert (await taken).observation == "replica two is the leader"


async def test_devices_are_counted_by_node(api):
    for node, count in (("a", 8), ("b", 4)):
        await clusters_in_use.node(api, node)
        await clusters_in_use.publish(api, node, count=count)
    assert (await verdicts(api))["driver"].observation == "12 devices on 2 nodes"


async def test_a_webhook_without_authority_is_named(api):
    hook = {"name": "placement.muster.dev", "clientConfig": {"service": {"namespace": SPACE, "name": NAME}}}
    await api.create(HOOKS, {"metadata": {"name": NAME}, "webhooks": [hook]})
    finding = (await verdicts(api))["gate"]
    assert finding.verdict == "fail" and "placement.muster.dev" in finding.observation


@pytest.mark.parametrize(("annotations", "verdict"), [({}, "warn"), ({names.SECRET_PATHS: "true"}, "ok")])
async def test_a_webhook_configuration_of_a_former_release_is_reported(api, monkeypatch, annotations, verdict):
    service = {"namespace": SPACE, "name": NAME, "path": "/mutate-pods/0123"}
    hook = {"name": "placement.muster.dev", "clientConfig": {"service": service, "caBundle": "YQ=="}}
    await api.create(HOOKS, {"metadata": {"name": NAME, "annotations": annotations}, "webhooks": [hook]})
    request = api.request

    async def with_proxy(method, path, *more, **named):
        return b"ok" if "/proxy/" in path else await request(method, path, *more, **named)

    monkeypatch.setattr(api, "request", with_proxy)
    finding = (await verdicts(api))["gate"]
    assert finding.verdict == verdict and "0123" not in str(finding)


async def test_managed_namespaces_are_listed(api):
    await api.create("/api/v1/namespaces", {"metadata": {"name": "ml", "labels": {names.MANAGED: "true"}}})
    assert (await verdicts(api))["namespaces"].observation == "ml"


@pytest.mark.parametrize("trusted", [True, False])
async def test_the_extender_is_asked_with_the_certificate_of_kube_scheduler(tmp_path, trusted):
    async def ready(_request):
        return web.Response()

    folders = tmp_path / "ours", tmp_path / "others"
    for folder in folders:
        folder.mkdir()
    files, others = map(certificates.write, folders)
    shown = files if trusted else others
    for name, file in (("ca.crt", files.authority), ("client.crt", shown.certificate), ("client.key", shown.key)):
        (tmp_path / name).write_bytes(file.read_bytes())
    application = web.Application()
    application.router.add_get("/readyz", ready)
    runner = web.AppRunner(application)
    await runner.setup()
    port = ports.one()
    context = tls.Tls(files.certificate, files.key, files.authority).read()
    await web.TCPSite(runner, "127.0.0.1", port, ssl_context=context).start()
    try:
        finding = await connections.reach(connections.Extender(f"https://127.0.0.1:{port}", tmp_path))
    finally:
        await runner.cleanup()
    assert finding.verdict == ("ok" if trusted else "fail"), finding
    assert bool(finding.remedy) != trusted


async def test_certificates_that_are_missing_are_a_finding(tmp_path):
    finding = await connections.reach(connections.Extender("https://127.0.0.1:1", tmp_path))
    assert finding.verdict == "fail" and "No such file" in finding.observation
