"""How much memory of each GPU is in use: Prometheus has it from muster-dra-driver, or from dcgm-exporter."""

import asyncio
import time
from collections.abc import Mapping
from dataclasses import dataclass, field

import aiohttp
import msgspec
import structlog

QUERY = 'max by (UUID) (DCGM_FI_DEV_FB_USED{GPU_I_ID=""})'
"""The PromQL query for each GPU's used memory in MiB. A GPU has a series for each pod that shares it and each MIG device."""

KEPT_S = 15.0
"""How long a query result is cached, regardless of the number of viewers."""

TIMEOUT_S = 10.0

FAILED = (aiohttp.ClientError, TimeoutError, OSError, ValueError, OverflowError, msgspec.MsgspecError)

log = structlog.get_logger()


class Sample(msgspec.Struct):
    """One series of a Prometheus query result, with its timestamp and value."""

    metric: dict[str, str]
    value: tuple[float, str]


class Vector(msgspec.Struct):
    """The instant vector in a Prometheus query response."""

    result: list[Sample]


class Response(msgspec.Struct):
    """The response to a Prometheus instant query."""

    data: Vector


async def query(url: str, promql: str) -> list[Sample]:
    """Run an instant query on the Prometheus server at `url`. Raises one of `FAILED`."""
    async with (
        aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT_S), raise_for_status=True) as session,
        session.get(f"{url.rstrip('/')}/api/v1/query", params={"query": promql}) as answer,
    ):
        return msgspec.json.decode(await answer.read(), type=Response).data.result


@dataclass(frozen=True, slots=True)
class MemoryUse:
    """The used memory in MiB by GPU UUID. If there is no data, `problem` gives the reason."""

    used_mib: Mapping[str, int] = field(default_factory=dict)
    problem: str = ""


@dataclass(slots=True, eq=False)
class MemoryUses:
    """Queries and caches GPU memory usage from the Prometheus server at `url`, which is empty if none is configured."""

    url: str = ""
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
            samples = await query(self.url, QUERY)
            used = {sample.metric.get("UUID", ""): int(float(sample.value[1])) for sample in samples}
        except FAILED as error:
            problem = str(error) or type(error).__name__
            log.warning("the memory use of GPUs is not known", prometheus=self.url, problem=problem)
            return MemoryUse(problem="the query to Prometheus failed; the scheduler's log says why")
        return MemoryUse(used, "" if used else "Prometheus has no metric DCGM_FI_DEV_FB_USED")
