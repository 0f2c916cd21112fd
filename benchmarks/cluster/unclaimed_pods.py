"""What Muster costs pods without claims: the same burst on two clusters that take `turns`, one of them with Muster.

The clusters change parts after half of the rounds, and the first turn goes to each in turn: so a difference between
them favours neither.
Their nodes send no heartbeats. Those of 5,000 nodes take a share of the machine by the clock, so a longer burst would
pay for more of them, and the nodes turn NotReady where they come late.
"""

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import dataclass, field

import aiohttp

from benchmarks import figure
from benchmarks.cluster import burst, cost, product, stock, turns
from scheduler.common.apiserver import client
from tests.testbed import clusters

COLLECT_S = 180.0
PODS = 1500
WARM_PODS = 300
"""Programs that have just started fill their caches and grow their heaps."""

JUDGED = 3
"""Times as many rounds are taken of the figure with a bound: single ones scatter by more than Muster costs."""


@dataclass(frozen=True, slots=True)
class Run:
    """One burst and what it cost."""

    bound: burst.Burst
    spent: cost.Cost


@dataclass(frozen=True, slots=True)
class Round:
    """Two bursts of the same seconds."""

    stock: Run
    ours: Run

    @property
    def times_rate(self) -> float:
        return self.ours.bound.rate / self.stock.bound.rate

    @property
    def times_cpu(self) -> float:
        return self.ours.spent.per_pod_ms() / self.stock.spent.per_pod_ms()

    def as_json(self) -> dict[str, object]:
        runs = {"stock": self.stock, "ours": self.ours}
        return {who: {"burst": run.bound.as_json(), "for each pod": run.spent.as_json()} for who, run in runs.items()}


@dataclass(slots=True)
class Rounds:
    """What one fleet came to.

    Attributes
    ----------
    limit : list of Round
        Beside a Muster that takes no time itself.
    guarded : list of Round
        With Muster, and with the optional extender that guards gangs from all other pods.
    """

    muster: list[Round] = field(default_factory=list)
    limit: list[Round] = field(default_factory=list)
    guarded: list[Round] = field(default_factory=list)


async def take(pair: Sequence[clusters.Cluster], rounds: int, shipped: bool = False) -> Rounds:
    """Take the rounds with Muster on each of two clusters, and unless `shipped` so many of each other kind."""
    taken = Rounds()
    async with contextlib.AsyncExitStack() as stack:
        apis = [await stack.enter_async_context(await client.Client.connect(made.kubeconfig)) for made in pair]
        first, second = [await product.Product.install(made, api) for made, api in zip(pair, apis, strict=True)]
        for plain, ours in ((first, second), (second, first)):
            if not shipped:
                async with ours.idle():
                    taken.limit += await _rounds("limit", plain, ours, rounds)
            await ours.on()
            taken.muster += await _rounds("muster", plain, ours, JUDGED * rounds)
            if not shipped:
                ours.site.schedule(guarded=True)
                taken.guarded += await _rounds("guarded", plain, ours, rounds)
            await ours.off()
    return taken


async def _rounds(name: str, plain: product.Product, ours: product.Product, count: int) -> list[Round]:
    plain.schedule_alone()  # the other kube-scheduler has just started: both are to have cold caches and small heaps
    await _round(f"{name}-warm", (plain, ours), WARM_PODS)
    return [await _round(f"{name}-{number}", (plain, ours), PODS, number % 2 == 1) for number in range(count)]


async def _round(name: str, both: Sequence[product.Product], pods: int, ours_first: bool = False) -> Round:
    await asyncio.gather(*(_collect_garbage(each.api) for each in both))
    sides = [turns.Side(each.site.home.parts) for each in both]
    async with turns.taken(sides[::-1] if ours_first else sides):
        runs = (_run(each.api, side, name, pods) for each, side in zip(both, sides, strict=True))
        done = Round(*await asyncio.gather(*runs))
    await asyncio.gather(*(burst.clear(each.api, name) for each in both))
    share = done.ours.spent.seconds.get(product.NAME, 0.0) / sum(done.ours.spent.seconds.values())
    rate = f"{done.ours.bound.rate:.1f} pods/s, {done.times_rate:.3f} times stock"
    stock.say(f"{name}: {rate}, {share:.1%} of the processor time in Muster")
    return done


async def _collect_garbage(api: client.Client) -> None:
    """Have an API server collect now: at 5,000 nodes that takes seconds, and would fall into some bursts by chance."""
    async with await api.open("GET", "/debug/pprof/heap", params={"gc": "1"}, timeout_s=COLLECT_S) as response:
        await response.read()


async def _run(api: client.Client, side: turns.Side, name: str, pods: int) -> Run:
    spent = await cost.begin(api, side.parts, pods)
    try:
        bound = await burst.bind(api, name, burst.Shape(pods, gpus=0), now=side.now)
    except (burst.Unbound, aiohttp.ClientError) as error:
        ended = "; ".join(f"{part.name} has ended: {part.tail(3)}" for part in side.parts.dead()) or "all programs run"
        whose = "with" if product.NAME in spent.parts else "without"
        raise figure.Missing(f"round {name}, the cluster {whose} Muster: {error}; {ended}") from error
    await spent.stop()
    return Run(bound, spent)
