"""The conformance rules: one function for each behaviour that kubelets and pods expect of a DRA driver."""

import asyncio
import re
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field, replace
from pathlib import Path

from dra_driver.conformance import cdi_folders, claim_makers, plugin_clients

QUALIFIED = re.compile(r"[A-Za-z][\w.-]*/[A-Za-z][\w-]*=[A-Za-z0-9][\w.:-]*")


class Broken(AssertionError):
    """The driver breaks a rule; the message says what it did."""


class NotTried(Exception):
    """The rule could not be tried here; the message says what is missing."""


@dataclass(slots=True, eq=False)
class Bench:
    """The driver under test, with the clients and claims that the rules use.

    Attributes
    ----------
    devices : list of (pool, device)
        Free ones; one is enough for most rules.
    restart : callable or None
        Restarts the driver and returns when it was asked to.
    """

    registry: Path
    plugin: plugin_clients.PluginClient
    maker: claim_makers.ClaimMaker
    cdi: cdi_folders.CdiFolders
    devices: list[claim_makers.Device]
    node: str
    restart: Callable[[], Awaitable[None]] | None = None
    _claims: list[plugin_clients.Reference] = field(default_factory=list)

    async def claim(self, place: int = 0) -> plugin_clients.Reference:
        """Return a new claim for one of the devices."""
        if place >= len(self.devices):
            raise NotTried("the node has only one free device that shares nothing with others")
        made = await self.maker.make(self.devices[place])
        self._claims.append(made)
        return made

    async def prepared(self, claim: plugin_clients.Reference) -> plugin_clients.Prepared:
        """Prepare a claim, which must succeed."""
        answers = await self.plugin.prepare(claim)
        expect(set(answers) == {claim.uid}, f"it answered about {sorted(answers)} and was asked about {claim.uid}")
        answer = answers[claim.uid]
        expect(not answer.error, f"it refused a claim for a free device: {answer.error}")
        return answer

    async def tidy(self) -> None:
        """Give all devices back, between two rules."""
        for claim in self._claims:
            await self.plugin.unprepare(claim)
            await self.maker.remove(claim)
        self._claims.clear()


def expect(holds: bool, problem: str) -> None:
    """Raise `Broken` with what the driver did, unless it did right."""
    if not holds:
        raise Broken(problem)


async def registers_again(bench: Bench) -> None:
    """A restarted kubelet gets the same registration."""
    before, now = bench.plugin.registration, await plugin_clients.find(bench.registry, bench.maker.driver)
    expect(now.type == "DRAPlugin", f"its type is {now.type!r}, not DRAPlugin")
    expect(now == before, f"it first said {before}, then {now}")


async def publishes_whole_pools(bench: Bench) -> None:
    """Each pool has as many slices of its newest generation as they say, and no device twice."""
    specs = await claim_makers.published(bench.maker.api, bench.maker.driver, bench.node)
    for name in {spec["pool"]["name"] for spec in specs}:
        pool = [spec for spec in specs if spec["pool"]["name"] == name]
        newest = max(spec["pool"]["generation"] for spec in pool)
        current = [spec for spec in pool if spec["pool"]["generation"] == newest]
        wanted = current[0]["pool"]["resourceSliceCount"]
        expect(len(current) == wanted, f"pool {name} has {len(current)} slices and says that it has {wanted}")
        devices = [device["name"] for spec in current for device in spec.get("devices") or ()]
        expect(len(set(devices)) == len(devices), f"pool {name} has a device twice")


async def prepares_what_is_allocated(bench: Bench) -> None:
    """A prepared claim has the allocated device, for the request that asked for it."""
    answer = await bench.prepared(await bench.claim())
    devices = [(each.pool, each.device) for each in answer.devices]
    allocated = bench.devices[0].pool, bench.devices[0].name
    expect(devices == [allocated], f"it prepared {devices}; {allocated} is allocated")
    requests = answer.devices[0].requests
    expect(requests in ((), (claim_makers.REQUEST,)), f"the device is for requests {requests}, which no pod has")


async def makes_cdi_devices(bench: Bench) -> None:
    """All CDI devices of an answer have whole names, and exist when it comes."""
    answer = await bench.prepared(await bench.claim())
    names = [name for each in answer.devices for name in each.cdi]
    for name in names:
        expect(QUALIFIED.fullmatch(name) is not None, f"{name!r} is not of the form vendor/class=device")
    lost = set(names) - bench.cdi.names()
    expect(not lost, f"no CDI file has {', '.join(sorted(lost))}")


async def answers_alike_twice(bench: Bench) -> None:
    """A repeated prepare gives the same answer: kubelets repeat it after timeouts and restarts."""
    claim = await bench.claim()
    first, second = await bench.prepared(claim), await bench.prepared(claim)
    expect(first == second, f"it first said {first}, then {second}")


async def answers_alike_at_the_same_time(bench: Bench) -> None:
    """Two prepares of one claim may overlap, as after a timeout."""
    claim = await bench.claim()
    first, second = await asyncio.gather(bench.prepared(claim), bench.prepared(claim))
    expect(first == second, f"one call was answered {first}, the other {second}")


