"""The record on its volume: a kill at any write, the size limit, and folders that hold something else."""

import itertools
import os
import shutil

import pytest

from scheduler.programs.observer import record_folder, records
from simulator.observed import histories
from tests.programs.observer import clusters


class Killed(BaseException):
    pass


@pytest.fixture(autouse=True)
def without_syncs(monkeypatch):
    """A killed process loses nothing that it has written."""
    monkeypatch.setattr(os, "fsync", lambda _: None)


def kill_at(monkeypatch, number):
    """Die at a call that changes a file; a write gets half way."""
    calls = itertools.count()

    def dying(name, real):
        def call(*arguments):
            if next(calls) == number:
                if name == "write":
                    real(arguments[0], arguments[1][: len(arguments[1]) // 2])
                raise Killed
            return real(*arguments)

        return call

    for name in ("write", "fsync", "replace", "truncate"):
        monkeypatch.setattr(os, name, dying(name, getattr(os, name)))


def short_jobs(cluster, names):
    for name in names:
        cluster.job(name, 1).bind(**{f"{name}_0": "n0"}).at(cluster.now + 30).finish(f"{name}-0").at(cluster.now)
    return cluster


@pytest.mark.parametrize(("limit_bytes", "names"), [(1 << 20, "abcdefgh"), (1300, "bcdefgh")], ids=["appends", "trims"])
def test_a_kill_at_any_write_loses_no_job_and_repeats_none(tmp_path, monkeypatch, limit_bytes, names):
    cluster = short_jobs(clusters.Cluster(tmp_path, limit_bytes, {"n0": "a"}).start(), "abcd").stop()
    short_jobs(cluster, "efgh").put("nodes", clusters.node("n1"))
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    for number in itertools.count():
        shutil.rmtree(tmp_path)
        tmp_path.mkdir()
        for path, data in before.items():
            path.write_bytes(data)
        with monkeypatch.context() as patch:
            kill_at(patch, number)
            try:
                cluster.start().stop()
                break
            except Killed:
                copied = histories.read({name: (tmp_path / name).read_bytes() for name in records.FILES})
        assert len({job.gang.name for job in copied.jobs}) == len(copied.jobs) >= 4
        cluster.limit_bytes = 1 << 20
        history = histories.read(cluster.start().files())
        cluster.limit_bytes = limit_bytes
        expected = names if history.trimmed else "abcdefgh"
        assert sorted(job.gang.name.partition("#")[0] for job in history.jobs) == [
            f"ml/job-{name}" for name in expected
        ]
        assert set(history.in_service) == {"n0", "n1"}
    assert number >= 11 and cluster.start().observer.record.state.trimmed == (len(names) < 8)


def test_a_kill_while_the_record_is_created(tmp_path, monkeypatch):
    for number in range(12):
        (folder := tmp_path / str(number)).mkdir()
        with monkeypatch.context() as patch, pytest.raises(Killed):
            kill_at(patch, number)
            record_folder.RecordFolder(folder, 1000)
        assert record_folder.RecordFolder(folder, 1000).state == records.State(
            records.VERSION, columns=len(records.COLUMNS)
        )


def test_the_size_is_bounded(tmp_path):
    cluster = clusters.Cluster(tmp_path, 4000, {"n0": "a"}).start()
    cluster.files()
    at_first = sum(path.stat().st_size for path in tmp_path.iterdir())
    for number in range(60):
        cluster.put("nodes", clusters.node(f"spot{number}"))
        short_jobs(cluster, [f"j{number}"]).delete("nodes", f"spot{number}").delete("pods", f"j{number}-0").files()
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) - at_first < 4000
    assert cluster.jobs()[-1][0] == "ml/job-j59#60"
    assert "The oldest jobs were dropped" in cluster.report()["assumptions"][-1]


@pytest.mark.parametrize(
    ("name", "data", "message"),
    [
        (records.STATE, b"{", "state.json: not the state of a record"),
        (records.STATE, b'{"version": 2}', "of version 2; use a newer Muster"),
        (records.STATE, None, "there is a trace.csv, but no state.json"),
        (records.TRACE, records.HEADER, "the row of job ml/job-a#1 is missing"),
        (records.FLEET, b"[]", "fleet.json: not a dump of nodes"),
    ],
)
def test_a_damaged_record_is_not_overwritten(tmp_path, name, data, message):
    short_jobs(clusters.Cluster(tmp_path).start(), "a").stop()
    (tmp_path / name).unlink()
    if data:
        (tmp_path / name).write_bytes(data)
    with pytest.raises(records.RecordError) as raised:
        record_folder.RecordFolder(tmp_path, 1000)
    assert message in str(raised.value)


def test_users_text_is_no_formula_and_no_line():
    job = records.Job("ml/a#1", "ml/a", 1, records.Shape(tenant="=1+1", required_level="a\nb"), end_s=2)
    assert records.rows([job]).count(b"\n") == 1 and b",'=1+1," in records.rows([job])


@pytest.mark.parametrize("name", [records.FLEET, *records.SETUP_FILES])
def test_a_new_record_does_not_replace_a_file_of_the_user(tmp_path, name):
    (tmp_path / name).write_text("mine")
    with pytest.raises(records.RecordError, match=f"there is a {name}"):
        record_folder.RecordFolder(tmp_path, 1 << 20)
    assert [path.read_text() for path in tmp_path.iterdir()] == ["mine"]


def test_an_export_lists_jobs_as_they_appeared_and_not_as_they_ended(tmp_path):
    cluster = clusters.Cluster(tmp_path, 1 << 20, {"n0": "a"}).start()
    for name in "abcdefghijk":
        cluster.job(name, 1).at(cluster.now)
    for name in "kjihgfedcb":
        cluster.bind(**{f"{name}_0": "n0"}).at(cluster.now + 30).finish(f"{name}-0").at(cluster.now)
    cluster.stop()
    exported = histories.read(record_folder.RecordFolder(tmp_path, 1 << 20).export())
    assert [job.gang.name.partition("#")[0][-1] for job in exported.jobs] == list("abcdefghijk")
