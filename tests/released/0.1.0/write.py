"""Writes the files of this folder with the code of release 0.1.0.

In a checkout of commit 119687d, after ``make setup``: ``.venv/bin/python /path/to/write.py FOLDER [PART ...]``.
"""

import asyncio
import dataclasses
import json
import random
import shutil
import socket
import sys
import tempfile
from pathlib import Path
from typing import Any

import aiohttp
import click
import numpy as np
import yaml

sys.path.insert(0, str(Path.cwd()))  # its tests have a node, a kubelet and an API server

import scheduler.cli
from scheduler.kube import event, fabric_file, gang_record, plan, pod, workload
from scheduler.model.claim import Allocation
from scheduler.model.gang import Gang, Role, Segment, Spread, TopologyConstraint
from tests.kube import live, test_metrics_docs

import scheduler.kubectl.cli
import simulator.cli
from dra_driver import inventory, known
from dra_driver.health import clearing, kept, model, taints
from dra_driver.probe import interface
from scheduler import policies
from scheduler.gang import config, events, machine
from scheduler.model import admission, machines, names, request
from scheduler.placement import scoring
from scheduler.record import journal
from scheduler.snapshot import state
from scheduler.web import server
from simulator import settings
from simulator.trace import synthetic
from tests.driver import conftest, objects
from tests.placement import fleets

SHARED = objects.gpu_config(sharing={"strategy": "MPS", "mpsConfig": {"defaultActiveThreadPercentage": 40}})
SLICED = objects.gpu_config(sharing={"strategy": "TimeSlicing", "timeSlicingConfig": {"interval": "Long"}})
PLACE = {names.GANG: "gang-train", names.PLANNED_RANK: "1", names.PLANNED_SIZE: "2"}
PREPARED = {
    "whole": objects.claim(1, "gpu-3", "gpu-0", annotations=PLACE),
    "mig": objects.claim(2, "gpu-7-mig-2g20gb-14-4", "gpu-7-mig-1g10gb-19-0"),
    "share-a": objects.claim(3, objects.share("gpu-2", "a", 300)),
    "share-b": objects.claim(4, objects.share("gpu-2", "b", 700)),
    "mps": objects.claim(5, "gpu-4", configs=[objects.config(SHARED)]),
    "time-slices": objects.claim(6, "gpu-5", configs=[objects.config(SLICED)]),
    "nic": objects.claim(7, "nic-0", "gpu-1"),
}


async def write_driver(out: Path) -> None:
    """Prepare a claim of every kind on one node, and keep its folder as a stopped driver leaves it."""
    out.mkdir(parents=True)
    with tempfile.TemporaryDirectory(prefix="m-") as short:
        node = conftest.Node(Path(short) / "n", conftest.host.machine(mig_gpus=(7,)))
        answers = {}
        async with node.driver(), node.kubelet() as calls:
            for kind, claim in PREPARED.items():
                reference = node.claims.add(claim)
                answer = (await calls.prepare(reference))[reference.uid]
                assert not answer.error, f"{kind}: {answer.error}"
                answers[kind] = [
                    [*d.request_names, d.pool_name, d.device_name, *d.cdi_device_ids] for d in answer.devices
                ]
            shutil.copy(node.plugins / "checkpoint.json", out)
        shutil.copy(node.root / "hardware.json", out)
        put_json(out / "claims.json", {"objects": PREPARED, "answers": answers, "boot_id": node.boot_id})

        class Probe:
            def discover(self) -> interface.Discovered:
                return interface.Discovered(node.machine)

        await inventory.Inventory.take(Probe(), known.File(out))
        (out / "devices.lock").unlink()
        uuids = [gpu.uuid for gpu in node.machine.gpus]
        health = {uuid: model.Health(uuid, {}) for uuid in uuids}
        for i, kind in enumerate(("xid", "unavailable", *model.TOLD)):
            uuid = uuids[i % len(uuids)]
            health[uuid] = model.event(health[uuid], interface.Event(uuid, kind, 79), 1_700_000_000 + i)
        health[uuids[7]] = model.event(health[uuids[7]], interface.Event(uuids[7], "xid", 94), 1_700_000_100, (4, 2))
        files = kept.Files(kept.Faults(out / kept.FILE, node.boot_id), taints.Times(out / taints.FILE))
        files.keep(health)
        clearing.Folder(out / clearing.FOLDER).ask(uuids[0])


