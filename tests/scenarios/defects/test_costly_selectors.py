"""Selectors within every limit of one evaluation share one budget, and ordinary ones fit in it on a large cluster."""

import asyncio
from typing import Any

import pytest

from scheduler.endpoints.webhook import admission
from scheduler.inputs.claims.selectors import budgets, cel, cel_device
from scheduler.inputs.cluster import webhook_lookup
from scheduler.programs.service.loop import costly_gangs, executors
from tests.endpoints.webhook import reviews
from tests.support import live, mock_clusters, scenarios

pytestmark = pytest.mark.regression

OWN = 'device.attributes["gpu.muster.dev"]'
FORTY = list(range(40))
SMALL = 15_000


def loops(value: str, salt: int = 0) -> str:
    return f"{FORTY}.all(a, {FORTY}.all(b, {value} != string(a + b + {salt})))"


def request(name: str, *selectors: str, device_class: str = live.GPU_CLASS) -> dict[str, Any]:
    exactly = {"deviceClassName": device_class, "selectors": [{"cel": {"expression": text}} for text in selectors]}
    return {"name": name, "exactly": exactly}


@pytest.fixture
def steps(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Count the steps of all evaluations, whoever runs them, under a tenth of the budget."""
    counted, evaluate = [0], cel.Program.evaluate

    def counting(self: cel.Program, device: cel_device.Device, *limit: int) -> object:
        try:
            return evaluate(self, device, *limit)
        finally:
            counted[0] += device.steps[0]

    monkeypatch.setattr(cel.Program, "evaluate", counting)
    monkeypatch.setattr(budgets, "MAX_STEPS", SMALL)
    monkeypatch.setattr(costly_gangs, "GROWTH", 4)
    return counted


def create(cluster: mock_clusters.MockCluster, name: str, requests: list[dict[str, Any]]) -> None:
    spec = {"spec": {"devices": {"requests": requests}}}
    cluster.create(mock_clusters.TEMPLATES, {"metadata": {"name": name}, "spec": spec})
    pod = live.pod(name, claim=name)
    pod["metadata"]["labels"] = {"gang": name}
    cluster.create("pods", pod)


async def submit(cluster: mock_clusters.MockCluster, name: str, requests: list[dict[str, Any]]) -> None:
    create(cluster, name, requests)
    await asyncio.sleep(20)


def publish_other_devices(cluster: mock_clusters.MockCluster) -> None:
    cluster.create("deviceclasses.resource.k8s.io", {"metadata": {"name": "any"}, "spec": {}})
    pool = {"name": "other", "generation": 1, "resourceSliceCount": 1}
    spec = {"driver": "x.example.com", "nodeName": scenarios.nodes(cluster)[0], "pool": pool}
    spec["devices"] = [{"name": f"x-{number}"} for number in range(4)]
    cluster.create("resourceslices.resource.k8s.io", {"metadata": {"name": "other"}, "spec": spec})


@pytest.mark.parametrize(
    "requests",
    [
        [request("r", loops(f"{OWN}.uuid"))],
        [request("r", *(loops("device.driver", salt) for salt in range(32)))],
        [request(f"r{n}", f"{FORTY}.all(a, [1, 2, 3].all(b, a + b != -{n + 1}))") for n in range(32)],
        [request(f"r{n}", loops("device.driver", n) + " && 1 / 0 == 1") for n in range(32)],
    ],
    ids=["every UUID", "many selectors", "many requests", "many that fail"],
)
def test_a_pod_is_refused_after_one_budget_and_not_evaluated_again(tmp_path, monkeypatch, steps, requests):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, "picky", requests)
        refusal = scenarios.last_event(cluster, "picky", "GangInvalid")
        assert "claim picky-devices" in refusal and f"more than {SMALL:,} steps; use fewer or simpler" in refusal
        cluster.taint_device(scenarios.nodes(cluster)[0], True)
        await submit(cluster, "plain", [request("r")])
        assert scenarios.running_pods(cluster) == {"plain"}
        assert steps[0] < 2 * SMALL

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_claim_for_any_class_has_one_budget_too(tmp_path, monkeypatch, steps):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        publish_other_devices(cluster)
        await submit(
            cluster, "picky", [request(f"r{n}", loops("device.driver", n), device_class="any") for n in range(32)]
        )
        await submit(cluster, "plain", [request("r")])
        assert "plain" in scenarios.running_pods(cluster)
        assert steps[0] < 3 * SMALL

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize("device_class", [live.GPU_CLASS, "any"])
@pytest.mark.parametrize("claims", [1, 16], ids=["one claim", "many claims"])
@pytest.mark.parametrize("is_managed", [True, False], ids=["managed", "unmanaged"])
def test_a_pod_has_one_budget_from_its_admission_on(tmp_path, monkeypatch, steps, is_managed, claims, device_class):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        cluster.create("deviceclasses.resource.k8s.io", {"metadata": {"name": "any"}, "spec": {}})
        cluster.create("namespaces", {"metadata": {"name": "other"}})
        space = cluster if is_managed else cluster.within("other")
        every = [request(f"r{n}", loops(f"{OWN}.uuid", n), device_class=device_class) for n in range(16)]
        for n in range(claims):
            spec = {"spec": {"devices": {"requests": every[n::claims]}}}
            space.create(mock_clusters.TEMPLATES, {"metadata": {"name": f"t{n}"}, "spec": spec})
        await asyncio.sleep(5)
        pod = live.pod("picky")
        pod["metadata"]["labels"] = {"gang": "picky"}
        pod["metadata"]["namespace"] = namespace = "default" if is_managed else "other"
        pod["spec"]["resourceClaims"] = [{"name": f"c{n}", "resourceClaimTemplateName": f"t{n}"} for n in range(claims)]
        review = admission.review_pod if is_managed else admission.review_unmanaged_pod
        review(webhook_lookup.WebhookLookup(cluster.home.scheduler.cache), reviews.body(pod, namespace=namespace))
        assert steps[0] < 2 * SMALL
        space.create("pods", pod)
        await submit(cluster, "plain", [request("r")])
        assert "plain" in scenarios.running_pods(cluster)
        assert steps[0] < 3 * SMALL

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


async def until_bound(cluster: mock_clusters.MockCluster, name: str) -> None:
    async with asyncio.timeout(60):
        while not cluster.get("pods", name)["spec"].get("nodeName"):
            await asyncio.sleep(0.05)


@pytest.mark.parametrize("is_new_leader", [False, True], ids=["same leader", "new leader"])
def test_the_work_before_an_ordinary_pod_does_not_grow_with_the_costly_ones(
    tmp_path, monkeypatch, steps, is_new_leader
):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        if is_new_leader:
            await cluster.home.stop()
        for number in range(60):
            create(cluster, f"costly-{number}", [request("r", loops(f"{OWN}.uuid", number))])
        create(cluster, "plain", [request("r")])
        if is_new_leader:
            await cluster.home.start(**cluster.settings)
        await until_bound(cluster, "plain")
        assert 0 < started_after[0] < SMALL

    started_after, write = [], executors.Executor.write

    def noting(*arguments: Any, **more: Any) -> Any:
        started_after.append(steps[0])
        return write(*arguments, **more)

    monkeypatch.setattr(executors.Executor, "write", noting)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_costly_selector_within_the_budget_gets_its_answer_behind_others_in_a_busy_cluster(
    tmp_path, monkeypatch, steps
):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        for number in range(2):
            create(cluster, f"costly-{number}", [request("r", loops(f"{OWN}.uuid", number))])
        create(cluster, "fair", [request("r", f"{list(range(100))}.all(a, {OWN}.uuid != string(a))")])
        for tick in range(60):
            cluster.patch("pods", "costly-0", {"metadata": {"annotations": {"tick": str(tick)}}})
            await asyncio.sleep(0.5)
        assert scenarios.running_pods(cluster) == {"fair"}
        assert "expensive to evaluate" in scenarios.last_event(cluster, "fair", "GangWaiting")
        assert all("use fewer" in scenarios.last_event(cluster, f"costly-{n}", "GangInvalid") for n in range(2))

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_the_webhook_gates_a_pod_without_evaluating_its_costly_selectors(tmp_path, monkeypatch, steps):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        spec = {"spec": {"devices": {"requests": [request("r", loops(f"{OWN}.uuid"))]}}}
        cluster.create(mock_clusters.TEMPLATES, {"metadata": {"name": "picky"}, "spec": spec})
        await asyncio.sleep(5)
        lookup = webhook_lookup.WebhookLookup(cluster.home.scheduler.cache)
        assert lookup.requests_muster_devices("default", [("ResourceClaimTemplate", "picky")])
        assert 0 < steps[0] < SMALL / 10

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_a_trial_that_cuts_an_evaluation_off_gives_no_answer():
    device = cel_device.Device("d", "gpu", {}, {})
    with pytest.raises(budgets.OverBudget):
        budgets.Budget(limit=100).holds(f"!({loops('device.driver')}) || false", device)
    assert budgets.Budget().holds(loops("device.driver"), device)


def test_simple_selectors_cost_next_to_nothing_however_many_devices_there_are(tmp_path, monkeypatch):
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await submit(cluster, "simple", [request("r", f'{OWN}.uuid != "GPU-1"', f'{OWN}.uuid != "GPU-2"')])
        assert scenarios.running_pods(cluster) == {"simple"}, scenarios.last_event(cluster, "simple", "GangInvalid")

    monkeypatch.setattr(budgets, "MAX_STEPS", 100)
    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=32")


@pytest.mark.parametrize(
    "test",
    [f" in {[f'GPU-{n:036x}' for n in range(100)]}", ".matches('^GPU-(0a|1b)[0-9a-f-]+$')"],
    ids=["list", "pattern"],
)
def test_a_hundred_uuids_or_a_pattern_fit_in_the_budget_for_four_thousand_gpus(test):
    budget, device = budgets.Budget(4000), cel_device.Device("d", "gpu", {"d": {"uuid": "GPU-" + "f" * 36}}, {})
    for _ in range(100):
        assert budget.holds(f"!(device.attributes['d'].uuid{test})", device)
    assert budget.spent * 40 <= budgets.MAX_STEPS
