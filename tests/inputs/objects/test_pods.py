"""What a pod needs and says of other pods, as kube-scheduler counts it."""

from typing import Any

import pytest

from scheduler.inputs.objects import pod_spreading, pods
from tests.inputs.objects.containers import PENDING, container, state

CPU = 1000


def read(status: dict[str, Any] | None = None, labels: dict[str, str] | None = None, **spec: Any) -> pods.Pod:
    metadata = {"namespace": "ml", "name": "p", "labels": labels or {}}
    return pods.read({"metadata": metadata, "spec": spec, "status": status or {}})


def test_a_sidecar_counts_beside_the_containers_and_beside_what_starts_after_it() -> None:
    sidecar = container("s", cpu="1", restartPolicy="Always")
    assert read(containers=[container(cpu="2")], initContainers=[sidecar]).cpu_milli == 3 * CPU
    late = container("i", cpu="8")
    assert read(containers=[container(cpu="2")], initContainers=[sidecar, late]).cpu_milli == 9 * CPU
    assert read(containers=[container(cpu="2")], initContainers=[late, sidecar]).cpu_milli == 8 * CPU


def test_requests_of_the_whole_pod_take_the_place_of_the_sum_and_overhead_is_added() -> None:
    whole = {"requests": {"cpu": "96", "memory": "900Gi", "hugepages-2Mi": "1Gi"}}
    pod = read(containers=[container(cpu="2", ephemeral_storage="1Gi")], resources=whole, overhead={"cpu": "250m"})
    assert (pod.cpu_milli, pod.memory_mib) == (96_250, 900 * 1024)
    assert pod.resources == (("ephemeral-storage", 1024), ("hugepages-2Mi", 1024))


def test_a_limit_of_the_whole_pod_counts_where_no_container_asks() -> None:
    assert read(containers=[container()], resources={"limits": {"cpu": "4"}}).cpu_milli == 4 * CPU
    assert read(containers=[container(cpu="1")], resources={"limits": {"cpu": "4"}}).cpu_milli == CPU


@pytest.mark.parametrize(
    ("asks", "status", "condition", "counts"),
    [
        ("2", state("6"), None, 6),
        ("6", state("6", "8"), {"type": "PodResizeInProgress", "status": "True"}, 8),
        ("60", state("20"), PENDING | {"reason": "Deferred"}, 60),
        ("100", state("20"), PENDING | {"reason": "Infeasible"}, 20),
        ("100", state("20", "30"), PENDING | {"reason": "Infeasible"}, 30),
        ("100", {"resources": {}}, PENDING | {"reason": "Infeasible"}, 0),
        ("100", {}, PENDING | {"reason": "Infeasible"}, 100),
    ],
)
def test_a_pod_that_is_resized_counts_as_kube_scheduler_counts_it(
    asks: str, status: dict[str, Any], condition: dict[str, str] | None, counts: int
) -> None:
    conditions = [condition] if condition else []
    main = {"conditions": conditions, "containerStatuses": [{"name": "c", **status}]}
    assert read(main, containers=[container(cpu=asks)]).cpu_milli == counts * CPU
    sidecar = {"conditions": conditions, "initContainerStatuses": [{"name": "s", **status}]}
    beside = [container("s", cpu=asks, restartPolicy="Always")]
    assert read(sidecar, containers=[container(cpu="1")], initContainers=beside).cpu_milli == (counts + 1) * CPU
    whole = read({"conditions": conditions, **status}, containers=[container()], resources={"requests": {"cpu": asks}})
    assert whole.cpu_milli == counts * CPU


@pytest.mark.parametrize(
    ("port", "network", "name"),
    [
        ({"hostPort": 29500, "containerPort": 1}, False, "29500/TCP"),
        ({"hostPort": 53, "containerPort": 53, "protocol": "UDP"}, False, "53/UDP"),
        ({"containerPort": 8080}, True, "8080/TCP"),
        ({"containerPort": 8080}, False, None),
    ],
)
def test_host_ports(port: dict[str, Any], network: bool, name: str | None) -> None:
    pod = read(containers=[container(ports=[port])], hostNetwork=network)
    assert {resource.partition("port ")[2] for resource, _ in pod.resources} == ({name} if name else set())


def term(key: str = "kubernetes.io/hostname", **selector: Any) -> dict[str, Any]:
    return {"topologyKey": key, "labelSelector": selector}


def required(*terms: dict[str, Any]) -> dict[str, Any]:
    return {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": list(terms)}}


def test_anti_affinity_to_itself_is_a_cap_and_to_others_is_not() -> None:
    own = term(matchLabels={"app": "a"})
    other = term("zone", matchExpressions=[{"key": "app", "operator": "NotIn", "values": ["a"]}])
    pod = read(labels={"app": "a"}, affinity=required(own, other))
    assert pod.caps == (("kubernetes.io/hostname", 1),)
    assert len(pod.affinity) == 2


def test_topology_spread_is_a_cap_where_it_binds_the_pod_itself() -> None:
    rule = {"topologyKey": "zone", "maxSkew": 2, "labelSelector": {"matchLabels": {"app": "a"}}}
    soft = rule | {"topologyKey": "rack", "whenUnsatisfiable": "ScheduleAnyway"}
    assert read(labels={"app": "a"}, topologySpreadConstraints=[rule, soft]).caps == (
        (f"{pod_spreading.BALANCED}zone", 2),
    )
    assert read(labels={"app": "b"}, topologySpreadConstraints=[rule]).caps == ()


def test_volumes_of_claims_and_of_templates() -> None:
    ephemeral = {"volumeClaimTemplate": {"spec": {"storageClassName": "fast"}}}
    listed = [
        {"name": "data", "persistentVolumeClaim": {"claimName": "c"}},
        {"name": "scratch", "ephemeral": ephemeral},
        {"name": "tmp", "emptyDir": {}},
    ]
    assert [(volume.claim, volume.storage_class) for volume in read(volumes=listed).volumes] == [
        ("c", None),
        ("p-scratch", "fast"),
    ]


@pytest.mark.parametrize("reason", ["RegistryUnavailable", "SignatureValidationFailed", "ImageInspectError"])
def test_a_pod_is_stalled_whatever_keeps_its_image_away(reason: str) -> None:
    containers = [{"name": "c", "image": "model", "state": {"waiting": {"reason": reason}}}]
    claims = [{"name": "gpus", "resourceClaimTemplateName": "one"}]
    pod = read({"phase": "Pending", "containerStatuses": containers}, resourceClaims=claims)
    assert pod.stalled == "image model can't be pulled"
