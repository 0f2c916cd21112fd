"""Which namespaces may spend the quota of a tenant of the Quotas file."""

import pytest
import yaml

from scheduler.core.model import names
from tests.scenarios.differential import sites
from tests.support import scenarios

pytestmark = [pytest.mark.regression, pytest.mark.slow]


def write(path, *tenants):
    spec = {"tenants": [{"nominal": 8} | each for each in tenants]}
    path.write_text(yaml.safe_dump({"apiVersion": names.API_VERSION, "kind": "Quotas", "spec": spec}))
    return str(path)


def used(site):
    return {tenant: milli for tenant, milli in scenarios.machine(site.cluster).ledger.used.items() if milli}


@pytest.mark.parametrize("own", [(), ({"name": "default"},)], ids=["without a quota", "with a quota"])
@pytest.mark.parametrize(
    ("label", "listed", "is_allowed"),
    [
        ("other", [], False),
        ("other", ["theirs"], False),
        ("other", ["default"], True),
        ("other", ["*"], True),
        ("invented", ["*"], False),
    ],
)
def test_only_a_listed_namespace_may_name_another_tenant(own, label, listed, is_allowed, tmp_path):
    async def play(site):
        await site.train("train", 1, 8, labels={names.TENANT: label})
        assert used(site) == ({"other": 8000} if is_allowed else {"default": 8000} if own else {})

    sites.run(play, "aa", quotas=write(tmp_path / "quotas.yaml", {"name": "other", "namespaces": listed}, *own))


def test_listing_the_namespace_starts_the_job_and_a_new_leader_agrees(tmp_path):
    async def play(site):
        job = await site.train("train", 1, 8, labels={names.TENANT: "other"})
        assert not job.running() and "list this namespace" in scenarios.message(site.cluster, "job-train")
        write(tmp_path / "quotas.yaml", {"name": "other", "namespaces": ["default"]})
        await site.wait(30)
        assert job.running() and used(site) == {"other": 8000}
        await site.wait_with_restart(10, 0)
        assert job.running() and used(site) == {"other": 8000}

    sites.run(play, "a", quotas=write(tmp_path / "quotas.yaml", {"name": "other"}))


def test_a_running_job_whose_namespace_is_not_listed_any_more_keeps_running(tmp_path):
    async def play(site):
        job = await site.train("train", 1, 8, labels={names.TENANT: "other"})
        write(tmp_path / "quotas.yaml", {"name": "other"})
        await site.wait_with_restart(180, 0)
        assert job.running() and used(site) == {"default": 8000}

    sites.run(play, "a", quotas=write(tmp_path / "quotas.yaml", {"name": "other", "namespaces": ["default"]}))
