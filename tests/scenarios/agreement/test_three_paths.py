"""Kueue's admission check, `whatif` and the planner agree on whether a job starts.

``MUSTER_AGREEMENT_SEEDS=100:600`` tries other cases.
"""

import os
from pathlib import Path
from typing import Any

import pytest

from scheduler.core.model import names
from tests.scenarios.agreement import cases, verdicts
from tests.scenarios.agreement.cases import HOST, POOL, RACK, Case, own_disk, template, term, with_term
from tests.support import live

SEEDS = range(*map(int, os.environ.get("MUSTER_AGREEMENT_SEEDS", "0:18").split(":")))


def apart(*rules: cases.Item) -> cases.Item:
    return template("main", affinity={"podAntiAffinity": {cases.REQUIRED: list(rules)}})


def spread(rule: cases.Item) -> cases.Item:
    return template("main", topologySpreadConstraints=[rule | {"maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}])


def beside_old_pods(kind: str, **more: Any) -> Case:
    """Return a pod whose spread counts only others, of which rack a has too many."""
    return Case(kind, {"main": (1, spread(term(RACK, "old")))}, running=[(0, template("old", ""))] * 2, **more)


def with_disks(kind: str, count: int, gib: int) -> Case:
    return Case(kind, {"main": (count, template("main", volumes=[own_disk(gib)]))}, disks=[(0, 1), (1, 2)])


def noted(notes: dict[str, str], claim: str = "eight") -> cases.Item:
    return template("main", claim) | {"metadata": {"labels": {}, "annotations": notes}}


def elastic(taken: int, **roles: tuple[int, int]) -> Case:
    """Return roles of whole nodes, each with its count and minimum, where some nodes are taken."""
    own = {role: (count, noted({names.MIN_MEMBER: str(least)})) for role, (count, least) in roles.items()}
    return Case("PyTorchJob", own, running=FULL[:taken])


def in_one_rack(*taken: int) -> Case:
    pod = noted({names.GANG_NAME: verdicts.NAME, names.GANG_SIZE: "2", names.REQUIRED_LEVEL: "rack"})
    return Case("PyTorchJob", {"master": (1, pod), "worker": (1, pod)}, running=[FULL[node] for node in taken])


def of_tenant(name: str, **spec: Any) -> cases.Item:
    return template("main", "eight", **spec) | {"metadata": {"labels": {names.TENANT: name}, "annotations": {}}}


FULL = [(node, template("old", "eight")) for node in range(cases.NODES)]
OWN_JOB = {"matchLabelKeys": [cases.JOB_NAME]}
OWN_INDEX = {"matchLabelKeys": ["batch.kubernetes.io/job-completion-index"]}
IN_BOTH_RACKS = [(0, template("main", "")), (2, template("main", ""))]

START = {
    "room for the minimum of each role": elastic(1, master=(2, 1), worker=(3, 2)),
    "a rack for all pod sets of a named gang": in_one_rack(0),
    "the devices were borrowed": Case(
        "Job", {"main": (1, of_tenant("research"))}, running=[(node, of_tenant("guest")) for node, _ in FULL], quota=8
    ),
    "a label that only the Job names": Case("Job", {"main": (2, spread(term(POOL, "main", **OWN_JOB)))}),
    **{
        f"a flavour narrows the spread of a {kind}": beside_old_pods(kind, flavor={RACK: "a"})
        for kind in ("Job", "PyTorchJob", "Pod")
    },
    "a disk for each pod": with_disks("Job", 2, 1),
    "apart only from its own Job": Case(
        "Job", {"main": (2, apart(term(RACK, "main", **OWN_JOB)))}, running=IN_BOTH_RACKS
    ),
    "apart only from its own index": Case("Job", {"main": (3, apart(term(RACK, "main", **OWN_INDEX)))}),
}
WAIT = {
    "room for the minimum of one role": elastic(2, master=(1, 1), worker=(3, 2)),
    "no rack for all pod sets of a named gang": in_one_rack(0, 2),
    "the devices are within the quota of another tenant": Case(
        "Job",
        {"main": (1, of_tenant("research", priorityClassName="high"))},
        running=FULL,
        quota=8,
        priority="PreemptLowerPriority",
    ),
    "a spread of other pods": beside_old_pods("Job", tainted=[2, 3]),
    "uneven over a new label": Case("Job", {"main": (2, spread(term(POOL, "main")))}, tainted=[1, 3]),
    "too few disks": with_disks("Job", 3, 1),
    "too small disks": with_disks("PyTorchJob", 2, 2),
    "too few disks for a group": with_disks("group", 3, 1),
    "too few racks for its own Job": Case("JobSet", {"main": (3, apart(term(RACK, "main", **OWN_JOB)))}),
    "a rule beside one with label keys": Case(
        "JobSet",
        {
            "main": (1, apart(term(RACK, "more"), term(HOST, "main", **OWN_INDEX))),
            "more": (3, template("more", "eight")),
        },
    ),
    "others keep a plain pod off": Case(
        "Pod",
        {"main": (1, template("main"))},
        running=[(node, with_term(template("shy", ""), "podAntiAffinity", term(RACK, "main"))) for node in (0, 2)],
    ),
}


async def starts(case: Case, folder: Path) -> bool:
    said = await verdicts.of(case, folder)
    if len(set(said.values())) > 1:
        pytest.fail("\n".join((*(f"{path}: {verdict}" for path, verdict in said.items()), str(case))), pytrace=False)
    return said["planner"].starts


@pytest.mark.parametrize("seed", SEEDS)
async def test_a_drawn_case(seed: int, tmp_path: Path) -> None:
    await starts(cases.drawn(seed), tmp_path)


@pytest.mark.parametrize("name", START | WAIT)
async def test_a_written_case(name: str, tmp_path: Path) -> None:
    assert await starts((START | WAIT)[name], tmp_path) == (name in START)


@pytest.mark.parametrize(("disk", "fits"), [(0, False), (1, True)])
async def test_the_volume_of_a_groups_first_pod_counts_for_that_pod(disk: int, fits: bool, tmp_path: Path) -> None:
    """With fast admission Kueue asks before the others exist, which may name the same claim or their own."""
    pod = template("main", "eight", volumes=[cases.SHARED_DISK])
    async with verdicts.built(Case("group", {"main": (2, pod)}, tainted=[0], disks=[(disk, 1)]), tmp_path) as site:
        assert (await site.check(made=1)).starts == fits


@pytest.mark.parametrize("kind", ["Job", "PyTorchJob", "group"])
@pytest.mark.parametrize("state", ["Open", "Closed"])
async def test_a_closed_queue_of_volcano_holds_a_job_back(kind: str, state: str, tmp_path: Path) -> None:
    pod = template("main")
    pod["metadata"]["annotations"]["scheduling.k8s.io/group-name"] = verdicts.NAME
    for path, said in (await verdicts.of(Case(kind, {"main": (2, pod)}, queue=state), tmp_path)).items():
        assert said.starts == (state == "Open"), path
        assert said.starts or path == "planner" or "Queue q, which is Closed" in said.why, path


async def test_a_spread_counts_a_role_that_needs_other_nodes(tmp_path: Path) -> None:
    large = template("main")
    large["spec"]["containers"][0]["resources"]["requests"]["memory"] = "600Gi"
    running = [(1, large), *IN_BOTH_RACKS, (1, template("old", "four")), (2, template("old", "four"))]
    roles = {"main": (2, spread(term(RACK, "main"))), "more": (2, large)}
    assert await starts(Case("JobSet", roles, tainted=[3], running=running), tmp_path)


@pytest.mark.parametrize(
    ("case", "pods"),
    [
        (elastic(1, master=(2, 1), worker=(3, 2)), {"master-0", "worker-0", "worker-1"}),
        (elastic(2, gpu=(3, 2), head=(1, 2)), {"head-0", "gpu-0"}),
        (in_one_rack(0), {"master-0", "worker-0"}),
    ],
)
async def test_the_pods_get_what_was_kept_for_their_sets(case: Case, pods: set[str], tmp_path: Path) -> None:
    async with verdicts.built(case, tmp_path) as site:
        assert (await site.check()).starts
        await site.home.create(live.pod("rival"))
        assert await site.admitted() == pods
