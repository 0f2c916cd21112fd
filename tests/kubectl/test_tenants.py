"""Tenants in the plugin's tables."""

from scheduler.common.apiserver import paths
from tests.endpoints.explain import questions
from tests.kubectl import plugin
from tests.support import live


async def test_top_shows_what_a_tenant_owns_and_borrows(tmp_path):
    async with live.cluster(tmp_path) as home:
        spec = {"weight": 2, "quotas": [{"nominal": "25%"}]}
        tenant = {"apiVersion": "muster.dev/v1alpha1", "kind": "Tenant", "metadata": {"name": "default"}, "spec": spec}
        await home.api.create(paths.of("muster.dev/v1alpha1", "tenants"), tenant)
        await home.start(port=(port := questions.free_port()))
        await home.create(*(live.pod(f"first-{rank}", "first", 3) for rank in range(3)))
        await home.bound("first-0", "first-1", "first-2")
        said = await plugin.call("top", "--server", f"http://127.0.0.1:{port}")
    rows = [line.split() for line in said.out.splitlines()]
    head = rows.index(["TENANT", "GPUS", "RUNNING", "WAITING", "NOMINAL", "BORROWED", "SHARE"])
    assert rows[head + 1] == ["default", "24", "1", "0", "8", "16", "8"]
