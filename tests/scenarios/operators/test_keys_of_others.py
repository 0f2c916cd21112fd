"""No label or annotation for another scheduler is passed over in silence, whichever release of it has added the key."""

import asyncio
import re
from pathlib import Path

import pytest

import scheduler
from scheduler.inputs.workloads import gang_specs, operators
from scheduler.inputs.workloads.groups import unread_keys
from tests.scenarios.operators.batch_groups import STORAGE, VOLCANO, group, marked, said, serve, started
from tests.support import bodies, live, mock_clusters, scenarios


def named(**metadata: dict[str, str]) -> list[str]:
    cluster = bodies.Cluster()
    return unread_keys.unknown(cluster.gang(bodies.pod("a-0", **metadata)), gang_specs.NOTHING)


@pytest.mark.parametrize("kind", ["labels", "annotations"])
@pytest.mark.parametrize(
    ("key", "remedy"),
    [
        ("volcano.sh/task-topology-affinity", "muster.dev/required-level"),
        ("volcano.sh/task-topology-anti-affinity", "podAntiAffinity"),
        ("volcano.sh/task-topology-task-order", "priorityClassName"),
        ("volcano.sh/numa-topology-policy", "topology manager"),
        ("scheduling.volcano.sh/group-min-member", "muster.dev/min-member"),
        ("kai.scheduler/node-pool", "nodeSelector"),
        ("kai.scheduler/segment-size", "muster.dev/segment-size"),
        ("scheduling.koordinator.sh/device-joint-allocate", "claims"),
        ("scheduling.koordinator.sh/preemption-policy", "preemptionPolicy: Never"),
        ("yunikorn.apache.org/of-a-later-release", "priorityClassName"),
    ],
)
def test_a_wish_is_named_with_what_muster_has_in_its_place(kind: str, key: str, remedy: str) -> None:
    [text] = named(**{kind: {key: "2"}})
    assert text.startswith(f"{key} is not read; ") and remedy in text


@pytest.mark.parametrize(
    "key",
    [
        "volcano.sh/job-version",
        "volcano.sh/template-uid",
        "kai.scheduler/last-start-timestamp",
        "koordinator.sh/qosClass",
        "internal.scheduling.koordinator.sh/scheduling-hint",
        "modelserving.volcano.sh/role-id",
        "notvolcano.sh/wish",
        "example.org/volcano.sh",
        "volcano.sh",
    ],
)
def test_bookkeeping_and_keys_of_nobody_get_no_event(key: str) -> None:
    assert named(labels={key: "2"}) == []


def test_labels_by_which_a_policy_finds_its_subgroups_are_read() -> None:
    policy = {"labelSelector": {"matchLabels": {"a.volcano.sh/role": "p"}}, "matchLabelKeys": ["a.volcano.sh/id"]}
    cluster = bodies.Cluster(group(VOLCANO, {"minMember": 1, "subGroupPolicy": [policy]}))
    labels = {f"a.volcano.sh/{key}": "p" for key in ("role", "id", "wish")}
    seen = cluster.gang(bodies.pod("a-0", labels=labels, annotations={"scheduling.k8s.io/group-name": "g"}))
    [text] = unread_keys.unknown(seen, cluster.objects)
    assert text.startswith("a.volcano.sh/wish is not read")


def test_no_key_that_the_source_reads_is_called_unread() -> None:
    schedulers = [each for each in operators.registry().schedulers if each.domain]
    known = {key for each in schedulers for key in each.known_keys}
    key = re.compile(rf'"((?:[a-z.]+\.)?(?:{"|".join(each.domain for each in schedulers)})/(?!v\d)[\w.-]+)"')
    read = {each for path in Path(scheduler.__file__).parent.rglob("*.py") for each in key.findall(path.read_text())}
    partly_read = {"gang.scheduling.koordinator.sh/network-topology-spec"}  # its Event depends on the value
    assert len(read) > 20 and read - known == partly_read


def test_the_event_names_a_wish_on_a_pod_group_but_not_the_source_of_its_minimum(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def play(cluster: mock_clusters.MockCluster) -> None:
        await serve(cluster, VOLCANO)
        notes = {"volcano.sh/task-topology-affinity": "ps,worker", "scheduling.volcano.sh/group-min-member": "1"}
        cluster.create(STORAGE[VOLCANO], {"metadata": {"name": "g", "annotations": notes}, "spec": {"minMember": 1}})
        pod = live.pod("a-0")
        pod["metadata"]["annotations"] |= marked(VOLCANO)["annotations"]
        pod["metadata"]["labels"] = {"gang": "a"}
        cluster.create("pods", pod)
        await asyncio.sleep(20)
        assert started(cluster, "a") and "volcano.sh/task-topology-affinity is not read" in said(cluster)
        assert "group-min-member" not in said(cluster)

    scenarios.run(tmp_path, monkeypatch, play)


@pytest.mark.parametrize(("value", "stays"), [("true", True), ("false", False)])
def test_koordinator_s_second_protection_holds_and_lets_the_gang_borrow(value: str, stays: bool) -> None:
    seen = bodies.Cluster().gang(bodies.pod("a-0", labels={"scheduling.koordinator.sh/disable-preemptible": value}))
    assert seen.gang and (seen.gang.preemptible, seen.gang.guaranteed) == (not stays, False)
