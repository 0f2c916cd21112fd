"""The record outlives a pod without a persistent volume."""

import asyncio
import base64
import os
from unittest import mock

import pytest

from scheduler.common import tasks
from scheduler.common.apiserver import client, errors, paths
from scheduler.programs.observer import observer_config, observers, record_backups, records
from simulator.observed import histories
from tests.patience import patient
from tests.programs.observer import clusters
from tests.testbed import embedded
from tests.testbed.machine import ports

NAME, PATH = "default/backup", paths.of("v1", "configmaps", "default", "backup")


@pytest.fixture(autouse=True)
def without_syncs(monkeypatch):
    monkeypatch.setattr(os, "fsync", lambda _: None)


@pytest.fixture
async def api(tmp_path):
    async with embedded.Server() as server, await client.Client.connect(server.kubeconfig(tmp_path / "config")) as own:
        await own.create(paths.of("v1", "configmaps", "default"), {"metadata": {"name": "backup"}})
        yield own


def folder(tmp_path, name):
    (tmp_path / name).mkdir()
    return tmp_path / name


def recorded(tmp_path, jobs):
    """Return a cluster in which so many jobs have ended, each on a node that is gone, and one job is running."""
    cluster = clusters.Cluster(folder(tmp_path, "first"), settings={}).accepted("tenants", "ml").start()
    cluster.job("long", 1).bind(long_0="n0")
    for name in (f"j{number}" for number in range(jobs)):
        cluster.put("nodes", clusters.node(name))
        cluster.job(name, 1).bind(**{f"{name}_0": name}).at(cluster.now + 30).finish(f"{name}-0").at(cluster.now)
        cluster.delete("nodes", name).delete("pods", f"{name}-0")
    cluster.files()
    return cluster


async def in_a_new_pod(cluster, api, tmp_path):
    backup = record_backups.Backup(api, NAME)
    await backup.save(cluster.observer.record)
    cluster.stop().folder = folder(tmp_path, "second")
    await backup.restore(cluster.folder)
    return cluster.start()


async def test_a_new_pod_continues_the_whole_record(api, tmp_path):
    cluster = recorded(tmp_path, 3)
    before = cluster.files()
    after = (await in_a_new_pod(cluster, api, tmp_path)).files()
    assert all(after[name] == before[name] for name in (records.TRACE, records.FLEET, records.TENANTS))
    assert not histories.read(after).trimmed


@pytest.mark.regression
async def test_a_record_that_does_not_fit_keeps_its_newest_jobs_and_says_so(api, tmp_path, monkeypatch):
    cluster = recorded(tmp_path, 40)
    whole = cluster.observer.record.newest(1 << 20)
    monkeypatch.setattr(record_backups, "TRACE_BYTES", (1 << 20, len(whole[records.TRACE]) // 2))
    monkeypatch.setattr(record_backups, "MOST_BYTES", len(record_backups.zipped(whole, 6)) - 1)
    history = histories.read((await in_a_new_pod(cluster, api, tmp_path)).files())
    names = {job.gang.name.partition("#")[0].removeprefix("ml/job-") for job in history.jobs}
    assert history.trimmed and names == {"long", *(f"j{number}" for number in range(41 - len(names), 40))}
    assert 15 < len(names) < 25 and "j0" not in history.in_service
    assert (tmp_path / "first" / records.TRACE).read_bytes() == whole[records.TRACE], "the record itself stays whole"


async def test_a_backup_that_cannot_be_read_stops_the_start(api, tmp_path):
    backup = record_backups.Backup(api, NAME)
    with mock.patch.object(client.Client, "get", side_effect=errors.UNANSWERED[0]), pytest.raises(records.RecordError):
        await backup.restore(tmp_path)
    await api.patch(PATH, {"binaryData": {record_backups.KEY: base64.b64encode(b"half").decode()}})
    with pytest.raises(records.RecordError, match=r"ConfigMap default/backup.*not a backup of the record"):
        await backup.restore(tmp_path)


@pytest.mark.parametrize("name", [records.STATE, records.TRACE])
async def test_a_backup_overwrites_no_file(api, tmp_path, name):
    backup = record_backups.Backup(api, NAME)
    await backup.save(recorded(tmp_path, 1).observer.record)
    (folder(tmp_path, "used") / name).write_bytes(b"mine")
    await backup.restore(tmp_path / "used")
    assert {path.name: path.read_bytes() for path in (tmp_path / "used").iterdir()} == {name: b"mine"}


@pytest.mark.regression
@pytest.mark.parametrize("is_killed", [False, True])
async def test_the_observer_saves_when_it_stops_and_periodically(api, tmp_path, monkeypatch, is_killed):
    async def observe(name):
        """Record a pod in a new folder, and return the trace. A killed observer writes no last backup."""
        await api.create(paths.of("v1", "pods", "default"), {"metadata": {"name": name}, "spec": clusters.pod_spec()})
        record_port, health_port = ports.free(2)
        where = {"folder": str(tmp_path / name), "kubeconfig": str(tmp_path / "config"), "host": "127.0.0.1"}
        config = observer_config.Config(
            **where, record_port=record_port, health_port=health_port, backup_config_map=NAME
        )
        state, before = tmp_path / name / records.STATE, await api.get(PATH)
        running = asyncio.create_task(observers.main(config))
        async with asyncio.timeout(patient(30)):
            while not (state.exists() and f"pod-{name}#".encode() in state.read_bytes()) or (
                is_killed and await api.get(PATH) == before
            ):
                await asyncio.sleep(0.02)
        with monkeypatch.context() as patch, pytest.raises(asyncio.CancelledError):
            if is_killed:
                patch.setattr(record_backups.Backup, "save", mock.AsyncMock())
            running.cancel()
            await running
        await api.delete(paths.of("v1", "pods", "default", name), grace_s=0)
        return (tmp_path / name / records.TRACE).read_bytes()

    monkeypatch.setattr(tasks, "run_until_stopped", lambda work: work)
    monkeypatch.setattr(observers, "UPDATE_S", 0.02)
    if is_killed:
        monkeypatch.setattr(observers, "UPDATES_PER_BACKUP", observers.UPDATES_PER_COMMIT)
    await observe("first")
    assert b"default/pod-first#1," in await observe("second")
