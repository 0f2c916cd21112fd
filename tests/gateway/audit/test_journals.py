import asyncio
import os
import signal
import subprocess
import sys
from unittest import mock

import pytest

from muster_gateway.audit import checkpoints, frames, integrations, journals, logs
from muster_gateway.audit.reviews import verifications


def entries(folder):
    """All entries of a log, from its files."""
    (log,) = logs.open_logs(str(folder))
    return [log.record(entry) for _, entry in log.all()]


@pytest.fixture
def integrator(tmp_path):
    opened = integrations.Integrator(tmp_path, checkpoints.signing_key(tmp_path / "key.pem"))
    yield opened
    opened.close()


@pytest.mark.parametrize("durable", [True, False])
async def test_what_several_processes_append_is_in_the_log_once(tmp_path, integrator, durable):
    workers = [journals.Journal.open(tmp_path, "worker", durable=durable) for _ in range(3)]
    await asyncio.gather(
        *(worker.append({"n": n, "worker": w}) for w, worker in enumerate(workers) for n in range(100))
    )
    assert integrator.step(0.0) == 300
    assert integrator.step(0.0) == 0
    await workers[0].append({"n": 100, "worker": 0})
    for worker in workers:
        worker.close()
    assert integrator.step(0.0) == 1
    assert sorted((entry["worker"], entry["n"]) for entry in entries(tmp_path)) == [
        *((0, n) for n in range(101)),
        *((w, n) for w in (1, 2) for n in range(100)),
    ]
    assert not list((tmp_path / "journals").glob("*.journal"))


async def test_a_client_that_goes_away_takes_no_other_record_along(tmp_path):
    journal = journals.Journal.open(tmp_path, "worker")
    gone, stays = (asyncio.create_task(journal.append({"n": n})) for n in range(2))
    await asyncio.sleep(0)
    gone.cancel()
    await stays
    journal.close()


async def test_a_full_disk_is_an_error_of_the_records_that_wait_and_not_of_later_ones(
    tmp_path, integrator, monkeypatch
):
    journal = journals.Journal.open(tmp_path, "worker")
    await journal.append({"n": 0})
    write = os.write

    def cut(descriptor, data):
        write(descriptor, data[:20])
        raise OSError(28, "No space left on device")

    with monkeypatch.context() as full:
        full.setattr(os, "write", cut)
        with pytest.raises(OSError, match="No space left"):
            await journal.append({"n": 1, "text": "x" * 100})
    await journal.append({"n": 2})
    journal.close()
    integrator.step(5.0)
    kept = entries(tmp_path)
    assert [entry["n"] for entry in kept if "n" in entry] == [0, 2]
    assert [entry["bytes"] for entry in kept if entry.get("hook") == "journal"] == [20]


async def test_a_journal_goes_on_in_a_new_file(tmp_path, integrator, monkeypatch):
    monkeypatch.setattr(journals, "LIMIT", 1000)
    journal = journals.Journal.open(tmp_path, "worker")
    for n in range(100):
        await journal.append({"n": n, "text": "x" * 100})
        if n % 10 == 0:
            integrator.step(0.0)
    assert len(list((tmp_path / "journals").glob("*.journal"))) > 1
    journal.close()
    integrator.step(0.0)
    assert sorted(entry["n"] for entry in entries(tmp_path)) == list(range(100))
    assert not list((tmp_path / "journals").glob("*.journal"))


async def test_zeros_that_a_killed_writer_leaves_are_no_damage(tmp_path, integrator):
    journal = journals.Journal.open(tmp_path, "worker")
    await journal.append({"n": 0})
    [path] = (tmp_path / "journals").glob("*.journal")
    left = path.read_bytes()
    assert left.endswith(bytes(1000))
    journal.close()
    path.write_bytes(left)
    integrator.step(0.0)
    assert entries(tmp_path) == [{"n": 0}]


WORKER = """
import asyncio, pathlib, sys
from muster_gateway.audit import journals

async def main():
    folder, name, durable = sys.argv[1:]
    journal = journals.Journal.open(pathlib.Path(folder), name, durable=durable == "True")
    async def client(first):
        for n in range(first, 10**9, 8):
            await journal.append({"text": f"{name} {n}", "more": "x" * 500})
            print(name, n, flush=True)
    await asyncio.gather(*map(client, range(8)))

asyncio.run(main())
"""
KEEPER = """
import pathlib, sys
from muster_gateway.audit import checkpoints, integrations

folder = pathlib.Path(sys.argv[1])
integrator = integrations.Integrator(folder, checkpoints.signing_key(folder / "key.pem"))
while True:
    print(integrator.step(0.0), flush=True)
"""