async def restores_lost_cdi_files(bench: Bench) -> None:
    """After a lost CDI file, the next prepare makes it again: reboots empty the folder."""
    claim = await bench.claim()
    names = {name for each in (await bench.prepared(claim)).devices for name in each.cdi}
    own = [path for path, devices in bench.cdi.files() if devices & names]
    if not names:
        raise NotTried("the driver uses no CDI devices")
    if any(not devices <= names for path, devices in bench.cdi.files() if path in own):
        raise NotTried("its CDI file serves other claims too")
    for path in own:
        path.unlink()
    await bench.prepared(claim)
    expect(names <= bench.cdi.names(), f"{', '.join(sorted(names - bench.cdi.names()))} did not come back")


async def judges_claims_one_by_one(bench: Bench) -> None:
    """A claim that can't be prepared does not keep others of the same call from their devices."""
    good, lost = (
        await bench.claim(),
        plugin_clients.Reference(bench.maker.namespace, "no-such-claim", str(uuid.uuid4())),
    )
    answers = await bench.plugin.prepare(lost, good)
    expect(set(answers) == {good.uid, lost.uid}, f"it answered about {sorted(answers)} only")
    expect(not answers[good.uid].error, f"the good claim failed too: {answers[good.uid].error}")
    expect(bool(answers[lost.uid].error), "it prepared a claim that does not exist")


async def refuses_another_uid(bench: Bench) -> None:
    """A claim that was deleted and made again under the same name is another one."""
    stranger = replace(await bench.claim(), uid=str(uuid.uuid4()))
    answers = await bench.plugin.prepare(stranger)
    expect(bool(answers[stranger.uid].error), "it gave the devices to a claim with another UID")


async def refuses_without_allocation(bench: Bench) -> None:
    """A claim without an allocation gets nothing."""
    bare = await bench.maker.make(None)
    answers = await bench.plugin.prepare(bare)
    expect(bool(answers[bare.uid].error), "it prepared a claim that has no devices")


async def keeps_a_device_for_one_claim(bench: Bench) -> None:
    """While a claim has a device, no other gets it: after a forced delete the next pod comes before the last has ended."""
    if bench.devices[0].capacity:
        raise NotTried("all free devices may be shared")
    first, second = await bench.claim(), await bench.claim()
    await bench.prepared(first)
    answers = await bench.plugin.prepare(second)
    expect(bool(answers[second.uid].error), "two claims have the same device at the same time")
    await bench.plugin.unprepare(first)
    await bench.prepared(second)


async def prepares_several(bench: Bench) -> None:
    """One call may bring several claims."""
    first, second = await bench.claim(0), await bench.claim(1)
    answers = await bench.plugin.prepare(first, second)
    problems = [answer.error for answer in answers.values() if answer.error]
    expect(set(answers) == {first.uid, second.uid} and not problems, f"it answered {answers}")


async def answers_empty_calls(bench: Bench) -> None:
    """A call without claims succeeds: some programs ask so whether a driver lives."""
    answers = await bench.plugin.prepare()
    expect(not answers, f"it answered about {sorted(answers)}")


async def gives_back_twice(bench: Bench) -> None:
    """A repeated unprepare succeeds, and no CDI device of the claim is left."""
    claim = await bench.claim()
    names = {name for each in (await bench.prepared(claim)).devices for name in each.cdi}
    for turn in ("first", "second"):
        answers = await bench.plugin.unprepare(claim)
        expect(answers == {claim.uid: ""}, f"the {turn} unprepare was answered {answers}")
    own = {name for name in names if claim.uid in name}
    expect(not own & bench.cdi.names(), f"{', '.join(sorted(own))} is still there")


async def gives_back_what_is_unknown(bench: Bench) -> None:
    """The unprepare of a claim that the driver never saw succeeds, or its pod could not be deleted."""
    stranger = plugin_clients.Reference(bench.maker.namespace, "no-such-claim", str(uuid.uuid4()))
    answers = await bench.plugin.unprepare(stranger)
    expect(answers == {stranger.uid: ""}, f"it answered {answers}")


async def gives_back_without_the_object(bench: Bench) -> None:
    """A claim can be unprepared after its object is gone."""
    claim = await bench.claim()
    await bench.prepared(claim)
    await bench.maker.remove(claim)
    answers = await bench.plugin.unprepare(claim)
    expect(answers == {claim.uid: ""}, f"it answered {answers}")
    await bench.prepared(await bench.claim())


async def remembers_over_restarts(bench: Bench) -> None:
    """A driver that restarts knows what is prepared, and still keeps it from others."""
    if bench.restart is None:
        raise NotTried("no command to restart the driver was given")
    first, second = await bench.claim(), await bench.claim()
    before = await bench.prepared(first)
    await bench.restart()
    if not bench.devices[0].capacity:
        answers = await bench.plugin.prepare(second)
        expect(bool(answers[second.uid].error), "after its restart it gave a device in use to another claim")
    after = await bench.prepared(first)
    expect(after == before, f"before its restart it said {before}, then {after}")


ALL: tuple[Callable[[Bench], Awaitable[None]], ...] = (
    registers_again,
    publishes_whole_pools,
    prepares_what_is_allocated,
    makes_cdi_devices,
    answers_alike_twice,
    answers_alike_at_the_same_time,
    restores_lost_cdi_files,
    judges_claims_one_by_one,
    refuses_another_uid,
    refuses_without_allocation,
    keeps_a_device_for_one_claim,
    prepares_several,
    answers_empty_calls,
    gives_back_twice,
    gives_back_what_is_unknown,
    gives_back_without_the_object,
    remembers_over_restarts,
)