def write_log(out: Path) -> None:
    """Drive the decision machine through every event until every effect has been seen, with its log."""
    for seed in range(10_000):
        with tempfile.TemporaryDirectory() as folder:
            if covers(drive(Path(folder), seed, 220)):
                shutil.copytree(folder, out)
                return
    raise AssertionError("no seed covers all")


def covers(seen: set[str]) -> bool:
    """Return whether every event had its turn and every effect was decided."""
    kinds = {kind.__name__ for union in (events.Event, machine.effects.Effect) for kind in union.__args__}
    return kinds <= seen


def fleet(seed: int, pools: str = "ab") -> scoring.Scoring:
    """Return two racks of machines of different kinds."""
    kinds = ("dgx-a100", "l40s-8", "hgx-h100", "dgx-a100")
    built = {}
    for i, kind in enumerate(kinds):
        node = machines.build(kind, f"n{i}")
        gpus = tuple(dataclasses.replace(g, mig_enabled=kind == "dgx-a100" and g.index > 5) for g in node.gpus)
        pool = (("pool", pools[i % 2]),)
        keeps = (("k", "v", "NoSchedule"),) if i == 1 else ()
        built[node.name] = dataclasses.replace(node, gpus=gpus, labels=pool, taints=keeps)
    paths = {name: ("b0", f"r{i // 2}") for i, name in enumerate(built)}
    return scoring.compile_scoring(policies.load("muster"), fleets.fleet(paths, built), seed=seed)


def drive(folder: Path, seed: int, steps: int) -> set[str]:
    """Give a machine events at random; return the kinds of events and effects."""
    dice = random.Random(seed)
    settings = config.QueueConfig(
        preempt=True, defragment=True, reservation_s=4.0, quotas=(config.Quota("red", 40, 8),)
    )
    log = journal.Journal(machine.Machine(fleet(0), settings), folder, "t1")
    seen = set()
    for step in range(steps):
        event = any_event(dice, log.machine, step)
        seen |= {type(event).__name__, *(type(effect).__name__ for effect in log.handle(event, step * 0.37))}
    log.close()
    return seen


def any_event(dice: random.Random, core: machine.Machine, step: int) -> events.Event:
    """Draw the next event."""
    gang, node = any_gang(dice), f"n{dice.randrange(4)}"
    use = state.Grant(0, dice.choice((1, 3, 12)), 1000, 100)
    grants = tuple(state.Grant(dice.randrange(4), 1 << dice.randrange(6), 1000, 1000) for _ in range(gang.size))
    some: tuple[events.Event, ...] = (
        events.GangSubmitted(gang),
        events.GangSubmitted(gang),
        events.GangSubmitted(gang),
        events.GangFinished(gang.name),
        events.GangCancelled(gang.name),
        events.GangChanged(gang, (*range(1, gang.size), -1)),
        events.Bound(gang.name),
        events.Bound(gang.name),
        events.BindFailed(gang.name, "a conflict"),
        events.Adopted(gang, grants, dice.random() < 0.5, ("x0",)),
        events.Occupied(f"x{step % 3}", node, use),
        events.Vacated(f"x{step % 3}"),
        events.NodeCordoned(node),
        events.NodeUncordoned(node),
        events.NodeFailed(node),
        events.NodeRepaired(node),
        events.DeviceFailed(node, dice.randrange(4)),
        events.DeviceRepaired(node, dice.randrange(4)),
        events.TopologyChanged(fleet(1, "ba") if dice.random() < 0.5 else core.scoring),
        events.QuotasChanged((config.Quota("red", dice.randint(0, 40), 8), config.Quota("blue", 8))),
        events.Tick(),
    )
    return dice.choice(some)


