"""The random steps of a day. Each names what it changes, so that a day is still one when steps of it are left out."""

import random
from dataclasses import replace
from typing import Any

from scheduler.core.model import names
from tests.support import invariants, live, mock_clusters
from tests.testbed.fleet import presets

type Step = tuple[Any, ...]
BURST = 12

WIDER = 1000
"""Days from this seed on also have groups of other schedulers, shared PodGroups and pods without pins, and more evictions."""


def settings(seed: int) -> dict[str, Any]:
    """Return how the scheduler runs on this day."""
    dice = random.Random(f"settings {seed}")
    usual = {
        "queue": dice.choice(["skip", "quick", "fifo", "quick"]),
        "preempt": dice.choice(["execute", "offer", "never"]),
        "tenants": dice.random() < 0.4,
    }
    usual["dead_node_after"] = "30s" if seed % 2 else "0"
    usual["force_delete"] = "all" if seed % 4 == 1 else "safe"
    wider = {"groups": True, "owned": dice.random() < 0.6, "preempt": dice.choice(["execute", usual["preempt"]])}
    return usual | wider if seed >= WIDER else usual


def fleet(seed: int) -> str:
    dice = random.Random(f"fleet {seed}")
    return dice.choice(["hgx-h100=4", "hgx-h100=5", "hgx-h100=4,dgx-a100=2", "dgx-a100=6", "hgx-h100=3,dgx-a100=3"])


def nodes(text: str) -> list[str]:
    """Return the names of a fleet's nodes."""
    return [member.name for member in presets.read(text).members()]


def steps(seed: int, nodes: list[str]) -> list[Step]:
    """Return the steps of a day; after each burst the cluster gets quiet."""
    dice = random.Random(seed)
    made: list[Step] = []
    gangs: list[str] = []
    for _ in range(dice.randint(2, 3)):
        for _ in range(dice.randint(5, BURST)):
            if not gangs or dice.random() < 0.4:
                new = [_gang(dice, f"g{len(gangs)}", nodes)]
                new = _wider(dice, new[0], f"g{len(gangs) + 1}") if seed >= WIDER else new
                gangs += (gang.name for gang in new)
                made += (("submit", gang) for gang in new)
                if seed >= WIDER and new[0].size == 1 and dice.random() < 0.5:
                    made += ("pause", 1), ("close", new[0].name)
            else:
                made.append(_step(dice, gangs, nodes))
            if dice.random() < 0.5:
                made.append(("pause", dice.choice([0.02, 0.2, 1, 5, 30, 100, 400])))
        made.append(("settle",))
    return made


def _gang(dice: random.Random, name: str, nodes: list[str]) -> mock_clusters.Gang:
    kind = dice.choice(["bare", "bare", "job", "job", "owned", "group"])
    size = dice.choice([1, 1, 2, 2, 3, 4])
    return mock_clusters.Gang(
        name,
        kind,
        size,
        dice.choice([8, 8, 4, 2, 1]),
        priority=dice.choice([0, 0, 0, 1000]),
        tenant=dice.choice(["a", "b"]),
        least=dice.randint(1, size) if kind != "job" and size > 1 and dice.random() < 0.3 else 0,
        driver=kind in ("bare", "owned") and size > 1 and dice.random() < 0.2,
        level="rack" if dice.random() < 0.15 and size > 1 else "",
        node=dice.choice(nodes) if size == 1 and dice.random() < 0.15 else "",
    )


def _wider(dice: random.Random, gang: mock_clusters.Gang, following: str) -> list[mock_clusters.Gang]:
    """Return a gang as it is, or as one of the rarer kinds; two that share a PodGroup come together."""
    match dice.choice(["same", "same", "marked", "shared", "lone"]):
        case "marked" if (gang.least or gang.size) > 1:  # else each pod is a gang of its own
            return [replace(gang, kind="marked", driver=False, level="")]
        case "shared":
            size, kind = dice.choice([2, 2, 3]), dice.choice(["bare", "owned"])
            first = mock_clusters.Gang(gang.name, kind, 2, gang.gpus, gang.priority, gang.tenant)
            first = replace(first, group=f"with-{gang.name}", together=2 + size)
            return [first, replace(first, name=following, size=size)]
        case "lone":
            return [mock_clusters.Gang(gang.name, "bare", 1, gang.gpus, gang.priority, gang.tenant)]
    return [gang]


def _step(dice: random.Random, gangs: list[str], nodes: list[str]) -> Step:
    gang, node, member = dice.choice(gangs), dice.choice(nodes), dice.randrange(4)
    choices: list[tuple[int, Step]] = [
        (4, ("end", gang)),
        (3, ("succeed", gang)),
        (2, ("succeed", gang, member)),
        (2, ("fail", gang, member)),
        (2, ("lose", gang, member, None)),
        (2, ("lose", gang, member, 0)),
        (1, ("linger", gang, member)),
        (1, ("let go", gang)),
        (2, ("suspend", gang, True)),
        (2, ("suspend", gang, False)),
        (2, ("cordon", node, True)),
        (2, ("cordon", node, False)),
        (1, ("drain", node)),
        (1, ("taint", node, True)),
        (1, ("taint", node, False)),
        (2, ("ready", node, False)),
        (2, ("ready", node, True)),
        (2, ("remove", node)),
        (1, ("withdraw", node)),
        (3, ("return", node)),
        (1, ("broken", node, True)),
        (1, ("broken", node, False)),
        (2, ("refuse", dice.choice([409, 429, 500]), dice.randint(1, 12))),
        (2, ("restart",)),
        (2, ("unrecord",)),
        (3, ("resize", gang, member + 1)),
        (3, ("apply again", gang)),
        (2, ("unclaim", gang, member)),
        (1, ("template", dice.choice([1, 2, 4, 8]))),
        (2, ("move", node, dice.choice(["r-x", "r-y"]))),
        (1, ("rejoin", node)),
    ]
    return dice.choices([step for _, step in choices], [weight for weight, _ in choices])[0]


