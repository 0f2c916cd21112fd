"""Which objects count as services of their own."""

import pytest

from scheduler.inputs.cluster import informer_store
from scheduler.inputs.cluster.indexes import service_index
from scheduler.inputs.objects import service_specs
from tests.support import operator_manifests


@pytest.mark.regression
@pytest.mark.parametrize(("owner", "count"), [("LeaderWorkerSet", 0), ("Pod", 0), ("LLMInferenceService", 1)])
def test_the_objects_through_which_a_set_creates_its_pods_are_no_further_services(owner, count):
    reference = {"apiVersion": "v1", "kind": owner, "name": "chat", "uid": "1", "controller": True}
    item = {
        "metadata": {"namespace": "ml", "name": "chat", "ownerReferences": [reference]},
        "spec": {"replicas": 2, "template": operator_manifests.template(8)},
    }
    index = service_index.ServiceIndex(store={"pods": {}})
    index.change(informer_store.Change("deployments", ("ml", "chat"), None, service_specs.read_deployment(item)))
    assert len(index.in_namespace("ml")) == len(index.with_templates()) == count
