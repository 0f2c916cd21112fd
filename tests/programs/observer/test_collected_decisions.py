"""A replica sends its decision logs to the observer's routes, and the plugin saves them."""

import asyncio
import contextlib
import urllib.request

import pytest
from starlette.applications import Starlette

from scheduler.common.apiserver import errors, port_forwards
from scheduler.common.http import listeners
from scheduler.programs.installation import observer_findings
from scheduler.programs.observer import decision_routes
from scheduler.programs.service.replica import log_senders
from scheduler.record import journals, log_copies, replays
from tests.kubectl import plugin
from tests.patience import patient
from tests.record.random_runs import run
from tests.testbed.machine import ports


class Observer:
    """The observer's routes on a port of this machine, in place of the port-forward. `outage` has the next errors."""

    def __init__(self, collection):
        self.collection, self.port = collection, ports.one()
        self.url, self.has_seen_observer_running, self.outage = f"http://127.0.0.1:{self.port}", True, []

    async def discover_observer_pod(self):
        pass

    async def post_log_batch(self, body):
        if self.outage:
            raise self.outage.pop()
        try:
            answer = await asyncio.to_thread(urllib.request.urlopen, self.url + observer_findings.DECISIONS_PATH, body)
        except urllib.error.HTTPError as error:
            with error:
                raise errors.from_response(error.status, {}, error.read()) from None
        with answer:
            return answer.read()


@contextlib.asynccontextmanager
async def served(collection):
    observer = Observer(collection)
    server = listeners.new(Starlette(routes=decision_routes.of(collection)), "127.0.0.1", observer.port)
    serving = asyncio.create_task(server.serve())
    await until(lambda: server.started)
    try:
        yield observer
    finally:
        server.should_exit = True
        await serving


async def until(condition):
    async with asyncio.timeout(patient(20)):
        while not condition():
            await asyncio.sleep(0.01)


@pytest.fixture(autouse=True)
def quick(monkeypatch):
    monkeypatch.setattr(log_senders, "INTERVAL_S", 0.02)


def logs(folder):
    return {term: list(journals.lines(folder, term)) for term in (journals.terms(folder) if folder.exists() else ())}


async def test_a_replica_that_ends_waits_for_an_observer_that_restarts(tmp_path):
    own, volume, saved = tmp_path / "own", tmp_path / "volume", tmp_path / "saved"
    async with served(log_copies.CopiedLogFolder(volume, 1 << 20)) as observer:
        async with log_senders.send_logs_in_background(observer, own, pytest.fail):
            run(own, 0, 20, "t1")
            await until(lambda: logs(volume) == logs(own))
            said = await plugin.call("decisions", saved, "--observer", observer.url)
            assert said.code == 0 and logs(saved) == logs(own), said
            observer.outage = [port_forwards.Broken("no observer is running")] * 5
            run(own, 1, 20, "t2")
        assert logs(volume) == logs(own)

        (saved / "notes.md").write_text("mine")
        said = await plugin.call("decisions", saved, "--observer", observer.url, "--last", "1", "-o", "json")
        assert said.json["terms"] == ["t2"] and logs(saved) == logs(own) and (saved / "notes.md").exists()
        assert (replays.replay(saved).events, replays.replay(saved).difference) == (20, None)


@pytest.mark.parametrize(
    ("error", "has_run"),
    [(port_forwards.Broken("no observer is running"), False), (errors.ApiError(403, "Forbidden", "uninstalled"), True)],
)
async def test_a_replica_does_not_wait_in_vain(tmp_path, error, has_run):
    observer = Observer(None)
    observer.has_seen_observer_running, observer.outage = has_run, [error] * 10
    async with log_senders.send_logs_in_background(observer, tmp_path, pytest.fail):
        run(tmp_path, 0, 3)
    assert len(observer.outage) >= 8


async def test_a_log_without_room_is_counted_once_and_holds_up_no_later_one(tmp_path):
    own, volume, refused = tmp_path / "own", tmp_path / "volume", []
    run(own, 0, 120, "t1")
    run(own, 0, 3, "t2")
    async with served(log_copies.CopiedLogFolder(volume, 10_000)) as observer:
        sender = log_senders.LogSender(own, observer.post_log_batch, lambda: refused.append(1))
        await sender.send_new_log_lines()
        await sender.send_new_log_lines()
    assert len(refused) == 1 and logs(volume) == {"t2": logs(own)["t2"]}


async def test_the_plugin_says_where_else_the_logs_may_be(tmp_path):
    async with served(log_copies.CopiedLogFolder(tmp_path / "volume")) as observer:
        said = await plugin.call("decisions", tmp_path / "saved", "--observer", observer.url)
    assert said.code == 3 and "scheduler.decisions.storageClass" in said.err
