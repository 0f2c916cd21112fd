"""The order of all measurements: fleet by fleet, round by round, one contestant at a time."""

import asyncio
import dataclasses
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

from benchmarks.cluster import jobs, stock
from benchmarks.rivals import contestants, measuring, results, rows
from scheduler.common.apiserver import client
from simulator import whole_files
from tests.testbed import build, clusters, versions
from tests.testbed.fleet import create
from tests.testbed.parts import kwok

ROUNDS, LIMIT_S = 5, 120.0
GATE = "TopologyAwareWorkloadScheduling"
"""Native gangs know no racks without it."""


@dataclass(slots=True)
class Saved:
    """The measurements so far, as their file has them."""

    nodes: int
    taken: list[results.Measurement] = field(default_factory=list)

    @classmethod
    def read(cls, path: Path) -> Saved:
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def add(self, measured: results.Measurement, path: Path) -> None:
        self.taken.append(measured)
        whole_files.write_text(path, msgspec.json.encode(self).decode() + "\n")


@dataclass(frozen=True, slots=True)
class Wanted:
    """What to measure; rows and contestants by name."""

    row_names: Sequence[str]
    contestant_names: Sequence[str]
    rounds: int = ROUNDS
    limit_s: float = LIMIT_S


def turns(wanted: Wanted, saved: Saved, with_claims: bool) -> Iterator[tuple[int, str, list[rows.Row]]]:
    """Yield round, contestant and rows of what is still to be measured on one fleet. Each round has another first."""
    done = {(each.round, each.contestant, each.row) for each in saved.taken}
    chosen = [row for row in rows.rows(saved.nodes).values() if row.name in wanted.row_names]
    names = list(wanted.contestant_names)
    for number in range(1, wanted.rounds + 1):
        for name in names:
            own = [row for row in chosen if name != results.STOCK or row.name == rows.STOCK_ROW]
            if left := [row for row in own if row.gang.claims == with_claims and (number, name, row.name) not in done]:
                yield number, name, left
        names = [*names[1:], names[0]]


def run(wanted: Wanted, saved: Saved, path: Path) -> None:
    """Take what `saved` lacks, and write it to `path` after each measurement."""
    plan = {with_claims: list(turns(wanted, saved, with_claims)) for with_claims in (True, False)}
    needed = {name for own in plan.values() for _, name, _ in own}
    if not needed:
        return
    build.everything(versions.NEWEST, tuple(needed & {contestants.Kueue.name}), real=False, report=stock.say)
    if contestants.Volcano.name in needed:
        build.volcano_program(stock.say)
    with clusters.Cluster(report=stock.say) as home:
        home.control.version = dataclasses.replace(home.kubernetes, gates=(*home.kubernetes.gates, GATE))
        # Without heartbeats no node turns Unknown while a contestant takes all cores.
        kwok.start(home.start(), without=("pod-complete",), heartbeats=False)
        home.parts.stop("kube-controller-manager")
        home.control.start_controllers("--node-monitor-grace-period=24h")
        home.parts.stop(contestants.KUBE_SCHEDULER)
        asyncio.run(_take(home, plan, wanted.limit_s, saved, path))


async def _take(
    home: clusters.Cluster,
    plan: dict[bool, list[tuple[int, str, list[rows.Row]]]],
    limit_s: float,
    saved: Saved,
    path: Path,
) -> None:
    began, count = time.monotonic(), len(saved.taken) + sum(len(left) for own in plan.values() for *_, left in own)
    async with await client.Client.connect(home.kubeconfig) as api:
        for with_claims in [with_claims for with_claims in plan if plan[with_claims]]:
            await create.delete(api, rows.fleet(saved.nodes, not with_claims))
            fleet = rows.fleet(saved.nodes, with_claims)
            await create.create(api, fleet, home.kubernetes.minor, stock.progress)
            for number, name, left in plan[with_claims]:
                who = contestants.ALL[name](home, api, fleet)
                await jobs.prepare(api, name, who.labels)
                await who.start()
                turn = measuring.Turn(who, number, limit_s)
                await turn.warm_up(with_claims)
                for row in left:
                    if row.limited:
                        who.limit_rate()
                        await turn.warm_up(with_claims)
                    saved.add(measured := await turn.measure(row), path)
                    minutes, seconds = divmod(round(time.monotonic() - began), 60)
                    where = f"[{len(saved.taken)}/{count}, {minutes}:{seconds:02d}] round {number}, {name}"
                    stock.say(f"{where}, {row.title}: {measured.problem or f'{measured.seconds:.1f} s'}")
                await who.stop()


def parts() -> dict[str, str]:
    """Return the versions of the rivals."""
    return {
        "kubernetes": versions.NEWEST,
        "kueue": versions.locked("controllers", "sigs.k8s.io/kueue"),
        "volcano": versions.locked("volcano", "volcano.sh/volcano"),
    }
