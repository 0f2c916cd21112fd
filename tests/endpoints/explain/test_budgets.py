"""A request beyond a limit is refused before the work, and a long one lets the event loop serve others."""

import asyncio
import threading

import orjson
import pytest

from scheduler.core.forecast import policy_trials
from scheduler.endpoints.explain import explain_policies, explain_whatif, manifest, time_budgets
from scheduler.inputs.objects import pods
from tests.endpoints.explain import jobs, questions
from tests.patience import patient
from tests.support import live, oversized

pytestmark = pytest.mark.regression


def listed(*items: object) -> bytes:
    return orjson.dumps({"kind": "List", "items": items})


def policy(name: str) -> dict[str, object]:
    return {"apiVersion": "muster.dev/v1alpha1", "kind": "ScoringPolicy", "metadata": {"name": name}, "spec": {}}


@pytest.fixture
async def ready(home: live.Cluster, asker: questions.Asker) -> questions.Asker:
    await home.create(live.pod("runs"))
    await home.bound("runs")
    return asker


async def test_requests_beyond_a_size_are_refused_without_the_work(ready: questions.Asker, monkeypatch) -> None:
    made, like = [], pods.like
    monkeypatch.setattr(pods, "like", lambda *given: made.append(None) or like(*given))
    monkeypatch.setattr(manifest, "MAX_PODS", 100)
    policies = listed(*(policy(f"p{number}") for number in range(explain_policies.MAX_POLICIES + 1)))
    for path in ("/explain/whatif", "/explain/capacity", "/explain/policy"):
        for text, problem in (*oversized.YAML.values(), (policies.decode(), "send at most 64")):
            assert problem in (await ready.ask(path, text.encode(), 400))["detail"]
    for size in (100_000, 40):
        body = listed(*(jobs.job(f"j{number}", size) for number in range(64)))
        assert "more than 100 pods" in (await ready.ask("/explain/whatif", body, 400))["detail"]
    assert len(made) == 80


@pytest.mark.parametrize(
    ("path", "limit"),
    [("whatif", "ON_LOOP_S"), ("whatif", "IN_THREAD_S"), ("capacity", "IN_THREAD_S"), ("policy", "IN_THREAD_S")],
)
async def test_a_request_ends_when_its_time_is_up(ready: questions.Asker, monkeypatch, path: str, limit: str) -> None:
    body = listed(policy("p") if path == "policy" else jobs.job("j", 1))
    with monkeypatch.context() as patched:
        patched.setattr(time_budgets, limit, 0.0)
        assert "needs more than 0 s" in (await ready.ask(f"/explain/{path}", body, 400))["detail"]
    await ready.ask(f"/explain/{path}", body)


@pytest.mark.parametrize(
    ("path", "owner", "name"),
    [
        ("whatif", manifest, "parse"),
        ("whatif", explain_whatif, "_tried"),
        ("policy", policy_trials, "compare_policies_on_current_workload"),
    ],
)
async def test_pods_are_scheduled_while_a_request_is_at_work(home, ready, monkeypatch, path, owner, name) -> None:
    began, may_end, work = threading.Event(), threading.Event(), getattr(owner, name)

    def held(*given, **named):
        began.set()
        assert may_end.wait(patient(10)), "the request occupies the event loop"
        return work(*given, **named)

    monkeypatch.setattr(owner, name, held)
    body = listed(policy("p") if path == "policy" else jobs.job("j", 1))
    asking = asyncio.create_task(ready.ask(f"/explain/{path}", body))
    await asyncio.to_thread(began.wait, patient(10))
    await home.create(live.pod("meanwhile"))
    await home.bound("meanwhile")
    assert (await ready.raw("/healthz"))[0] == 200 and not asking.done()
    may_end.set()
    await asking


async def test_work_in_slices_lets_other_tasks_run(monkeypatch) -> None:
    monkeypatch.setattr(time_budgets, "SLICE_S", 0.0)
    order: list[object] = []
    asyncio.get_running_loop().call_soon(order.append, "other")
    await time_budgets.in_slices(order.append(number) for number in range(2))
    assert order == [0, "other", 1]
