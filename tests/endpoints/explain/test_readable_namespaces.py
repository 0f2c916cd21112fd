"""Who may read some namespaces only learns no name of another: neither in lists, nor in reasons, history or what-if answers."""

import itertools
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import aiohttp
import orjson
import pytest
import yaml

from scheduler.common.apiserver import paths, readable_namespaces
from scheduler.core.gang import effects, events
from scheduler.core.model import gangs, reasons, requests
from scheduler.core.model.causes import Cause
from scheduler.core.placement import placements
from scheduler.endpoints.explain import callers, history
from scheduler.programs.service.replica import readers
from tests.endpoints.explain import questions
from tests.endpoints.explain.access_rights import Rights
from tests.support import live

SPACES = ("amber", "birch", "cobalt")
"""Every object has the name of its namespace in its own."""

OF_ALL_NAMESPACES = {"/explain/policy": "kind: ScoringPolicy", "/explain/mix": None}
"""The routes that need permission in all namespaces, each with the body of a request."""


def gang(space: str, name: str, size: int, priority: int = 0, **notes: str) -> list[dict[str, Any]]:
    pods = [live.pod(f"{space}-{name}-{i}", f"{space}-{name}", size, **notes) for i in range(size)]
    return [pod | {"spec": pod["spec"] | {"priority": priority}} for pod in pods]


async def furnish(home: live.Cluster) -> None:
    """Have gangs that run, wait, were evicted and have ended, in every namespace."""
    for space in SPACES:
        await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": space}})
        await home.create(live.template("eight", 8), live.template("one", 1), space=space)
    await home.create(*gang("birch", "old", 1), space="birch")
    await home.bound("birch-old-0", space="birch")
    await home.api.delete(paths.of("v1", "pods", "birch", "birch-old-0"), grace_s=0)
    await home.create(*gang("amber", "train", 2, expected_seconds="9000"), space="amber")
    await home.bound("amber-train-0", "amber-train-1", space="amber")
    await home.create(*gang("birch", "train", 2), space="birch")
    await home.bound("birch-train-0", "birch-train-1", space="birch")
    await home.create(*gang("cobalt", "urgent", 1, 1000), space="cobalt")
    await home.bound("cobalt-urgent-0", space="cobalt")
    await home.create(*gang("cobalt", "next", 3), space="cobalt")
    await home.create(live.pod("cobalt-late", claim="one"), space="cobalt")


async def asked(asker: questions.Asker, token: str) -> list[tuple[str, int, str]]:
    """Ask everything that can be asked, and return addresses, statuses and answers."""
    answers = []
    async with aiohttp.ClientSession(headers={"Authorization": f"Bearer {token}"}) as session:

        async def ask(path: str, body: str | None = None) -> str:
            async with session.request("POST" if body else "GET", asker.server + path, data=body) as answer:
                answers.append((path, answer.status, text := await answer.text()))
                return text

        fleet = orjson.loads(await ask("/explain/top"))["nodes"]
        document = orjson.loads(await ask("/openapi.json"))
        for path, methods in document["paths"].items():
            if path in OF_ALL_NAMESPACES:
                await ask(path, OF_ALL_NAMESPACES[path])
            elif "post" in methods:
                for space in SPACES:
                    items = gang(space, "new", 4, 10)
                    await ask(f"{path}?namespace={space}", yaml.safe_dump_all(items))
            elif "{namespace}" in path:
                for space, name in itertools.product(SPACES, ("train", "next", "urgent", "old", "train-0", "late")):
                    await ask(path.format(namespace=space, kind="gang", name=f"{space}-{name}"))
            elif "{table}" in path:
                for table in ("running", "finished"):
                    await ask(path.format(table=table))
            else:
                for node in fleet if "{name}" in path else fleet[:1]:
                    await ask(path.format(name=node["node"]))
    return answers


def names(*texts: str) -> set[str]:
    """Return the namespaces that texts give away."""
    return {space for space in SPACES if any(space in text for text in texts)}