def any_gang(dice: random.Random) -> Gang:
    """Draw a gang whose pods ask for whole GPUs, a share, a partition, NICs or none, and for some nodes only."""
    pool = admission.Requirement("pool", "In", ("a", "b"))
    nodes = admission.Admission((pool,), (), (admission.Toleration("k", "Equal", "v"),))
    asked = dice.choice(
        (
            request.PodRequest(8000, 1024, dice.choice((1, 2, 8)), nics=dice.choice((0, 1)), nodes=nodes),
            request.PodRequest(8000, 1024, 4, gpu_models=("H100-SXM5-80GB",)),
            request.PodRequest(1000, 1024, 1, gpu_milli=300),
            request.PodRequest(1000, 1024, 1, mig="1g.10gb"),
            request.PodRequest(64_000, 1024),
        )
    )
    count = dice.choice((1, 2, 4))
    spread = Spread("rack", 2) if dice.random() < 0.2 else None
    segment = Segment(2, "rack") if count == 4 and not spread else None
    return Gang(
        f"g{dice.randrange(14)}",
        (Role("worker", count, asked, segment=segment, spread=spread),),
        tenant=dice.choice(("red", "red", "blue")),
        priority=dice.randrange(3),
        constraint=TopologyConstraint(dice.choice(("", "", "rack", "row")), "rack"),
    )


async def write_cluster(out: Path) -> None:
    """Let a whole scheduler start a gang and two lone pods and refuse two gangs; keep what the API server has then."""
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=3") as home:
            await home.start()
            await home.create(*(live.pod(f"run-{i}", "run", 2, rank=str(i), expected_seconds="600") for i in range(2)))
            await home.create(live.pod("lone", claim="two"))
            await home.bound("run-0", "run-1", "lone")
            await home.create(*(live.pod(f"wait-{i}", "wait", 2, required_level="rack") for i in range(2)))
            await home.create(*(live.pod(f"never-{i}", "never", 9) for i in range(9)))
            for name, phase in (("run", "Running"), ("wait", "Waiting"), ("never", "Rejected")):
                await home.until(lambda name=name, phase=phase: has_phase(home, name, phase))
            kinds = ("pods", "resourceclaims", "gangplacements")
            store = {
                kind: [
                    item
                    for storage, some in home.server.store.objects.items()
                    if kind in storage
                    for item in some.values()
                ]
                for kind in kinds
            }
            put_json(out / "cluster.json", store)


async def has_phase(home: live.Cluster, name: str, phase: str) -> bool:
    """Return whether a gang's record says so."""
    found = await home.placement(f"gang-{name}")
    return found is not None and found.get("status", {}).get("phase") == phase


def write_placement(out: Path) -> None:
    """Write the record of a plan with a whole GPU, a share, a partition, and a device of another pool."""
    rows = {
        "whole": (Allocation("gpu.muster.dev", "n0", "gpu-0", "gpus"),),
        "share": (Allocation("gpu.muster.dev", "n0", "gpu-1", "gpus", "share-1", (("milli", 250),)),),
        "mig": (Allocation("gpu.muster.dev", "n0", "gpu-7-mig-1g10gb-19-0", "gpus"),),
        "other": (Allocation("net.example.com", "fabric", "port-1", "nics"),),
    }
    pods = tuple(
        plan.PlannedPod(
            i, "worker", f"w-{i}", f"pod-uid-{i}", "n0", (plan.PlannedClaim(f"c-{kind}", f"uid-{i}", some),)
        )
        for i, (kind, some) in enumerate(rows.items())
    )
    identity = workload.Identity("ml", "jobset-train", "JobSet")
    owner = pod.Owner("jobset.x-k8s.io/v1alpha2", "JobSet", "train", "owner-uid")
    role = Role("worker", 4, request.PodRequest(gpus=1))
    gang = workload.Workload(identity, owner, Gang(identity.key, (role,), tenant="red", priority=7))
    made = plan.Plan(
        identity, pods, 12, "decision-12", "r0", "rack", 400_000, (("waste", 3), ("span", 1)), ("r1: 4 more",), "asked"
    )
    item = gang_record.body(gang, made, 5, "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01")
    item["status"] = gang_record.status(item, gang_record.Phase.RUNNING, "", "runs in rack r0")
    read = gang_record.read_plan(item)
    put_json(out / "placement.json", {"object": item, "plan": dataclasses.asdict(read)})


