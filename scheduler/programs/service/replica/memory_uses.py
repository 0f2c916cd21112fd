"""How much memory of each GPU is in use: Prometheus has it from muster-dra-driver, or from dcgm-exporter."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

import structlog

from scheduler.programs.service.replica import prometheus_queries

QUERY = 'max by (UUID) (DCGM_FI_DEV_FB_USED{GPU_I_ID=""})'
"""The PromQL query for each GPU's used memory in MiB. A GPU has a series for each pod that shares it and each MIG device."""

KEPT_S = 15.0
"""How long a query result is cached, regardless of the number of viewers."""

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class MemoryUse:
    """The used memory in MiB by GPU UUID. If there is no data, `problem` gives the reason."""

    used_mib: Mapping[str, int] = field(default_factory=dict)
    problem: str = ""


@dataclass(slots=True, eq=False)
class MemoryUses:
    """Queries and caches GPU memory usage from the Prometheus server at `url`, which is empty if none is configured."""

    url: str = field(default="", repr=False)
    secret_folder: str = field(default="", kw_only=True)
    _kept: tuple[float, MemoryUse] = (0.0, MemoryUse())
    _asking: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def latest(self) -> MemoryUse:
        """Return the GPU memory usage, querying Prometheus if the cached result has expired."""
        if not self.url:
            return MemoryUse(problem="the scheduler has no address for Prometheus; set --prometheus")
        async with self._asking:
            if time.monotonic() >= self._kept[0]:
                self._kept = time.monotonic() + KEPT_S, await self._asked()
            return self._kept[1]

    async def _asked(self) -> MemoryUse:
        try:
            samples = await prometheus_queries.Server(self.url, self.secret_folder).query(QUERY)
        except prometheus_queries.QueryError as error:
            log.warning("the memory use of GPUs is not known", problem=str(error))
            return MemoryUse(problem="the query to Prometheus failed; the scheduler's log says why")
        used = {each.metric.get("UUID", ""): int(each.number) for each in samples if each.number is not None}
        return MemoryUse(used, "" if used else "Prometheus has no metric DCGM_FI_DEV_FB_USED")
