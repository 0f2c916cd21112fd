"""Programs that pass a lookup function, or call the readers of the releases, get what they got."""

import importlib

import pytest

from scheduler.inputs.workloads.operators import volcano
from tests.support import bodies

pytestmark = pytest.mark.filterwarnings("ignore::DeprecationWarning")

NOTES = {volcano.GROUPS[0]: "g"}
GROUP = {"metadata": {"name": "g", "namespace": "ml"}, "spec": {"minMember": 2, "queue": "research"}}


def former(name: str):
    return importlib.import_module(f"scheduler.kube.{name}")


def find(kind: str, namespace: str, name: str):
    marks = former("gangs.marks")
    return {(marks.VOLCANO_POD_GROUP, "g"): GROUP, (marks.TENANT, "research"): {}}.get((kind, name))


def test_a_lookup_function_answers_for_objects_and_for_the_other_questions() -> None:
    members = [bodies.pod(name, annotations=NOTES) for name in "ab"]
    identity = former("gangs.owners.group_rules").gang_of(members[0], find)
    [seen] = former("gangs.recognition").recognize(identity, members, objects=find, request_of=lambda _: bodies.EIGHT)
    assert (identity.name, seen.complete, seen.gang.size, seen.gang.tenant) == ("group-g", True, 2, "research")


def test_the_typed_objects_can_be_called() -> None:
    marks, objects = former("gangs.marks"), bodies.Objects(tenants={"research"}, hyper_nodes=[(1, "rack")])
    assert objects(marks.TENANT, "", "research") is not None and objects(marks.TENANT, "", "sales") is None
    assert objects(marks.TIERS, "", "")["tiers"] == ((1, "rack"),)


def test_a_group_is_made_from_its_kind() -> None:
    groups = former("gangs.owners.batch_pod_groups")
    group = groups.Group(volcano.KIND, "ml", "g", GROUP)
    assert (group.kind, group.least(), group.subgroups(), group.tenant(find)) == (volcano.KIND, 2, None, "research")
    closed = groups.awaited_queue([bodies.pod("a", annotations=NOTES)], find, {("", "research"): "Closed"})
    assert closed == "Volcano's Queue research, which is Closed, to be opened"


def test_the_readers_outline_a_job() -> None:
    cluster = bodies.Cluster(bodies.job("train", bodies.job_spec(3)))
    identity = former("gangs.identities").job("ml", "train")
    [outline] = former("gangs.recognition").READERS["Job"](identity, (), lambda *key: cluster.items.get(key))
    assert outline.full == 3
