"""Tickets become objects, answers become what workers read, and both end."""

import asyncio
import contextlib
import dataclasses
import functools
import time
from pathlib import Path

import orjson
import pytest
import yaml

from muster_gateway.policies import approvals
from muster_gateway.workers import approval_counts, approval_objects, state_files
from scheduler.common.apiserver import client, paths, timestamps
from tests.gateway.authorisation.setups import Records
from tests.gateway.workers.tickets import NAME, ticket
from tests.patience import until
from tests.testbed.controllers import manifests

MANIFESTS = Path(__file__).parents[3] / "deploy" / "gateway" / "approvals.yaml"


class Desk:
    """The keeper's part, and people who answer."""

    def __init__(self, api: client.Client, folder: Path) -> None:
        self.api, self.folder, self.records = api, folder, Records()
        (folder / "tickets").mkdir()

    @contextlib.asynccontextmanager
    async def open(self):
        publish = functools.partial(state_files.publish, self.folder)
        task = asyncio.create_task(
            approval_objects.follow(self.api, "muster-system", self.folder, publish, self.records)
        )
        try:
            yield
        finally:
            task.cancel()
            with contextlib.suppress(asyncio.CancelledError):
                await task

    def ask(self, asked) -> Path:
        path = self.folder / "tickets" / f"{asked['ticket']}.json"
        path.write_bytes(orjson.dumps(asked))
        return path

    def path(self, name: str = "", sub: str = "") -> str:
        return paths.of("muster.dev/v1alpha1", "approvals", "muster-system", name, sub)

    async def objects(self):
        return {item["metadata"]["name"]: item for item in (await self.api.list(self.path()))[0]}

    async def answer(self, state: str = "Approved", name: str = NAME) -> None:
        status = {"state": state, "by": "alice", "at": timestamps.timestamp(0)}
        await self.api.patch(self.path(name, "status"), {"status": status})

    def state(self, now: float | None = None) -> str:
        """Return how the ticket stands for a worker."""
        known = {}
        files = state_files.StateFiles(self.folder, {"approvals": known.update}, {})
        files.refresh()
        return approvals.Approvals.load(known).state(NAME, time.time() if now is None else now)


@pytest.fixture
async def desk(api: client.Client, tmp_path: Path) -> Desk:
    [definition] = manifests.of_kind(yaml.safe_load_all(MANIFESTS.read_text()), [manifests.CRD])
    await api.create(paths.of("apiextensions.k8s.io/v1", "customresourcedefinitions"), definition)
    return Desk(api, tmp_path)


async def test_a_ticket_is_asked_once_and_its_answer_reaches_the_workers(desk: Desk) -> None:
    async with desk.open():
        file = desk.ask(ticket())
        await until(lambda: not file.exists())
        [item] = (await desk.objects()).values()
        assert item["spec"]["wants"] == "call tool pay at POST tools.test/mcp"
        assert item["spec"]["request"]["arguments"] == '{"eur": 5}'
        assert desk.state() == "open"
        desk.ask(ticket())
        await until(lambda: not file.exists())
        assert (await desk.objects())[NAME]["metadata"]["uid"] == item["metadata"]["uid"]
        await desk.answer()
        await until(lambda: desk.state() == "approved")
        assert desk.state(time.time() + 700) == "open", "the API server's time counts, not that of who answers"
    [record] = desk.records.kept
    assert (record["hook"], record["outcome"], record["by"]) == ("approval", "approved", "alice")
    assert abs(record["answered"] - time.time()) < 60 and record["request"]["arguments"] == {"eur": 5}


async def test_a_new_keeper_puts_no_answer_on_record_again(desk: Desk) -> None:
    async with desk.open():
        desk.ask(ticket())
        await until(desk.objects)
        await desk.answer("Denied")
        await until(lambda: desk.state() == "denied")
    async with desk.open():
        file = desk.ask(ticket("t-other"))
        await until(lambda: not file.exists())
    assert len(desk.records.kept) == 1