async def test_no_answer_names_what_the_caller_may_not_read(
    home: live.Cluster, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setattr(home.api, "create", Rights(home).answer)
    asker = questions.Asker(questions.free_port())
    await home.start(port=asker.port, protect="explain", audit_folder=str(tmp_path))
    await furnish(home)
    for own in ({"amber"}, {"birch", "cobalt"}):
        answers = await asked(asker, "+".join(sorted(own)))
        for path, status, text in answers:
            if path in OF_ALL_NAMESPACES:
                assert status == 403 and not names(text), text
            elif names(path) <= own:
                assert status != 403 and names(text) <= own, (path, text)
            else:
                assert status == 403 and names(text) == names(path), (path, text)
        assert names(*(text for path, _, text in answers if not names(path))) == own
        [running] = (orjson.loads(text)["table"] for path, _, text in answers if path == "/explain/overview/running")
        workloads = [row["cells"]["WORKLOAD"] for row in running["rows"]]
        assert workloads and all(map(names, workloads)), "KIND/NAME is no name in the namespace KIND"


async def test_namespaces_without_gangs_cost_no_review(home: live.Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    rights, asker = Rights(home), questions.Asker(questions.free_port())
    monkeypatch.setattr(home.api, "create", rights.answer)
    for space in (f"web-{number}" for number in range(12)):
        await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": space}})
        await home.create(live.pod("web") | {"spec": {"containers": [{"name": "main", "image": "test"}]}}, space=space)
    await home.create(live.pod("own"))
    await home.start(port=asker.port, protect="explain")
    async with aiohttp.ClientSession(asker.server, headers={"Authorization": "Bearer default"}) as session:
        assert (await session.get("/explain/gangs")).ok
        assert (await session.post("/explain/whatif", data=yaml.safe_dump(live.pod("new")))).ok
    assert len(rights.reviewed - {""}) <= readers.MOST_ASKED


FOREIGN, OWN = effects.Claimant("birch/birch-0", "birch"), effects.Claimant("amber/amber-0", "amber")
TRAIN = gangs.Gang("amber/train", (gangs.Role("pods", 1, requests.PodRequest(gpus=8)),), "amber")
PLACED = placements.Placement(TRAIN, (), "rack", "zone/rack")


def decisions(by: effects.Claimant) -> list[effects.Effect]:
    """Return each decision that can name another gang, tenant or Reservation."""
    because, queued = f"submitted {by.gang}", reasons.Rejection(TRAIN.name, reasons.Reason.QUEUED)
    booked = effects.Claimant("", by.tenant)
    return [
        effects.Wait(
            TRAIN,
            queued.with_causes_prepended(Cause.from_facts("BehindQuota", gang=by.gang, tenant=by.tenant)),
            because,
        ),
        effects.Evict(TRAIN, PLACED, effects.Eviction.PREEMPTED, because, by=by),
        effects.Evict(TRAIN, PLACED, effects.Eviction.RESERVED, "time", detail=f"{by.tenant}-run", by=booked),
        effects.Refill(TRAIN, PLACED, (), 0, because, shrunk=effects.Eviction.PREEMPTED, by=by),
        effects.Notice(TRAIN, effects.Eviction.PREEMPTED, 60, because, by),
    ]


async def amber() -> callers.Caller:
    async def ask(namespaces: Iterable[str]) -> frozenset[str]:
        return frozenset({"amber"} & set(namespaces))

    readable = readable_namespaces.ReadableNamespaces(ask)
    await readable.learn(SPACES)
    return callers.Caller(tenants={"amber"}, readable=readable)


@pytest.mark.parametrize("by", [FOREIGN, OWN], ids=["foreign", "own"])
async def test_the_history_is_worded_for_its_reader(by: effects.Claimant) -> None:
    past, caller = history.History(), await amber()
    past.decided(events.Tick(), decisions(by), 0.0)
    assert len(past.of(TRAIN.name)) == len(decisions(by))
    for entry in past.of(TRAIN.name):
        whole, told = entry.told(callers.ADMINISTRATOR), entry.told(caller)
        assert f"tenant {by.tenant}" in whole.text
        assert told == whole if by is OWN else "birch" not in repr(told) and "another tenant" in told.text


async def test_finished_text_of_early_logs_and_keys_that_look_like_uids_are_hidden() -> None:
    caller, early = await amber(), Cause.from_facts("Note", text="behind gang birch/birch-0")
    waits = effects.Wait(TRAIN, reasons.Rejection(TRAIN.name, reasons.Reason.QUEUED, causes=(early,)), "")
    assert "birch" in history.text(waits) and "birch" not in history.text(waits, caller)
    assert "job-birch" not in caller.trigger("submitted claim/job-birch")
