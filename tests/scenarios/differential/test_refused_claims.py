"""The eviction for a refused claim leaves no job or service worse off than a kubelet that just keeps trying."""

import asyncio
import math
from dataclasses import dataclass

import pytest

from scheduler.controller.lifecycle.views import refused_claims
from scheduler.core.model import claims, names
from scheduler.inputs.workloads import replacements
from tests.scenarios.differential import job_controllers, service_controllers
from tests.scenarios.differential.cases import Workload
from tests.scenarios.differential.node_pools import name_of
from tests.support import operator_manifests, scenarios
from tests.support.mock_clusters import CLAIMS, Item, MockCluster
from tests.support.permissions import without_suspension  # noqa: F401  a fixture

pytestmark = pytest.mark.slow

STEP_S, END_S = 10, 2400
CONDITION = {"type": claims.PREPARED, "status": "False", "reason": claims.REFUSED, "message": "gpu-0 is in use"}


@dataclass(frozen=True)
class Refusal:
    """The drivers of the first `nodes` that get a pod refuse for `lasts_s`. If it is `false`, the pods start anyway."""

    nodes: int
    lasts_s: float
    false: bool = False


REFUSALS = {
    "lasting": Refusal(1, math.inf),
    "brief": Refusal(1, 200),
    "everywhere": Refusal(3, 1000),
    "false": Refusal(3, math.inf, false=True),
}


class Drivers:
    def __init__(self, cluster: MockCluster, refusal: Refusal) -> None:
        self._cluster, self._refusal, self._kubelet = cluster, refusal, cluster._kubelet
        self._nodes: list[str] = []
        self.now, self.pods = 0, set[str]()
        cluster._kubelet = self._prepare

    def _prepare(self, pod: Item) -> None:
        node, refusal = pod["spec"].get("nodeName"), self._refusal
        if node and pod["status"]["phase"] == "Pending" and "deletionTimestamp" not in pod["metadata"]:
            self._nodes += {node} - {*self._nodes}
            refuses = node in self._nodes[: refusal.nodes] and self.now < refusal.lasts_s
            if refuses and name_of(pod) not in self.pods:
                self._report(pod["status"]["resourceClaimStatuses"][0]["resourceClaimName"])
            self.pods.add(name_of(pod))
            if refuses and not refusal.false:
                return
        self._kubelet(pod)

    def _report(self, claim: str) -> None:
        row = self._cluster.store.get(CLAIMS, "default", claim)["status"]["allocation"]["devices"]["results"][0]
        device = {key: row[key] for key in ("driver", "pool", "device", "shareID") if key in row}
        self._cluster.patch(CLAIMS, claim, {"status": {"devices": [device | {"conditions": [CONDITION]}]}}, "status")


def outcome(folder, refusal: Refusal, retries: int | None, evicts: bool) -> tuple[float, int]:
    """Return when both pods of a job, or of a service without `retries`, had run for a while, and how many were bound."""
    found, template = [], operator_manifests.template

    async def play(cluster: MockCluster) -> None:
        drivers, ran_s = Drivers(cluster, refusal), 0
        job = job_controllers.Submission(cluster, Workload("w", (2,), run_s=END_S, retries=retries or 0), True)
        if retries is None:
            gate = {"schedulingGates": [{"name": names.GATE}]}
            service = service_controllers.Controller(cluster, service_controllers.Service("w", 2, 8), lambda: gate)
        while drivers.now < END_S and ran_s < 400 and not job.end:
            service.step() if retries is None else job.step(drivers.now, STEP_S)
            await asyncio.sleep(STEP_S)
            drivers.now += STEP_S
            cluster.control()
            ran_s += STEP_S * (len(service.ready() if retries is None else job.running()) == 2)
        found.append((drivers.now if ran_s >= 400 else math.inf, len(drivers.pods)))

    with pytest.MonkeyPatch.context() as patched:
        own = [{"name": "devices", "resourceClaimTemplateName": "gpus-8"}]
        patched.setattr(operator_manifests, "template", lambda _, **spec: template(resourceClaims=own, **spec))
        if not evicts:
            patched.setattr(refused_claims, "to_replace", lambda *_: [])
        scenarios.run(folder, patched, play, "hgx-h100=3")
    return found[0]


@pytest.mark.parametrize(
    ("kind", "retries"),
    [
        pytest.param(kind, retries, marks=[pytest.mark.regression] * (retries is None and kind in ("lasting", "false")))
        for kind in REFUSALS
        for retries in (None, 0, 2, 6)
    ],
)
def test_nothing_fares_worse_and_a_lasting_refusal_is_overcome(tmp_path, kind, retries):
    (without_s, _), (with_s, bound) = (outcome(tmp_path, REFUSALS[kind], retries, evicts) for evicts in (False, True))
    assert with_s <= without_s + 60
    if kind == "lasting":
        assert with_s < without_s == math.inf
    elif kind != "everywhere":
        assert bound == 2 and with_s < math.inf


@pytest.mark.usefixtures("without_suspension")
def test_the_comparison_notices_an_eviction_beyond_the_retries(tmp_path, monkeypatch):
    monkeypatch.setattr(replacements, "retry_limit", lambda *_, **__: None)
    without, managed = (outcome(tmp_path, REFUSALS["everywhere"], 0, evicts)[0] for evicts in (False, True))
    assert without < managed == math.inf
