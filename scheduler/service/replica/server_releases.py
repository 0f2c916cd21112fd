"""Which release of Kubernetes the cluster has, where releases count differently."""

import re

from scheduler.common.apiserver import client, errors

LARGEST_SUM = (1, 37)
"""From this release on, a pod that is resized counts with the largest sum of its containers."""


async def counts_largest_sum(api: client.Client) -> bool:
    """Return whether kube-scheduler counts so; False where the server does not tell, since the older way counts no less."""
    try:
        said = await api.get("/version")
    except errors.FAILED:
        return False
    release = re.match(r"v(\d+)\.(\d+)", str(said.get("gitVersion", "")))
    return release is not None and (int(release[1]), int(release[2])) >= LARGEST_SUM
