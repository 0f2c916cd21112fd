"""The Secret on a server: two replicas that start at once, a damaged Secret, a webhook applied anew."""

import asyncio
import base64
import datetime
import ssl

import pytest

from scheduler.common.apiserver import paths
from scheduler.common.certificates import authorities, secrets
from scheduler.programs.service import app, config
from scheduler.programs.service.replica import certificates

SPACE, SECRET, SERVICE = "muster-system", "muster-scheduler-tls", "muster-scheduler"
BEGIN = datetime.datetime.now(datetime.UTC)  # OpenSSL checks certificates against the real clock


async def empty_secret(api):
    await api.create(paths.of("v1", "secrets", SPACE), {"metadata": {"name": SECRET}})


async def webhook(api, *names):
    hooks = [{"name": name, "clientConfig": {"service": {"namespace": SPACE, "name": SERVICE}}} for name in names]
    await api.create(paths.of(*secrets.WEBHOOKS), {"metadata": {"name": SERVICE}, "webhooks": hooks})


async def bundles(api):
    configuration = await api.get(paths.of(*secrets.WEBHOOKS, name=SERVICE))
    return [hook["clientConfig"].get("caBundle") for hook in configuration["webhooks"]]


def keeper(api, folder, now=BEGIN):
    folder.mkdir(exist_ok=True)
    return secrets.SecretCertificates(api, SPACE, SECRET, SERVICE, folder, lambda: now)


def accepted(folder, server_folder):
    """Return whether the files of one replica work for a connection to the other."""
    context = ssl.create_default_context(cafile=str(folder / "ca.crt"))
    listening = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    listening.load_cert_chain(server_folder / "tls.crt", server_folder / "tls.key")
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    client_side = context.wrap_bio(to_client, to_server, server_hostname=f"{SERVICE}.{SPACE}.svc")
    server_side = listening.wrap_bio(to_server, to_client, server_side=True)
    waiting = [client_side, server_side]
    for _ in range(8):
        for side in list(waiting):
            try:
                side.do_handshake()
                waiting.remove(side)
            except ssl.SSLWantReadError:
                pass
    return not waiting


async def test_two_replicas_that_start_at_once_serve_the_same_authority(api, tmp_path):
    await empty_secret(api)
    await webhook(api, "placement.muster.dev", "scoring.muster.dev")
    first, two = keeper(api, tmp_path / "one"), keeper(api, tmp_path / "two")
    await asyncio.gather(first.supply(), two.supply())
    assert accepted(first.folder, two.folder) and accepted(two.folder, first.folder)
    await first.supply()
    trusted = base64.b64encode((first.folder / "ca.crt").read_bytes()).decode()
    assert await bundles(api) == [trusted, trusted]
    assert (first.folder / "tls.key").stat().st_mode & 0o077 == 0


async def test_a_webhook_that_was_applied_anew_is_supplied_again(api, tmp_path):
    await empty_secret(api)
    kept = keeper(api, tmp_path / "one")
    await kept.supply()  # without a webhook there is nothing to supply
    await webhook(api, "placement.muster.dev")
    await kept.supply()
    assert all(await bundles(api))


async def test_a_damaged_secret_is_mended_and_what_is_whole_stays(api, tmp_path):
    await empty_secret(api)
    kept = keeper(api, tmp_path / "one")
    await kept.supply()
    before = (kept.folder / "ca.crt").read_bytes()
    path = paths.of("v1", "secrets", SPACE, SECRET)
    await api.patch(path, {"data": {"tls.key": base64.b64encode(b"no key").decode(), "mine": "aGVsbG8="}})
    await kept.supply()
    assert accepted(kept.folder, kept.folder)
    assert (kept.folder / "ca.crt").read_bytes() == before
    assert (await api.get(path))["data"]["mine"] == "aGVsbG8="


async def test_the_secret_keeps_what_was_made(api, tmp_path):
    made = authorities.renewed(authorities.Certificates(), ("a.svc",), BEGIN)
    made = authorities.renewed(made, ("a.svc",), BEGIN + datetime.timedelta(days=3000))
    assert len(made.authorities) == 2
    read = secrets.certificates_of(secrets.data_of(made))
    assert read.trusted_pem == made.trusted_pem
    assert secrets.data_of(read) == secrets.data_of(made)


async def test_a_missing_secret_is_named(api, tmp_path):
    with pytest.raises(secrets.MissingSecret, match=f"no Secret {SPACE}/{SECRET}"):
        await keeper(api, tmp_path / "one").supply()


async def test_a_replica_waits_for_its_secret_and_then_serves_with_it(api, monkeypatch):
    monkeypatch.setattr(certificates, "RETRY_S", 0.05)

    async def later():
        await asyncio.sleep(0.2)
        await empty_secret(api)

    creating = asyncio.create_task(later())
    async with certificates.supplied(config.Config(tls_secret=SECRET), api) as settings:
        served = app.Scheduler(settings, api, "test").webs()
        assert len(served) == 2 and all(web.config.is_ssl or web.config.ssl for web in served)
    await creating


def test_two_sources_of_a_certificate_are_refused():
    with pytest.raises(ValueError, match="both provide the serving certificate"):
        config.Config(tls_secret=SECRET, tls_certificate="a", tls_key="b")