def run(*arguments: object) -> None:
    """Run ``muster-sim``."""
    assert simulator.cli.main([str(argument) for argument in arguments]) == 0


DOCUMENTS = {
    "quotas": {
        "tenants": [
            {"name": "a", "nominal": 24, "borrow": 8},
            {"name": "b", "nominal": 8},
            {"name": "chat", "nominal": 8},
        ]
    },
    "faults": {
        "gpuMtbfS": 9e5,
        "nodeMtbfS": 4e6,
        "domainMtbfS": 2e7,
        "domainLevel": "rack",
        "repairS": 1800.0,
        "checkpointS": 600.0,
        "restartS": 60.0,
        "maintenance": [{"domain": "training", "startS": 50_000.0, "noticeS": 3600.0, "durationS": 7200.0}],
    },
}


def write_documents(out: Path) -> None:
    """Write documents of every kind, each with what this release reads in it."""
    out.mkdir()
    for name in policies.names():
        (out / f"policy-{name}.yaml").write_text(policies.text(name))
    run("fleet", "export", "demo", "--output", out / "fleet.yaml")
    run("fleet", "export", "demo", "--format", "json", "--output", out / "fleet.json")
    shutil.copy("tests/data/workload.yaml", out)
    for name, spec in DOCUMENTS.items():
        document = {"apiVersion": "muster.dev/v1alpha1", "kind": name.title(), "spec": spec}
        (out / f"{name}.yaml").write_text(yaml.safe_dump(document, sort_keys=False))
    paths = {"levels": ["block", "rack"], "nodes": {"node-1": ["b0", "r3"], "node-2": ["b0", ""]}}
    text = yaml.safe_dump({"apiVersion": "muster.dev/v1alpha1", "kind": "FabricPaths", **paths}, sort_keys=False)
    (out / "fabric.yaml").write_text(text)
    drawn = synthetic.generate(synthetic.read(out / "workload.yaml"), np.random.default_rng(3))
    read = {
        **{f"policy-{name}": policies.load(name).model_dump(mode="json", by_alias=True) for name in policies.names()},
        "quotas": [dataclasses.asdict(quota) for quota in settings.quotas(out / "quotas.yaml")],
        "faults": dataclasses.asdict(settings.broken(out / "faults.yaml")),
        "workload": synthetic.read(out / "workload.yaml").model_dump(mode="json", by_alias=True),
        "drawn": {"sha256": drawn.sha256},
        "fabric": dataclasses.asdict(fabric_file.read(out / "fabric.yaml")),
    }
    put_json(out / "read.json", read)


def write_simulator(out: Path) -> None:
    """Write traces in our own columns, and the folder of a replay."""
    out.mkdir()
    documents = out.parent / "documents"
    run("trace", "generate", documents / "workload.yaml", out / "all.csv", "--seed", 3)
    run("trace", "convert", out / "all.csv", out / "jobs.csv", "--head", 120)
    run("trace", "convert", out / "all.csv", out / "jobs.parquet", "--head", 120)
    (out / "all.csv").unlink()
    run("trace", "convert", "tests/data/jobs.csv", out / "roles.csv")
    options = ("--fleet", documents / "fleet.yaml", "--load", 40, "--queue", "easy", "--preempt")
    files = ("--quota", documents / "quotas.yaml", "--faults", documents / "faults.yaml")
    run("replay", out / "jobs.csv", *options, *files, "--out", out / "replay")
    shutil.rmtree(out / "replay/plots")
    (out / "replay/report.html").unlink()


