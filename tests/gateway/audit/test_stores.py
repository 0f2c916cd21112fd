import asyncio
import contextlib
import math

import pytest

from muster_gateway.audit import archives, buckets, checkpoints, integrations, journals, logs, stores, tiles
from muster_gateway.audit.reviews import searches, verifications
from muster_gateway.config import Config
from muster_gateway.workers import audit_logs
from scheduler.common import bad_input
from tests.patience import patient, until

from . import s3_servers

pytestmark = pytest.mark.external


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with s3_servers.running(tmp_path_factory.mktemp("weed")) as running:
        s3_servers.make_bucket(running.address, "plain")
        s3_servers.make_bucket(running.address, "locked", locked=True)
        yield running


@pytest.fixture
def bucket(server, monkeypatch, tmp_path):
    """An address below which nothing is yet; the credentials are those of the server only."""
    monkeypatch.setenv("AWS_ENDPOINT_URL", server.address)
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", s3_servers.KEYS["accessKey"])
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", s3_servers.KEYS["secretKey"])
    monkeypatch.setenv("AWS_REGION", "us-east-1")
    monkeypatch.setenv("NO_PROXY", "*")
    return f"s3://plain/{tmp_path.name}"


@pytest.fixture
def integrator(tmp_path):
    opened = integrations.Integrator(tmp_path / "log", checkpoints.signing_key(tmp_path / "key.pem"))
    yield opened
    opened.close()


def write(integrator, numbers, size=10):
    async def append():
        journal = journals.Journal.open(integrator.folder, "worker")
        await asyncio.gather(*(journal.append({"decision": f"d{n}", "text": "x" * size}) for n in numbers))
        journal.close()

    asyncio.run(append())
    integrator.step(0.0)


def test_a_copy_grows_and_verifies(bucket, integrator, tmp_path):
    key = checkpoints.public_key(tmp_path / "key.pem")
    copy = stores.Copy(integrator.folder, bucket)
    for numbers in (range(200), range(200, 500), range(500, 501)):
        write(integrator, numbers)
        assert copy.step() > 0
        assert copy.step() == 0
        (log,) = logs.open_logs(bucket)
        assert log.checkpoint.size == max(numbers) + 1
        assert verifications.verify(log, key).faults == []
    assert copy.lock() is None
    assert [entry.record["decision"] for entry in searches.find([log], "d499")] == ["d499"]
    with pytest.raises(FileNotFoundError):
        log.files.read("tile/entries/000.p/200")


def test_a_copy_goes_on_after_a_restart_with_what_is_new(bucket, integrator, monkeypatch):
    write(integrator, range(300))
    stores.Copy(integrator.folder, bucket).step()
    write(integrator, range(300, 310), size=70_000)
    written = []
    write_file = buckets.Bucket.write
    monkeypatch.setattr(
        buckets.Bucket, "write", lambda self, path, data: (written.append(path), write_file(self, path, data))
    )
    stores.Copy(integrator.folder, bucket).step()
    assert {path for path in written if path.startswith("tile")} == {"tile/entries/001.p/54", "tile/0/001.p/54"}
    assert written[-1] == "checkpoint"
    (log,) = logs.open_logs(bucket)
    assert len(log.record(log.entries(1)[-1])["text"]) == 70_000


def test_entries_that_are_in_the_copy_can_leave_the_folder(bucket, integrator, tmp_path):
    key = checkpoints.public_key(tmp_path / "key.pem")
    copy = stores.Copy(integrator.folder, bucket)
    write(integrator, range(600), size=100)
    assert copy.trim(0) == 0
    copy.step()
    assert copy.trim(10**6) == 0
    assert copy.trim(50_000) == 256
    assert copy.trim(0) == 256
    write(integrator, range(600, 800))
    copy.step()
    (here,), (there,) = logs.open_logs(str(integrator.folder)), logs.open_logs(bucket)
    reports = [verifications.verify(log, key) for log in (here, there)]
    assert [(report.faults, report.trimmed) for report in reports] == [([], 512), ([], 0)]
    assert searches.find([here], "d5") == []
    assert [entry.index for entry in searches.find([here, there], "d5")] == [5]


def test_a_bucket_that_is_set_later_gets_the_remaining_entries_uncompressed(bucket, integrator, tmp_path):
    write(integrator, range(800))
    archives.compress(integrator.folder)
    archives.expire(integrator.folder, math.inf, 256)
    copy = stores.Copy(integrator.folder, bucket)
    copy.step()
    (there,) = logs.open_logs(bucket)
    report = verifications.verify(there, checkpoints.public_key(tmp_path / "key.pem"))
    assert (report.faults, report.trimmed) == ([], 256)
    assert len(tiles.decode_entries(there.files.read("tile/entries/001"))) == 256
    assert copy.trim(0) == 512
    assert not list(integrator.folder.rglob("*.gz"))


def test_replicas_share_a_prefix(bucket, tmp_path):
    key = checkpoints.signing_key(tmp_path / "key.pem")
    for name in ("a", "b"):
        integrator = integrations.Integrator(tmp_path / name, key)
        write(integrator, range(3))
        stores.Copy(integrator.folder, bucket).step()
    assert [log.checkpoint.size for log in logs.open_logs(bucket)] == [3, 3]


def test_a_copy_that_is_ahead_is_left_alone(bucket, integrator):
    write(integrator, range(5))
    copy = stores.Copy(integrator.folder, bucket)
    copy.step()
    checkpoint = integrator.checkpoint
    ahead = checkpoints.Checkpoint(checkpoint.origin, 9, checkpoint.root)
    place = buckets.Bucket(bucket).below(stores.name(checkpoint))
    place.write(tiles.CHECKPOINT, checkpoints.sign(ahead, integrator._key).encode())
    with pytest.raises(integrations.LogError, match="9 entries that this log of 5"):
        stores.Copy(integrator.folder, bucket).step()


def test_a_bucket_says_how_long_it_keeps_the_copy(bucket, integrator):
    write(integrator, range(3))
    copy = stores.Copy(integrator.folder, bucket.replace("plain", "locked"))
    copy.step()
    lock = copy.lock()
    assert lock is not None and lock.mode == "GOVERNANCE" and lock.until


def test_a_bucket_that_is_not_there_is_an_error_with_its_name(bucket, integrator):
    with pytest.raises(OSError, match="s3://missing/log"):
        stores.Copy(integrator.folder, "s3://missing/log").step()


async def test_without_its_bucket_the_log_goes_on_and_the_copy_follows(server, bucket, monkeypatch, tmp_path):
    monkeypatch.setattr(audit_logs, "COPY_S", 0.1)
    monkeypatch.setattr(audit_logs, "INTEGRATE_S", 0.1)
    log = audit_logs.AuditLog(
        Config(policy="", audit=str(tmp_path / "log"), audit_store=bucket),
        checkpoints.signing_key(tmp_path / "key.pem"),
    )

    async def copied(count):
        async with asyncio.timeout(patient(60)):
            while True:
                with contextlib.suppress(OSError, bad_input.BadInput):
                    if [known.checkpoint.size for known in await asyncio.to_thread(logs.open_logs, bucket)] == [count]:
                        return
                await asyncio.sleep(0.1)

    running = asyncio.create_task(log.run(None))
    try:
        await log.journal.append({"decision": "first"})
        await copied(1)
        server.stop()
        try:
            await log.journal.append({"decision": "second"})
            await until(lambda: log.integrator.size >= 2)
        finally:
            await asyncio.to_thread(server.start)
        await copied(2)
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        log.close()
