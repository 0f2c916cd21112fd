"""Without a scheduler, the list of gangs counts GPUs from GangPlacements."""

from scheduler.controller.writer import gang_placement
from scheduler.core.model import gangs, requests
from scheduler.inputs.objects import pods
from scheduler.inputs.workloads import observed_gangs, operators
from scheduler.kubectl import records


def test_gpus_are_counted_with_and_without_claims_and_nics_are_not() -> None:
    identity = operators.registry().gangs["Job"].gang_identity_of_owner("ml", "train")
    gang = gangs.Gang(identity.key, (gangs.Role("main", 3, requests.PodRequest(gpus=2)),))
    item = gang_placement.body(observed_gangs.ObservedGang(identity, pods.Owner(), gang), None, 1)
    assert records.gang_row(item)["gpus"] == 6
    pod = {"rank": 0, "role": "main", "name": "train-0", "node": "n0"}
    item["spec"]["plan"] = {"pods": [pod]}
    assert records.gang_row(item)["gpus"] == 2
    devices = [{"request": "r", "driver": "gpu.muster.dev", "device": name} for name in ("gpu-0", "gpu-1", "nic-0")]
    pod["claims"] = [{"name": "c", "devices": devices}]
    assert records.gang_row(item)["gpus"] == 2
    del item["spec"]["roles"][0]["gpus"]
    assert records.gang_row(item)["gpus"] == 2