def take(cluster: mock_clusters.MockCluster, step: Step) -> None:
    """Do what a step says; what it names may be gone."""
    match step:
        case "submit", gang:
            cluster.submit(gang)
        case "end", str(gang):
            cluster.end(gang)
        case "succeed" | "fail" as word, str(gang), *which:
            _finish(cluster, gang, "Succeeded" if word == "succeed" else "Failed", *which)
        case "lose", str(gang), int(which), grace_s:
            for pod in cluster.pods(gang)[which : which + 1]:
                cluster.delete("pods", pod["metadata"]["name"], grace_s)
        case "linger", str(gang), int(which):
            for pod in cluster.pods(gang)[which : which + 1]:
                cluster.patch("pods", pod["metadata"]["name"], {"metadata": {"finalizers": [mock_clusters.SLOW]}})
                cluster.delete("pods", pod["metadata"]["name"], 0)
        case "let go", str(gang):
            for pod in cluster.pods(gang):
                cluster.patch("pods", pod["metadata"]["name"], {"metadata": {"finalizers": None}})
        case "suspend", str(gang), bool(value):
            if gang in cluster.gangs and cluster.gangs[gang].kind == "job":
                cluster.patch("jobs.batch", gang, {"spec": {"suspend": value}})
        case "cordon", str(node), bool(value):
            cluster.taint(node, mock_clusters.CORDONED, value)
        case "drain", str(node):
            cluster.taint(node, mock_clusters.CORDONED, True)
            for pod in cluster.pods():
                if pod["spec"].get("nodeName") == node:
                    cluster.delete("pods", pod["metadata"]["name"])
        case "taint", str(node), bool(value):
            cluster.taint(node, mock_clusters.SERVICE, value)
        case "ready", str(node), bool(value):
            cluster.ready(node, value)
        case "remove", str(node):
            cluster.remove(node)
        case "withdraw", str(node):
            cluster.withdraw(node)
        case "return", str(node):
            cluster.bring_back(node)
        case "broken", str(node), bool(value):
            cluster.taint_device(node, value)
        case "refuse", int(code), int(count):
            cluster.failing += [code] * count
        case _:
            _meddle(cluster, step)


def _meddle(cluster: mock_clusters.MockCluster, step: Step) -> None:
    """Do what people do to objects that others depend on."""
    match step:
        case ("unrecord",):
            for record in cluster.of(mock_clusters.RECORDS):
                cluster.delete(mock_clusters.RECORDS, record["metadata"]["name"])
        case "resize", str(gang), int(size):
            cluster.resize(gang, size)
        case "apply again", str(gang):
            if (before := cluster.gangs.get(gang)) is not None:
                cluster.end(gang)
                cluster.submit(before)
        case "unclaim", str(gang), int(which):
            owners = {pod["metadata"]["name"] for pod in cluster.pods(gang)[which : which + 1]}
            for claim in cluster.of(mock_clusters.CLAIMS):
                if claim["metadata"]["ownerReferences"][0]["name"] in owners:
                    cluster.delete(mock_clusters.CLAIMS, claim["metadata"]["name"])
        case "template", int(gpus):
            cluster.delete(mock_clusters.TEMPLATES, f"gpus-{gpus}")
            cluster.create(mock_clusters.TEMPLATES, live.template(f"gpus-{gpus}", gpus))
        case "move", str(node), str(rack):
            cluster.patch("nodes", node, {"metadata": {"labels": {"muster.dev/rack": rack}}})
        case "close", str(gang):
            for pod in cluster.pods(gang):
                cluster.taint(
                    (pod["metadata"].get("annotations") or {}).get(names.PLANNED_NODE, ""), mock_clusters.CORDONED, True
                )
        case "advertise", str(node), int(allocatable):
            cluster.advertise(node, allocatable)
        case "foreign", str(name), str(node), int(gpus):
            if len(invariants.free(cluster).get(node, ())) >= gpus:
                cluster.bind_foreign(name, node, gpus)
        case "rejoin", str(node):
            cluster.remove(node)
            cluster.bring_back(node)
        case _:
            raise ValueError(step)


def _finish(cluster: mock_clusters.MockCluster, gang: str, phase: str, which: int | None = None) -> None:
    pods = [pod for pod in cluster.pods(gang) if pod["spec"].get("nodeName")]
    for pod in pods if which is None else pods[which : which + 1]:
        if pod["status"].get("phase") not in mock_clusters.DONE:
            cluster.patch("pods", pod["metadata"]["name"], {"status": {"phase": phase}}, "status")