def start(program, *arguments):
    command = [sys.executable, "-c", program, *map(str, arguments)]
    return subprocess.Popen(command, stdout=subprocess.PIPE, text=True)


def kill(process):
    """Kill a process and return the whole lines that it still had to say."""
    process.send_signal(signal.SIGKILL)
    lines = process.stdout.read().splitlines(keepends=True)
    process.wait()
    process.stdout.close()
    return [line[:-1] for line in lines if line.endswith("\n")]


@pytest.mark.parametrize("durable", [True, False])
def test_what_killed_processes_had_acknowledged_is_in_the_log_once(tmp_path, durable):
    acknowledged = []
    for turn in range(2):
        keeper, worker = start(KEEPER, tmp_path), start(WORKER, tmp_path, f"worker{turn}", durable)
        acknowledged += [worker.stdout.readline()[:-1] for _ in range(300)]
        while int(keeper.stdout.readline()) == 0:
            pass
        kill(keeper)
        acknowledged += kill(worker)
    integrator = integrations.Integrator(tmp_path, checkpoints.signing_key(tmp_path / "key.pem"))
    while integrator.step(0.0):
        pass
    texts = [entry["text"] for entry in entries(tmp_path) if "text" in entry]
    assert set(acknowledged) <= set(texts)
    assert len(set(texts)) == len(texts)
    assert not list((tmp_path / "journals").glob("*.journal"))
    (log,) = logs.open_logs(str(tmp_path))
    assert verifications.verify(log, checkpoints.public_key(tmp_path / "key.pem")).faults == []


@pytest.mark.parametrize("name", ["", "../worker", ".worker"])
def test_a_worker_has_a_name_that_can_be_a_file(tmp_path, name):
    with pytest.raises(ValueError, match="name of a file"):
        journals.Journal.open(tmp_path, name)


def test_records_behind_damaged_bytes_are_read():
    first, second, third = (frames.encode(text) for text in (b"first", b"second", b"third"))
    damaged = second[:-2] + b"??"
    assert frames.decode(first + damaged + third) == frames.Frames(
        [b"first", b"third"], len(first + damaged + third), len(damaged)
    )
    assert frames.decode(first + second[:-1]) == frames.Frames([b"first"], len(first), 0)


def test_a_journal_may_get_its_name_while_the_folder_is_read(tmp_path, integrator, monkeypatch):
    folder = tmp_path / journals.FOLDER
    renamed = folder / f".worker0.017c732bcc41b53b.000001{journals.SUFFIX}"
    monkeypatch.setattr(type(folder), "iterdir", lambda _: iter([renamed]))
    assert integrator.step(0.0) == 0


@pytest.mark.usefixtures("virtual_time")
async def test_records_that_can_wait_share_the_flush_of_a_decision(tmp_path, integrator, monkeypatch):
    flushes = []
    monkeypatch.setattr(os, "fdatasync", flushes.append)
    journal = journals.Journal.open(tmp_path, "worker")
    served = asyncio.create_task(journal.append_all([{"n": 0}], within_s=60))
    await asyncio.sleep(1)
    assert not flushes
    await journal.append({"n": 1})
    await served
    assert len(flushes) == 1
    await journal.append_all([{"n": 2}], within_s=60)  # no decision comes
    journal.close()
    assert (len(flushes), integrator.step(0.0)) == (2, 3)


async def test_a_batch_has_one_timer_for_its_earliest_deadline(tmp_path, integrator):
    journal, loop = journals.Journal.open(tmp_path, "worker"), asyncio.get_running_loop()
    with mock.patch.object(loop, "call_later", wraps=loop.call_later) as call_later:
        await asyncio.gather(*(journal.append_all([{"n": 0}], within_s) for within_s in (5, 5, 0.01, 0.01, 5)))
    journal.close()
    assert [call.args[0] for call in call_later.call_args_list] == [5, 0.01]
    assert integrator.step(0.0) == 5
