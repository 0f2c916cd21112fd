"""A decision log on a volume that stalls holds up no decision, and reports what it loses."""

import errno
import threading

import pytest

from scheduler.core.gang import effects, events
from scheduler.record import journals, replays, write_queues
from tests.support import small_core


class Log:
    def __init__(self, folder):
        self.problems, self.works = [], threading.Event()
        self.journal = journals.Journal(small_core.core(), folder, "t1", self.problems.append, threaded=True)

    def decide(self, count):
        for _ in range(count):
            [start] = self.journal.handle(events.GangSubmitted(small_core.gang("a", 1)), 0.0)
            assert isinstance(start, effects.Start)
            self.journal.handle(events.GangFinished("a"), 0.0)
            self.journal.flush()


@pytest.fixture
def log(tmp_path, monkeypatch):
    """A log whose volume stalls at the first access, until it `works`."""
    log, store = Log(tmp_path), journals.Journal._store
    monkeypatch.setattr(journals.Journal, "_store", lambda *args: log.works.wait() and store(*args))
    monkeypatch.setattr(write_queues, "WAIT_S", 0.0)
    yield log
    log.journal.close()
    log.works.set()


def test_a_working_volume_has_each_line_after_the_flush(log, tmp_path, monkeypatch):
    monkeypatch.setattr(write_queues, "WAIT_S", None)
    log.works.set()
    log.decide(2)
    assert replays.replay(tmp_path).events == 4


def test_a_stall_is_awaited_once_and_loses_nothing_if_it_ends(log, tmp_path, monkeypatch):
    log.decide(1)
    monkeypatch.setattr(write_queues, "WAIT_S", None)
    log.decide(4)
    assert not list(tmp_path.iterdir())
    log.works.set()
    log.journal.close()
    replayed = replays.replay(tmp_path)
    assert (replayed.events, replayed.difference, log.problems) == (10, None, [])


@pytest.mark.parametrize("limit", ["MOST_BYTES", "STALL_S", "end of the term"])
def test_a_lasting_stall_ends_the_log_and_frees_its_lines(log, limit, monkeypatch):
    log.decide(2)
    assert not log.problems
    if limit.isupper():
        monkeypatch.setattr(write_queues, limit, 0)
    else:
        log.journal.close()
    log.decide(2)
    assert [each.errno for each in log.problems] == [errno.ETIMEDOUT] and not log.journal._queue._writes


def test_an_error_of_the_thread_is_reported_once(tmp_path, monkeypatch):
    monkeypatch.setattr(write_queues, "WAIT_S", None)
    (tmp_path / "file").touch()
    log = Log(tmp_path / "file")
    log.decide(2)
    assert [each.errno for each in log.problems] == [errno.EEXIST]