async def test_an_answer_that_cannot_be_logged_does_not_count(desk: Desk, monkeypatch) -> None:
    monkeypatch.setattr(approval_objects, "PAUSE_S", 0.05)
    desk.records.failure = OSError(28, "No space left on device")
    async with desk.open():
        desk.ask(ticket())
        await until(desk.objects)
        await desk.answer()
        await asyncio.sleep(0)
        file = desk.ask(ticket("t-later"))
        desk.records.failure = None
        await until(lambda: not file.exists())
        await until(lambda: desk.state() == "approved")
    assert len(desk.records.kept) == 1


async def test_what_has_ended_is_asked_anew(desk: Desk) -> None:
    async with desk.open():
        file = desk.ask(ticket(valid_s=0))
        await until(desk.objects)
        first = (await desk.objects())[NAME]["metadata"]["uid"]
        await desk.answer()
        await until(lambda: desk.records.kept)
        await until(lambda: not file.exists())
        desk.ask(ticket())
        await until(lambda: not file.exists())
        item = (await desk.objects())[NAME]
    assert item["metadata"]["uid"] != first and "status" not in item


async def test_old_objects_go(desk: Desk, monkeypatch) -> None:
    monkeypatch.setattr(approval_objects, "KEPT_S", 1.0)
    async with desk.open():
        file = desk.ask(ticket())
        await until(lambda: not file.exists())

        async def is_gone() -> bool:
            return not await desk.objects()

        await until(is_gone)


async def test_tickets_that_make_no_sense_and_floods_are_left_out(desk: Desk, monkeypatch) -> None:
    monkeypatch.setattr(approval_objects, "MOST", 2)
    async with desk.open():
        files = [desk.ask(ticket(f"t-{number}")) for number in range(4)]
        files.append(desk.ask({"ticket": "t-strange"}))
        files.append(desk.ask(ticket("t-somebody", principal="bob")))
        await until(lambda: not any(file.exists() for file in files))
        assert sorted(await desk.objects()) == ["t-0", "t-1", "t-somebody"]


async def test_replicas_share_the_uses_of_an_approval(desk: Desk) -> None:
    async with desk.open():
        desk.ask(ticket(uses=3))
        await until(desk.objects)
        await desk.answer()
        await until(lambda: desk.records.kept)
    given = approvals.Answer(**approval_objects.answer((await desk.objects())[NAME]))
    counts = [approval_counts.count(desk.api, "muster-system", NAME, given) for _ in range(5)]
    assert sorted(await asyncio.gather(*counts)) == ["taken"] * 3 + ["used up"] * 2
    other = dataclasses.replace(given, until=given.until + 1)
    assert await approval_counts.count(desk.api, "muster-system", NAME, other) == "used up"
    assert await approval_counts.count(desk.api, "muster-system", "t-gone", given) == "used up"


async def test_a_pause_that_one_replica_notes_lets_one_round_pass_at_another(desk: Desk, monkeypatch) -> None:
    async def connect(kubeconfig):
        return contextlib.nullcontext(desk.api)

    async with desk.open():
        desk.ask(ticket(uses=3))
        await until(desk.objects)
        await desk.answer()
        await until(lambda: desk.records.kept)
    given = approvals.Answer(**approval_objects.answer((await desk.objects())[NAME]))
    monkeypatch.setattr(approval_counts.client.Client, "connect", connect)
    one, other = (approval_counts.ApprovalCounts("", "muster-system") for _ in range(2))
    uses = asyncio.Queue()
    for _ in range(2):  # a check and its retry
        other.resume(NAME, given, uses.put_nowait, "round")
    one.pause(NAME, given)
    assert [await uses.get(), await uses.get()] == ["taken"] * 2
    monkeypatch.setattr(approval_counts.approval_uses, "WAIT_S", 0.0)
    other.resume(NAME, given, uses.put_nowait, "reported late")
    other.resume(NAME, given, uses.put_nowait)  # from a gateway with a short timeout
    assert await uses.get() == "not paused"
    one.pause(NAME, given)
    assert await uses.get() == "taken"
    monkeypatch.setattr(approval_counts, "REPORT_S", 0.0)
    other.resume(NAME, given, uses.put_nowait, "repeated by the client")
    assert await uses.get() == "not paused"
