"""Which namespaces may spend the quota of a tenant of the Quotas file."""

import pytest
import yaml

from scheduler.core.model import names
from tests.scenarios.differential import sites
from tests.support import scenarios

pytestmark = [pytest.mark.regression, pytest.mark.slow]


@pytest.mark.parametrize(("listed", "charged"), [(("default", "other"), "default"), (("other",), "other")])
def test_only_a_namespace_without_a_quota_may_name_another_tenant(listed, charged, tmp_path):
    async def play(site):
        job = await site.train("train", 1, 8, labels={names.TENANT: "other"})
        assert job.running() and dict(scenarios.machine(site.cluster).ledger.used) == {charged: 8000}

    spec = {"tenants": [{"name": name, "nominal": 8} for name in listed]}
    path = tmp_path / "quotas.yaml"
    path.write_text(yaml.safe_dump({"apiVersion": names.API_VERSION, "kind": "Quotas", "spec": spec}))
    sites.run(play, "aa", quotas=str(path))
