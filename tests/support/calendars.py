"""A reservation on a cluster of `live`."""

from scheduler.common.apiserver import paths
from scheduler.core.model import names
from tests.support import live


async def reserve(home: live.Cluster) -> None:
    """Reserve 16 GPUs for the tenant vision far in the future, and wait until the scheduler has booked them."""
    spec = {"tenant": "vision", "gpus": 16, "start": "2127-01-11T08:00:00Z", "duration": "5d"}
    item = {"apiVersion": names.API_VERSION, "kind": "Reservation", "metadata": {"name": "vision-week"}, "spec": spec}
    await home.api.create(paths.of(names.API_VERSION, "reservations"), item)

    async def is_booked() -> bool:
        return "status" in await home.api.get(paths.of(names.API_VERSION, "reservations", "", "vision-week"))

    await home.until(is_booked)
