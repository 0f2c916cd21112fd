import pytest

from muster_gateway.audit import checkpoints, cluster_logs, cluster_records, integrations, journals, logs
from muster_gateway.audit.reviews import searches

DECISION = {"muster.dev/decision-id": "d1"}
SLICE = {
    "kind": "ResourceSlice",
    "metadata": {"name": "s", "uid": "u-slice"},
    "spec": {
        "driver": "gpu.example.com",
        "pool": {"name": "n1"},
        "devices": [
            {"name": "gpu-0", "attributes": {"uuid": {"string": "GPU-0"}}},
            {"name": "mig-1", "attributes": {"uuid": {"string": "MIG-1"}, "parentUUID": {"string": "GPU-1"}}},
        ],
    },
}
PLACEMENT = {
    "kind": "GangPlacement",
    "metadata": {"namespace": "a", "name": "train", "uid": "u-gang"},
    "spec": {
        "tenant": "blue",
        "priority": 5,
        "plan": {"decisionID": "d1", "domain": "rack-1", "pods": [{"name": "p"}]},
    },
    "status": {"phase": "Running"},
}
POD = {
    "kind": "Pod",
    "metadata": {"namespace": "a", "name": "p", "uid": "u-pod", "annotations": DECISION},
    "spec": {"nodeName": "n1"},
}
ROWS = [{"driver": "gpu.example.com", "pool": "n1", "device": name} for name in ("gpu-0", "mig-1")]
CLAIM = {
    "kind": "ResourceClaim",
    "metadata": {"namespace": "a", "name": "c", "uid": "u-claim"},
    "status": {"reservedFor": [{"uid": "u-pod"}], "allocation": {"devices": {"results": ROWS}}},
}
PREPARED = CLAIM | {
    "status": CLAIM["status"]
    | {"devices": [row | {"conditions": [{"type": "Prepared", "status": "True"}]} for row in ROWS]}
}


def changed(observer, *items):
    records = []
    for item in items:
        for record in observer.observe(item, 7.0):
            observer.confirm(record)
            records.append(record)
    return [(record["hook"], record["outcome"], record["decision"]) for record in records]


@pytest.mark.parametrize("items", [(PLACEMENT, POD, PREPARED), (PREPARED, POD, PLACEMENT)])
def test_a_decision_is_told_from_plan_to_device_whatever_comes_first(items):
    observer = cluster_records.ClusterRecords()
    assert sorted(changed(observer, SLICE, *items)) == [
        ("allocation", "allocated", "d1"),
        ("binding", "bound", "d1"),
        ("device", "prepared", "d1"),
        ("plan", "planned", "d1"),
    ]
    assert changed(observer, SLICE, *items) == []


def test_devices_have_the_uuids_of_their_slices():
    observer = cluster_records.ClusterRecords()
    observer.observe(SLICE, 0.0)
    observer.observe(POD, 0.0)
    (record,) = observer.observe(CLAIM, 0.0)
    assert record["node"] == "n1"
    assert [(device["uuid"], device.get("parent")) for device in record["devices"]] == [
        ("GPU-0", None),
        ("MIG-1", "GPU-1"),
    ]


def test_only_decisions_are_changes():
    observer = cluster_records.ClusterRecords()
    waiting = PLACEMENT | {"spec": {}, "status": {"phase": "Waiting", "reason": "NoRoom", "message": "3 of 4 free"}}
    longer = waiting | {"status": waiting["status"] | {"message": "2 of 4 free"}}
    refused = waiting | {"status": {"phase": "Rejected", "reason": "TooLarge"}}
    assert changed(observer, waiting, longer, refused) == [("plan", "waits", "a/train"), ("plan", "refused", "a/train")]
    assert changed(observer, POD | {"metadata": POD["metadata"] | {"annotations": {}}}) == []


