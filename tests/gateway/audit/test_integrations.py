import asyncio
import os
import stat

import pytest

from muster_gateway.audit import checkpoints, integrations, journals, logs
from muster_gateway.audit.reviews import verifications

from . import crashes


@pytest.fixture
def key(tmp_path):
    return checkpoints.signing_key(tmp_path / "keys" / "key.pem")


def opened(folder):
    (log,) = logs.open_logs(str(folder))
    return log


def texts(folder):
    log = opened(folder)
    return [log.record(entry)["text"] for _, entry in log.all()]


async def written(folder, worker, records):
    journal = journals.Journal.open(folder, worker)
    await asyncio.gather(*(journal.append({"text": text}) for text in records))
    journal.close()


@pytest.mark.parametrize("before", [0, 250])
async def test_a_step_that_is_cut_anywhere_loses_no_entry_and_repeats_none(tmp_path, key, monkeypatch, before):
    folder, images = tmp_path / "log", tmp_path / "images"
    first = [f"first {n}" for n in range(before)]
    second = [f"second {n}" for n in range(10)] + ["x" * 70_000]
    integrator = integrations.Integrator(folder, key)
    await written(folder, "a", first)
    integrator.step(0.0)
    old = opened(folder).checkpoint
    await written(folder, "b", second[:5])
    await written(folder, "c", second[5:])

    crash = crashes.Crashes(folder, images)
    with crash.recorded(monkeypatch):
        integrator.step(1.0)
        integrator.step(1.0)  # forgets the journals that the first has removed
    integrator.close()

    assert len(crash.images) > 40
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    for image, _ in crash.images:
        seen = opened(image)
        assert verifications.verify(seen, key.public_key(), [old]).faults == []
        again = integrations.Integrator(image, key)
        while again.step(2.0):
            pass
        again.close()
        assert sorted(texts(image)) == sorted(first + second)
        assert verifications.verify(opened(image), key.public_key(), [old, seen.checkpoint]).faults == []


async def test_a_crash_loses_no_acknowledged_record(tmp_path, key, monkeypatch):
    folder, acknowledged = tmp_path / "log", []
    integrations.Integrator(folder, key).close()
    monkeypatch.setattr(journals, "LIMIT", 200)
    monkeypatch.setattr(journals, "ROOM", 100)
    crash = crashes.Crashes(folder, tmp_path / "images", acknowledged)
    with crash.recorded(monkeypatch):
        journal = journals.Journal.open(folder, "worker")
        for n in range(12):
            await journal.append({"text": f"{n}" * 40})
            acknowledged.append(f"{n}" * 40)
        journal.close()
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    for image, count in crash.images:
        integrator = integrations.Integrator(image, key)
        integrator.step(0.0)
        integrator.close()
        log = opened(image)
        kept = [log.record(entry) for _, entry in log.all()]
        kept = [record["text"] for record in kept if "text" in record]
        assert kept[:count] == acknowledged[:count]
        assert len(set(kept)) == len(kept)


async def test_an_error_of_the_disk_is_made_good_by_the_next_step(tmp_path, key, monkeypatch):
    integrator = integrations.Integrator(tmp_path, key)
    await written(tmp_path, "a", ["one", "two"])
    with monkeypatch.context() as broken:
        broken.setattr(os, "write", lambda *_: (_ for _ in ()).throw(OSError(28, "No space left on device")))
        with pytest.raises(OSError, match="No space left"):
            integrator.step(0.0)
    assert integrator.step(0.0) == 2
    assert sorted(texts(tmp_path)) == ["one", "two"]


async def test_steps_of_several_threads_and_many_journals_take_each_entry_once(tmp_path, key, monkeypatch):
    monkeypatch.setattr(integrations, "MOST", 100)
    integrator = integrations.Integrator(tmp_path, key)
    for number in range(8):
        await written(tmp_path, f"w{number}", [f"{number} {n}" for n in range(40)])
    taken = await asyncio.gather(*(asyncio.to_thread(integrator.step, 0.0) for _ in range(10)))
    assert sum(taken) == 320 and max(taken) < 320
    assert len(set(texts(tmp_path))) == len(texts(tmp_path)) == 320
    assert verifications.verify(opened(tmp_path), key.public_key()).faults == []


def test_one_process_writes_a_log(tmp_path, key):
    first = integrations.Integrator(tmp_path, key)
    with pytest.raises(integrations.LogError, match="another process writes this log"):
        integrations.Integrator(tmp_path, key)
    first.close()
    integrations.Integrator(tmp_path, key).close()


async def test_a_log_without_its_positions_does_not_go_on(tmp_path, key):
    integrator = integrations.Integrator(tmp_path, key)
    await written(tmp_path, "a", ["one"])
    integrator.step(0.0)
    integrator.close()
    (tmp_path / integrations.STATE).unlink()
    with pytest.raises(integrations.LogError, match="may repeat entries"):
        integrations.Integrator(tmp_path, key)


def test_the_key_is_made_once_and_only_its_owner_reads_it(tmp_path):
    path = tmp_path / "new" / "key.pem"
    key = checkpoints.signing_key(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert checkpoints.signing_key(path).private_bytes_raw() == key.private_bytes_raw()
    assert [entry.name for entry in path.parent.iterdir()] == ["key.pem"]


def test_a_checkpoint_is_that_of_its_key(tmp_path, key):
    checkpoint = checkpoints.Checkpoint("example.com/log", 7, b"r" * 32)
    note = checkpoints.sign(checkpoint, key)
    assert checkpoints.verify(note, key.public_key()) == checkpoint
    for changed in (note.replace("\n7\n", "\n8\n"), note[:-9] + "AAAAAAA=\n", note.partition("\n\n")[0]):
        with pytest.raises(checkpoints.CheckpointError):
            checkpoints.verify(changed, key.public_key())
    with pytest.raises(checkpoints.CheckpointError, match="has not signed"):
        checkpoints.verify(note, checkpoints.signing_key(tmp_path / "other.pem").public_key())


async def test_a_partial_tile_stays_until_the_full_one_exists(tmp_path, key):
    """Other readers ask for exactly the tiles of the checkpoint that they hold (C2SP tlog-tiles)."""
    folder = tmp_path / "log"
    integrator, partial = integrations.Integrator(folder, key), []
    for count in (3, 4, 250, 256):
        await written(folder, "a", ["x"] * count)
        integrator.step(0.0)
        partial.append(sorted(str(path.relative_to(folder / "tile")) for path in folder.glob("tile/[01]/*.p/*")))
    integrator.close()
    assert partial[1:] == [
        ["0/000.p/3", "0/000.p/7"],
        ["0/001.p/1", "1/000.p/1"],
        ["0/002.p/1", "1/000.p/1", "1/000.p/2"],
    ]
