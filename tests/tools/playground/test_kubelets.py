"""When the playground's kubelets end a pod, and when they have its claims unprepared."""

from types import SimpleNamespace

import pytest

from dra_driver import config
from scheduler.common.apiserver import errors
from tools.playground import node_devices, run_times


class Objects(dict):
    """An API server with the objects by their names."""

    async def get(self, path):
        if (name := path.rpartition("/")[2]) not in self:
            raise errors.ApiError(404, "NotFound", name)
        return self[name]


def metadata(text, owner=""):
    reference = {"apiVersion": "batch/v1", "kind": owner, "name": owner, "uid": owner, "controller": True}
    annotations = {"muster.dev/expected-seconds": text} if text else {}
    return {"metadata": {"namespace": "ml", "annotations": annotations, "ownerReferences": [reference] * bool(owner)}}


@pytest.mark.parametrize(
    ("of_jobset", "of_job", "of_pod", "restart", "run_s"),
    [
        ("", "1m", "", "Never", 60),
        ("2h", "", "", "Never", 7200),
        ("2h", "1h", "90", "OnFailure", 90),
        ("", "1m", "", "Always", 0),
        ("", "", "", "Never", 0),
        ("", "soon", "", "Never", 0),
    ],
)
async def test_a_pod_runs_for_the_time_of_its_nearest_owner(of_jobset, of_job, of_pod, restart, run_s):
    api = Objects(Job=metadata(of_job, "JobSet"), JobSet=metadata(of_jobset))
    pod = metadata(of_pod, "Job") | {"spec": {"restartPolicy": restart}}
    assert await run_times.declared_s(api, pod) == run_s


async def test_a_pod_whose_job_is_deleted_runs_on():
    assert await run_times.declared_s(Objects(), metadata("", "Job") | {"spec": {"restartPolicy": "Never"}}) == 0


class Driver:
    def __init__(self):
        self.prepared, self.error = set(), ""

    async def prepare(self, claim):
        self.prepared.add(claim.name)
        return {claim.uid: SimpleNamespace(error=self.error, devices=[])}

    async def unprepare(self, claim):
        if not self.error:
            self.prepared.remove(claim.name)
        return {claim.uid: self.error}


def pod_of(uid):
    spec = {"resourceClaims": [{"name": "gpus", "resourceClaimName": "shared"}]}
    return {"metadata": {"namespace": "ml", "uid": uid}, "spec": spec, "status": {}}


@pytest.fixture
def node():
    claim = {"metadata": {"uid": "1"}, "status": {"reservedFor": [{"uid": "a"}, {"uid": "b"}]}}
    driver = Driver()
    return node_devices.NodeDevices(Objects(shared=claim), config.Config(node_name="node"), driver), driver


async def test_a_claim_stays_prepared_until_its_last_pod_has_ended(node):
    devices, driver = node
    for uid in "ab":
        await devices.prepare(pod_of(uid))
    for _ in range(2):  # A pod is released when it ends, and again when it is deleted.
        await devices.release(pod_of("a"))
    assert driver.prepared == {"shared"}
    await devices.release(pod_of("b"))
    assert not driver.prepared


async def test_a_claim_that_is_reserved_for_others_is_not_prepared(node):
    devices, driver = node
    with pytest.raises(node_devices.NotPrepared, match="not reserved"):
        await devices.prepare(pod_of("c"))
    assert not driver.prepared


async def test_a_claim_is_unprepared_in_the_end_although_the_driver_fails(node):
    devices, driver = node
    driver.error = "the GPU is busy"
    for step in (devices.prepare, devices.release):
        with pytest.raises(node_devices.NotPrepared, match="busy"):
            await step(pod_of("a"))
    driver.error = ""
    await devices.release(pod_of("a"))
    assert not driver.prepared
