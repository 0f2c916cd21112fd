"""On which nodes volumes can be used."""

from typing import Any

import pytest

from scheduler.core.model import node_constraints
from scheduler.inputs.objects import volumes

Requirement = node_constraints.Requirement
ZONE = "topology.kubernetes.io/zone"


def volume(*terms: dict[str, Any], **labels: str) -> volumes.Terms:
    affinity = {"required": {"nodeSelectorTerms": list(terms)}} if terms else {}
    metadata = {"name": "v", "labels": {key.replace("_", "/"): value for key, value in labels.items()}}
    return volumes.read_volume({"metadata": metadata, "spec": {"nodeAffinity": affinity}}).nodes


def zone(*values: str) -> dict[str, Any]:
    return {"matchExpressions": [{"key": ZONE, "operator": "In", "values": list(values)}]}


def test_a_volume_is_where_its_affinity_and_its_labels_say() -> None:
    assert volume() == ()
    assert volume(zone("b", "a")) == ((Requirement(ZONE, "In", ("a", "b")),),)
    both = volumes.read_volume({"metadata": {"name": "v", "labels": {ZONE: "b__a"}}})
    assert both.nodes == ((Requirement(ZONE, "In", ("a", "b")),),)
    old = volumes.read_volume({"metadata": {"name": "v", "labels": {"failure-domain.beta.kubernetes.io/zone": "b__a"}}})
    assert old.nodes == both.nodes


def test_a_class_allows_one_of_its_topologies() -> None:
    topologies = [{"matchLabelExpressions": [{"key": ZONE, "values": [value]}]} for value in "ab"]
    item = {"metadata": {"name": "c", "annotations": {volumes.DEFAULT_CLASS: "true"}}, "allowedTopologies": topologies}
    storage = volumes.read_class(item)
    assert storage.default and storage.nodes == tuple((Requirement(ZONE, "In", (value,)),) for value in "ab")


def test_volumes_narrow_the_nodes_of_a_pod_together() -> None:
    own = node_constraints.NodeConstraints(terms=((Requirement("gpu", "Exists"),),))
    single, either = volume(zone("a")), (*volume(zone("a")), *volume(zone("b")))
    joined = volumes.joined(own, [single, either])
    assert joined.selector == single[0]
    assert joined.terms == tuple((Requirement("gpu", "Exists"), *term) for term in either)


@pytest.mark.parametrize(
    ("claim", "suits"),
    [
        ({"selector": {"matchLabels": {"disk": "nvme"}}}, True),
        ({"selector": {"matchLabels": {"disk": "hdd"}}}, False),
        ({"selector": {"matchExpressions": [{"key": "disk", "operator": "DoesNotExist"}]}}, False),
        ({"volumeMode": "Filesystem"}, True),
        ({"volumeMode": "Block"}, False),
    ],
)
def test_a_claim_gets_a_volume_with_the_labels_and_the_mode_that_it_asks_for(
    claim: dict[str, Any], suits: bool
) -> None:
    disk = volumes.read_volume(
        {"metadata": {"name": "v", "labels": {"disk": "nvme"}}, "spec": {"storageClassName": "x"}}
    )
    former = {"metadata": {"annotations": {volumes.FORMER_CLASS: "x"}}, "spec": claim}
    wanted = volumes.read_claim(former)
    assert wanted.storage_class == "x" and disk.suits("ml/data", wanted, "x") == suits


@pytest.mark.parametrize(("has", "wants"), [("gold", "gold"), ("gold", None), (None, "gold"), ("", None)])
def test_a_claim_gets_a_volume_of_its_own_class_of_attributes(has: str | None, wants: str | None) -> None:
    disk = volumes.read_volume({"metadata": {"name": "v"}, "spec": {"volumeAttributesClassName": has}})
    wanted = volumes.read_claim({"metadata": {}, "spec": {"volumeAttributesClassName": wants}})
    assert disk.suits("ml/data", wanted, "") is ((has or None) == wants)


def test_the_former_zone_labels_of_a_migrated_volume_stand_for_today_s() -> None:
    term = {"matchExpressions": [{"key": volumes.FORMER_ZONES[0], "operator": "In", "values": ["a"]}]}
    for kind, key in (
        ("awsElasticBlockStore", volumes.ZONES[0]),
        ("csi", volumes.FORMER_ZONES[0]),
        ("azureDisk", volumes.FORMER_ZONES[0]),
    ):
        spec = {kind: {}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}
        [[asked]] = volumes.read_volume({"metadata": {"name": "v"}, "spec": spec}).affinity
        assert (asked.key, asked.values) == (key, ("a",))
