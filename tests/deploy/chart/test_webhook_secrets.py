"""The secrets in the webhooks' paths, with real Helm, a real API server and the scheduler's own permissions."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from scheduler.common.apiserver import client, paths
from scheduler.common.http import registered_paths
from scheduler.programs.service.replica import webhook_secrets
from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import former_release
from tests.testbed import clusters, fixtures
from tools import manifests

NAME = "muster-scheduler"
pytestmark = fixtures.NEWEST_ONLY


@pytest.fixture
def home(control_plane: clusters.Cluster) -> Iterator[clusters.Cluster]:
    yield control_plane
    helm(control_plane, "uninstall", "muster", "--ignore-not-found", "--no-hooks", "--wait")


async def settled_paths(home: clusters.Cluster) -> list[str]:
    """Return the paths after a replica has reconciled them twice."""
    acting_as = f"system:serviceaccount:{SPACE}:{NAME}"
    async with await client.Client.connect(home.kubeconfig, acting_as=acting_as) as api:
        replica = webhook_secrets.WebhookSecrets(api, SPACE, NAME)
        await replica.reconcile()
        await replica.reconcile()
        configuration = await api.get(paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=NAME))
    return [registered_paths.path_of(hook) for hook in configuration["webhooks"]]


@pytest.mark.regression
async def test_helm_upgrades_and_rolls_back_over_the_secrets_and_stores_none(
    home: clusters.Cluster, tmp_path: Path
) -> None:
    if missing := former_release.lacking(former_release.COMMIT):
        pytest.skip(missing)
    former_release.unpack(former_release.COMMIT, tmp_path, "deploy/chart")
    await asyncio.to_thread(helm, home, "install", "muster", str(tmp_path / "deploy/chart"), "--create-namespace")
    former = await settled_paths(home)
    # Without nodes, no rollout would replace the former release's pods.
    home.kubectl("-n", SPACE, "delete", "deployment", NAME, "--cascade=foreground")

    seen = [former]
    for source in ("muster", "secret"):
        values = f"--set=certificates.source={source},certificates.authority=YQ=="
        await asyncio.to_thread(helm, home, "upgrade", "muster", str(manifests.CHART), values)
        seen.append(await settled_paths(home))
        assert all(map(webhook_secrets.SUFFIX.search, seen[-1])) and not set(seen[-1]) & set(seen[-2])
    stored = helm(home, "get", "all", "muster")
    assert not [path for path in (*seen[1], *seen[2]) if path in stored]

    await asyncio.to_thread(helm, home, "rollback", "muster", "1")
    assert await settled_paths(home) == former
