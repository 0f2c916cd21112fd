"""What a real Kueue 0.19 admitted of 200 drawn cases, in which order: recorded by `test_beside_kueue`."""

import json
from pathlib import Path

from simulator.planning.kueue import admissions, documents, quota_trees
from tests.simulator.planning import kueue_cases

RECORDED = Path(__file__).parents[2] / "data" / "kueue_orders.json"
"""Numbers of the workloads by the root of their Cohorts. Seven of 232 trees are left out: there Kueue's timers decided, which
look again at what did not fit, or a queue became active late."""


def test_200_drawn_cases_are_admitted_as_a_real_kueue_did(tmp_path: Path) -> None:
    objects = [kueue_cases.named("ResourceFlavor", name, {}) for name in (*kueue_cases.FLAVORS, "gate")]
    for number in range(200):
        queues, workloads = kueue_cases.drawn(number, "gate")
        for second, workload in enumerate(workloads):
            workload["metadata"]["creationTimestamp"] = f"2026-12-23T12:00:{second:02}Z"
        objects += [*queues, *workloads]
    (tmp_path / "cases.json").write_text(json.dumps({"kind": "List", "items": objects}))
    setup = documents.read([tmp_path / "cases.json"])
    scheduler = admissions.Scheduler(setup)
    for workload in setup.workloads:
        scheduler.add(workload)
    roots = {node.name: node.root.name for node in quota_trees.build(setup)}
    orders: dict[str, list[str]] = {roots[workload.queue]: [] for workload in setup.workloads}
    for decision in scheduler.settle():
        own = decision.admitted.workload
        orders[roots[own.queue]].append(own.name.rpartition("-w")[2])
    recorded = json.loads(RECORDED.read_text())
    assert len(recorded) == 225
    assert {root: " ".join(orders[root]) for root in recorded} == recorded
