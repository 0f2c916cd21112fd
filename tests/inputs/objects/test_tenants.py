import pytest

from scheduler.core.model import names
from scheduler.inputs.objects import tenants

ML = {names.TENANT: "research"}


@pytest.mark.parametrize(
    ("labels", "pod", "owner", "tenant"),
    [
        ({}, "", "", "ml"),
        (ML, "", "", "research"),
        (ML, "sales", "", "sales"),
        (ML, "sales", "web", "sales"),
        ({}, "ml", "web", "web"),  # the webhook has given the pod its namespace's tenant
        (ML, "research", "web", "web"),
        ({names.ONLY_TENANT: "research"}, "sales", "web", "research"),
        ({names.ONLY_TENANT: "research", names.TENANT: "sales"}, "", "", "research"),
    ],
)
def test_a_pod_is_of_the_tenant_that_it_may_name(labels, pod, owner, tenant) -> None:
    assert tenants.of("ml", labels, pod, owner) == tenant