async def test_a_decision_is_logged_once_though_the_keeper_restarts(tmp_path):
    key = checkpoints.signing_key(tmp_path / "key.pem")
    for start in range(5):
        integrator = integrations.Integrator(tmp_path, key)
        journal = journals.Journal.open(tmp_path, "keeper")
        cluster = cluster_logs.ClusterLog(integrator, journal, 0.0)
        for item in (SLICE, PLACEMENT, POD, CLAIM):
            await cluster.observe(item, 0.0)
        if start == 1:
            integrator.step(0.0)
        if start in (0, 2):
            cluster.save()
        if start == 3:
            await cluster.observe(PREPARED, 0.0)
        journal.close()
        integrator.close()
    integrations.Integrator(tmp_path, key).step(0.0)
    (log,) = logs.open_logs(str(tmp_path))
    hooks = [log.record(entry)["hook"] for _, entry in log.all()]
    assert hooks == ["plan", "binding", "allocation", "device"]


WAITING = PLACEMENT | {"spec": {}, "status": {"phase": "Waiting", "reason": "NoRoom"}}


async def test_a_gang_that_waits_keeps_its_decision_though_its_pods_are_listed_later(tmp_path):
    key = checkpoints.signing_key(tmp_path / "key.pem")
    pod = POD | {"metadata": POD["metadata"] | {"labels": {"muster.dev/gang": "train"}}}
    for items in ((pod, WAITING), (WAITING, pod), (WAITING, pod)):
        integrator = integrations.Integrator(tmp_path, key)
        journal = journals.Journal.open(tmp_path, "keeper")
        cluster = cluster_logs.ClusterLog(integrator, journal, 0.0)
        for item in items:
            await cluster.observe(item, 0.0)
        cluster.keep("GangPlacement", [WAITING])
        cluster.keep("Pod", [pod])
        journal.close()
        integrator.step(0.0)
        if items[0] is WAITING:
            cluster.save()
        integrator.close()
    (log,) = logs.open_logs(str(tmp_path))
    records = [log.record(entry) for _, entry in log.all()]
    assert sorted((record["hook"], record["decision"]) for record in records) == [("binding", "d1"), ("plan", "d1")]


def test_objects_that_are_gone_are_forgotten():
    observer = cluster_records.ClusterRecords()
    changed(observer, SLICE, PLACEMENT, POD, PREPARED)
    for item in (PLACEMENT, POD):
        observer.forget(item)
    observer.keep("ResourceClaim", [])
    assert (observer.logged, observer.gangs) == ({}, {})


async def test_what_several_replicas_saw_is_found_once(tmp_path):
    key = checkpoints.signing_key(tmp_path / "key.pem")
    for name in ("a", "b"):
        integrator = integrations.Integrator(tmp_path / name, key)
        journal = journals.Journal.open(tmp_path / name, "keeper")
        cluster = cluster_logs.ClusterLog(integrator, journal, 0.0)
        await cluster.observe(POD, 0.0)
        journal.close()
        integrator.step(0.0)
        integrator.close()
    assert len(searches.find(logs.open_logs(str(tmp_path)), "d1")) == 1


async def test_a_decision_that_could_not_be_written_is_logged_later(tmp_path, monkeypatch):
    integrator = integrations.Integrator(tmp_path, checkpoints.signing_key(tmp_path / "key.pem"))
    journal = journals.Journal.open(tmp_path, "keeper")
    cluster = cluster_logs.ClusterLog(integrator, journal, 0.0)
    with monkeypatch.context() as broken:
        broken.setattr(journals.files, "write_all", lambda *_: (_ for _ in ()).throw(OSError(28, "No space left")))
        with pytest.raises(OSError, match="No space"):
            await cluster.observe(POD, 0.0)
    await cluster.observe(POD, 0.0)
    assert integrator.step(0.0) == 1
    journal.close()


@pytest.mark.parametrize("data", [[1], "text", {"uuid": {"a": [1e308]}, "parentUUID": 7}])
def test_a_driver_may_write_anything_as_the_data_of_a_device(data):
    observer = cluster_records.ClusterRecords()
    changed(observer, SLICE, POD, CLAIM)
    [record] = observer.observe(CLAIM | {"status": CLAIM["status"] | {"devices": [ROWS[0] | {"data": data}]}}, 7.0)
    assert record["devices"] == [ROWS[0] | {"uuid": "GPU-0"}]