def options_of(command: click.Command) -> dict[str, Any]:
    """Return the arguments and options of a command, and its subcommands."""
    rows = {
        "/".join(sorted((*row.opts, *row.secondary_opts))): {
            "argument": isinstance(row, click.Argument),
            "choices": sorted(row.type.choices) if isinstance(row.type, click.Choice) else [],
            "flag": bool(getattr(row, "is_flag", False)),
            "required": row.required,
            "variable": row.envvar or "",
        }
        for row in command.params
    }
    below = {}
    if isinstance(command, click.Group):
        context = click.Context(command)
        below = {name: options_of(command.get_command(context, name)) for name in command.list_commands(context)}
    return {"options": rows, "commands": below}


async def write_faces(out: Path) -> None:
    """Write what people and programs call: commands with their options, routes, metrics, annotations, Event reasons."""
    import dra_driver.cli

    programs = {
        "muster-sim": simulator.cli.group,
        "muster-dra-driver": dra_driver.cli.main,
        "muster-scheduler": scheduler.cli.group,
        "kubectl-muster": scheduler.kubectl.cli.group,
    }
    put_json(out / "commands.json", {name: options_of(program) for name, program in programs.items()})
    with tempfile.TemporaryDirectory() as folder:
        async with live.cluster(Path(folder), "hgx-h100=1") as home:
            port, served = free_port(), []
            listening = server.listening
            server.listening = lambda app, *more: served.append(app.app()) or listening(app, *more)
            await home.start(port=port)
            await home.create(live.pod("w-0", "g", 1))
            await home.bound("w-0")
            async with (
                aiohttp.ClientSession() as session,
                session.get(f"http://127.0.0.1:{port}/openapi.json") as answer,
            ):
                schema = await answer.json()
            routes = sorted([route.path, method] for route in served[0].routes for method in route.methods or ())
            metrics = [*home.scheduler.meters.registry.collect(), *test_metrics_docs.driver()]
            rows = {
                test_metrics_docs.shown(family): {
                    "type": family.type,
                    "labels": sorted(test_metrics_docs.labels(family) or ()),
                }
                for family in metrics
            }
    put_json(out / "metrics.json", rows)
    put_json(out / "routes.json", {"routes": routes, "openapi": schema})
    constants = {name: value for name, value in vars(names).items() if name.isupper() and isinstance(value, str)}
    put_json(out / "names.json", {"constants": constants, "reasons": sorted(row.value for row in event.Reason)})


def free_port() -> int:
    """Return a port of this machine that nobody listens at."""
    with socket.create_server(("127.0.0.1", 0)) as listening:
        return int(listening.getsockname()[1])


def put_json(path: Path, value: dict[str, Any]) -> None:
    """Write JSON with one line for each entry of the first two levels."""
    path.parent.mkdir(parents=True, exist_ok=True)
    rows = ",\n".join(f"{json.dumps(name)}: {_lines(value[name])}" for name in sorted(value))
    path.write_text(f"{{\n{rows}\n}}\n")


def _lines(value: Any) -> str:
    """Write an entry, with one line for each that it has."""
    if isinstance(value, dict) and value:
        return "{\n " + ",\n ".join(f"{json.dumps(k)}: {_flat(value[k])}" for k in sorted(value)) + "\n}"
    if isinstance(value, list) and value:
        return "[\n " + ",\n ".join(map(_flat, value)) + "\n]"
    return _flat(value)


def _flat(value: Any) -> str:
    return json.dumps(value, sort_keys=True, default=str)


if __name__ == "__main__":
    made = Path(sys.argv[1])
    for part in sys.argv[2:] or ("driver", "log", "cluster", "placement", "documents", "simulator", "faces"):
        match part:
            case "driver":
                asyncio.run(write_driver(made / "driver"))
            case "log":
                write_log(made / "decisions")
            case "cluster":
                asyncio.run(write_cluster(made / "cluster"))
            case "placement":
                write_placement(made / "cluster")
            case "documents":
                write_documents(made / "documents")
            case "simulator":
                write_simulator(made / "simulator")
            case "faces":
                asyncio.run(write_faces(made))
