"""Compression and retention of the audit log."""

import asyncio
import gzip
import hashlib
import math
import os
import shutil
import time

import pytest

from muster_gateway import cli
from muster_gateway.audit import archives, checkpoints, integrations, journals, logs, records, stores, trees
from muster_gateway.audit.reviews import proofs, replays, searches, verifications
from muster_gateway.config import Config
from muster_gateway.workers import audit_logs
from scheduler.common import bad_input
from tests.patience import until

from . import crashes

POLICY = "# a policy that is too large for the tree\n" * 2000
DIGEST = hashlib.sha256(POLICY.encode()).hexdigest()
SIZE = 800


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    """An uncompressed log, as earlier releases leave it, with the checkpoints that it had."""
    folder = tmp_path_factory.mktemp("log")
    integrator = integrations.Integrator(folder, checkpoints.signing_key(folder / "key.pem"))
    request = {"policy": DIGEST, "request": {}, "outcome": "allowed"}
    entries = [records.policy(DIGEST, POLICY, 0.0), *(request | {"decision": f"d{n}"} for n in range(1, SIZE))]
    earlier = {}

    async def write():
        for size in (300, 512, 600, SIZE):
            journal = journals.Journal.open(folder, "worker")
            await journal.append_all(entries[integrator.size : size])
            journal.close()
            integrator.step(0.0)
            earlier[size] = integrator.checkpoint

    asyncio.run(write())
    integrator.close()
    return folder, earlier


@pytest.fixture
def folder(written, tmp_path):
    return shutil.copytree(written[0], tmp_path / "log")


def opened(folder):
    return logs.Log.read(logs.Folder(folder))


def key(folder):
    return checkpoints.public_key(folder / "key.pem")


def full_tiles(folder, level="entries"):
    return sorted(path.name for path in (folder / "tile" / level).iterdir() if path.is_file())


def test_compression_changes_nothing_for_readers(folder, written, monkeypatch):
    monkeypatch.setattr(archives, "BATCH", 2)
    log = opened(folder)
    before = list(log.all())
    assert archives.compress(folder) == 2
    assert archives.compress(folder, 2) == 3
    assert full_tiles(folder) == ["000.gz", "001.gz", "002.gz"]
    assert list(log.all()) == before
    assert list(logs.Log(log.files, "", written[1][300]).all()) == before[:300]
    assert verifications.verify(log, key(folder), written[1].values()).faults == []


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda data: data[:-20], "tile/entries/001: the compressed file is damaged"),
        (lambda data: data[:10] + b"\xff" + data[11:], "tile/entries/001: the compressed file is damaged"),
        (lambda data: b"text", "tile/entries/001: the compressed file is damaged"),
        (lambda data: gzip.compress(gzip.decompress(data).replace(b'"d300"', b'"d3oo"')), "entry 300, decision d3oo"),
    ],
)
def test_a_changed_compressed_file_is_named_and_still_expires(folder, change, fault, capsys):
    archives.compress(folder)
    path = folder / "tile/entries/001.gz"
    path.write_bytes(change(path.read_bytes()))
    assert cli.main(["audit", "verify", str(folder)]) == 1
    assert fault in capsys.readouterr().out
    assert cli.main(["audit", "find", "d300", str(folder)]) != 0
    archives.expire(folder, math.inf, SIZE)
    assert full_tiles(folder) == []


def test_the_remaining_entries_are_verified_proved_and_replayed(folder, written):
    earlier, reading = written[1], opened(folder)
    archives.compress(folder)
    archives.expire(folder, math.inf, 600)
    for log in (reading, opened(folder)):
        report = verifications.verify(log, key(folder))
        assert (report.faults, report.trimmed) == ([], 512)
        assert searches.find([log], "d511") == []
        [match] = searches.find([log], "d512")
        assert proofs.is_proved(match.record, proofs.prove(log, match.index), key(folder))
        assert replays.replay([log], lambda _, text: "allowed" if text == POLICY else "denied").same == SIZE - 512
    forged = checkpoints.Checkpoint(log.checkpoint.origin, 512, bytes(32))
    for check in (verifications.verify, verifications.glance):
        assert check(log, key(folder), earlier.values()).faults == [verifications.EXPIRED.format(300)]
        assert check(log, key(folder), [forged]).faults == [verifications.REWRITTEN.format(512)]
    for name in ("entries/002.gz", "0/002"):
        (folder / "tile" / name).unlink()
    assert "tile/entries/002: the file is missing" in verifications.verify(log, key(folder)).faults


def test_a_damaged_list_of_policies_is_named_and_no_policy_is_lost(folder):
    (folder / logs.POLICIES).write_text("[")
    with pytest.raises(bad_input.BadInput, match=logs.POLICIES):
        archives.expire(folder, math.inf, SIZE)
    (folder / logs.POLICIES).unlink()
    archives.expire(folder, math.inf, SIZE)
    assert opened(folder).kept_policies() == {DIGEST: POLICY}


def test_a_tree_grows_by_whole_tiles_as_by_their_entries():
    leaves, by_entries, by_tiles = [bytes([n]) * 32 for n in range(trees.TILE)], trees.Tree(), trees.Tree()
    whole = trees.full_hash(leaves)
    for _ in range(trees.TILE + 1):
        assert [tile for leaf in leaves for tile in by_entries.append(leaf)][1:] == by_tiles.append(whole, level=1)
    assert by_tiles == by_entries


@pytest.mark.slow
def test_a_crash_at_any_point_loses_only_expired_entries(folder, tmp_path, monkeypatch):
    def archive(place):
        archives.compress(place)
        archives.expire(place, math.inf, 512)

    remaining = list(opened(folder).all(512))
    crash = crashes.Crashes(folder, tmp_path / "images")
    monkeypatch.setattr(crash, "_write", None)  # no half writes: they go to temporary files
    with crash.recorded(monkeypatch):
        archive(folder)
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    assert len(crash.images) > 40
    for image, _ in crash.images:
        assert verifications.verify(opened(image), key(folder)).faults == []
        integrations.Integrator(image, checkpoints.signing_key(folder / "key.pem")).close()
        archive(image)
        assert (full_tiles(image), full_tiles(image, "0"), list(image.glob("large/*/*"))) == (["002.gz"], ["002"], [])
        assert list(opened(image).all()) == remaining
        assert opened(image).kept_policies() == {DIGEST: POLICY}


@pytest.mark.parametrize(
    ("settings", "first"),
    [({}, 0), ({"audit_retention_days": 30}, 512), ({"audit_retention_days": 30, "audit_store": "s3://b/p"}, 256)],
    ids=["default", "retention", "bucket behind"],
)
async def test_a_replica_deletes_only_what_is_older_than_its_retention_and_copied(folder, monkeypatch, settings, first):
    class Behind:
        size = 300
        step = lock = staticmethod(lambda: None)

    monkeypatch.setattr(stores, "Copy", lambda *_: Behind)
    monkeypatch.setattr(audit_logs, "ARCHIVE_S", 0.01)
    for name, days in (("000", 3650), ("001", 31), ("002", 29)):
        os.utime(folder / "tile/0" / name, (0, time.time() - days * 86_400))
    log = audit_logs.AuditLog(
        Config(policy="", audit=str(folder), **settings), checkpoints.signing_key(folder / "key.pem")
    )
    running = asyncio.create_task(log.run(None))
    try:
        await until(lambda: full_tiles(folder) == ["000.gz", "001.gz", "002.gz"][first // 256 :])
    finally:
        running.cancel()
        await asyncio.gather(running, return_exceptions=True)
        log.close()
    assert opened(folder).first == first
