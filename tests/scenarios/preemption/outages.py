"""Outages of Muster, during which pods start without it."""

import contextlib

REPAIR_S = 120


@contextlib.asynccontextmanager
async def outage(teams):
    """No pod gets the gate meanwhile, as on Kubernetes 1.34."""
    await teams.cluster.home.stop()
    await teams.site.wait(2)
    teams.site.managed = False
    yield
    teams.site.managed = True
    await teams.cluster.home.start(**teams.cluster.settings)
    for job in (job for each in teams.site.jobs for job in each.jobs):
        job.gated = True


async def limit(teams, nominal, borrowing=0):
    quotas = [{"nominal": nominal, "borrowingLimit": borrowing}]
    teams.cluster.within("").patch("tenants.muster.dev", "a", {"spec": {"quotas": quotas}})
    await teams.site.wait(2)
