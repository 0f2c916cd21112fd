"""The plugin as a process of its own, against a whole scheduler over the embedded API server."""

import io
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import yaml

from scheduler.common.apiserver import paths
from scheduler.endpoints.explain import answer_types
from scheduler.kubectl import tables, views
from tests.endpoints.explain import questions
from tests.kubectl import plugin
from tests.support import calendars, live


@pytest.fixture
async def home(tmp_path: Path) -> AsyncIterator[live.Cluster]:
    async with live.cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
async def server(home: live.Cluster) -> str:
    port = questions.free_port()
    await home.start(port=port)
    return f"http://127.0.0.1:{port}"


async def gang(home: live.Cluster, name: str, size: int) -> None:
    await home.create(*(live.pod(f"{name}-{i}", name, size) for i in range(size)))


async def recorded(home: live.Cluster, name: str, phase: str) -> None:
    async def ask() -> bool:
        placement = await home.placement(name)
        return bool(placement) and (placement.get("status") or {}).get("phase") == phase

    await home.until(ask)


async def two_gangs(home: live.Cluster) -> dict[str, str]:
    """Have one gang run, and one wait for it."""
    await gang(home, "first", 3)
    nodes = await home.bound("first-0", "first-1", "first-2")
    await recorded(home, "gang-first", "Running")
    await gang(home, "second", 2)
    await recorded(home, "gang-second", "Waiting")
    return nodes


def plain(said: plugin.Said) -> list[str]:
    """Return the lines of what was said to a pipe: no colours, no spaces at the end, nothing on stderr."""
    assert said.err == "" and "\x1b" not in said.out
    lines = said.out.splitlines()
    assert all(line == line.rstrip() for line in lines)
    return lines


async def test_gangs_are_listed_one_to_a_line_however_narrow_the_terminal(home: live.Cluster, server: str) -> None:
    await two_gangs(home)
    said = await plugin.call("gangs", "--server", server, "--kubeconfig", home.kubeconfig)
    assert said.code == 0
    head, first, second = plain(said)
    assert head.split() == ["NAME", "KIND", "STATE", "PODS", "GPUS", "NODES", "DOMAIN", "AGE", "WHY"]
    assert first.split()[:6] == ["gang-first", "Annotated", "Running", "3/3", "24", "3"]
    assert second.split()[:6] == ["gang-second", "Annotated", "Waiting", "0/2", "16", "0"] and "lacks 8 GPUs" in second
    said = await plugin.call("gangs", "-A", "--state", "waiting", "--server", server)
    assert [line.split()[0] for line in plain(said)] == ["NAMESPACE", "default"]
    assert (await plugin.call("gangs", "-n", "empty", "--server", server)).out == "No gangs found.\n"


async def test_programs_read_the_answer_as_the_scheduler_gives_it(home: live.Cluster, server: str) -> None:
    nodes = await two_gangs(home)
    said = await plugin.call("explain", "gang", "first", "-n", "default", "--server", server, "-o", "json")
    explained = msgspec.convert(said.json, answer_types.Gang)
    assert {member.pod: member.node for member in explained.members} == nodes and explained.by.leads
    same = await plugin.call("explain", "gang", "first", "-n", "default", "--server", server, "-o", "yaml")
    assert yaml.safe_load(same.out)["members"] == said.json["members"]


async def test_a_gang_and_a_pod_are_explained(home: live.Cluster, server: str) -> None:
    nodes = await two_gangs(home)
    text = "\n".join(plain(await plugin.call("explain", "second", "-n", "default", "--server", server, "-o", "wide")))
    assert (
        "lacks 8 GPUs" in text
        and "Topology domains that were not chosen:" in text
        and "has capacity for 1 of 2 pods" in text
    )
    assert "closest fit is cluster" not in text
    text = "\n".join(plain(await plugin.call("explain", "first", "-n", "default", "--server", server, "-o", "wide")))
    assert "gpu-0,gpu-1,gpu-2,gpu-3,gpu-4,gpu-5,gpu-6,gpu-7" in text and all(node in text for node in nodes.values())
    text = "\n".join(plain(await plugin.call("explain", "pod", "first-1", "-n", "default", "--server", server)))
    assert f"it is bound to {nodes['first-1']}" in text and "1 (role: " in text
    text = "\n".join(plain(await plugin.call("explain", "pod", "second-0", "-n", "default", "--server", server)))
    assert "1 of 4 nodes" in text and "InsufficientGPUs" in text


async def test_gpu_hours_are_shown_as_a_table_json_and_csv(home: live.Cluster, server: str) -> None:
    await two_gangs(home)

    async def is_counted() -> bool:
        return any(state == "used" for _, _, state in home.scheduler.loop.current_account().totals)

    await home.until(is_counted)
    _, head, row, *rest = plain(await plugin.call("usage", "--server", server))
    assert head.split()[:5] == ["TENANT", "MODEL", "USED", "IDLE", "LOST-TO-FAILURES"]
    assert row.startswith("default") and "n/a" in row and any("Idle hours are not measured" in line for line in rest)
    answer = (await plugin.call("usage", "--price", "100", "-o", "json", "--server", server)).json
    assert (
        answer["cost"] + answer["reservedCost"] == pytest.approx(100 * answer["total"]["total"], abs=0.001)
        and answer["cost"] > 0
    )
    said = await plugin.call("usage", "--by", "workload", "-o", "csv", "--server", server)
    assert said.out.startswith("since,until,workload,used,idle,") and "Z,default/gang-first," in said.out
    said = await plugin.call("usage", "--since", "7", "--server", server)
    assert said.code == 1 and "since" in said.err


async def test_the_pod_mix_is_shown(home: live.Cluster, server: str) -> None:
    assert plain(await plugin.call("mix", "--server", server))[0].startswith("No pod mix has been learned")
    await home.create(live.pod("first-0", "first", 1))
    await home.bound("first-0")
    title, *_, head, row = plain(await plugin.call("mix", "--server", server))
    assert title.startswith("Learned from") and head.split()[:3] == ["PODS", "GPUS", "CPUS"]
    assert row.split() == ["100.0", "%", "8", "1", "any"]


async def test_the_calendar_is_shown(home: live.Cluster, server: str) -> None:
    assert plain(await plugin.call("calendar", "--server", server))[0].startswith("There are no Reservations")
    await calendars.reserve(home)
    _, row = plain(await plugin.call("calendar", "--server", server))
    assert row.split()[:6] == [
        "vision-week",
        "Scheduled",
        "2127-01-11T08:00:00Z",
        "2127-01-16T08:00:00Z",
        "vision",
        "16",
    ]


async def test_top_and_topology_are_shown(home: live.Cluster, server: str) -> None:
    nodes = await two_gangs(home)
    lines = plain(await plugin.call("top", "--server", server))
    assert lines[1].split() == ["32", "8", "24", "0", "0", "0", "0", "0"]
    assert sum("default/gang-first" in line for line in lines) == 3
    lines = plain(await plugin.call("topology", "--server", server))
    rows = {line.split()[0]: line.split()[1:] for line in lines[1:]}
    assert lines[1].split()[1:] == ["cluster", "4", "32", "8", "24", "0", "0"]
    used = ["node", "1", "8", "0", "8", "0", "0", "all:", "gang", "default/gang-first"]
    assert all(rows[node] == used for node in nodes.values())
    assert lines[-2].startswith("  ") and "--under NODE" in lines[-1]
    inside = await plugin.call("topology", "--under", min(nodes.values()), "--server", server)
    assert inside.out.count(": gang default/gang-first") == 8
    deepest = next(line.split()[0] for line in lines[1:] if "/" not in line.split()[0] and line.split()[1] == "rack")
    below = plain(await plugin.call("topology", "--under", deepest, "--server", server))
    assert below[1].split()[0] == deepest, "a name of the table is enough"
    assert (await plugin.call("topology", "--under", "nowhere", "--server", server)).code == 4


def manifest(pods: int) -> bytes:
    return yaml.safe_dump_all([live.pod(f"w-{i}", "train", pods) for i in range(pods)]).encode()


async def test_what_if_tells_by_its_exit_code_too(home: live.Cluster, server: str, tmp_path: Path) -> None:
    await two_gangs(home)
    (tmp_path / "one.yaml").write_bytes(manifest(1))
    said = await plugin.call("whatif", "-f", tmp_path / "one.yaml", "-n", "default", "--server", server)
    assert said.code == 0 and "would fit now" in said.out and "gpu-7" in said.out
    assert "1 gang is waiting with the same or a higher priority" in said.out
    said = await plugin.call("whatif", "-f", "-", "-n", "default", "--server", server, stdin=manifest(2))
    assert said.code == 5 and "would not fit now" in said.out
    assert "It would fit if these workloads were stopped: gang default/gang-first (24 GPUs, priority 0)." in said.out
    (tmp_path / "json.json").write_text(json.dumps(live.pod("x-0", "other", 1)))
    files = ("-f", tmp_path / "one.yaml", "-f", tmp_path / "json.json")
    said = await plugin.call("whatif", *files, "-n", "default", "--server", server)
    assert said.code == 5 and "train: would fit now" in said.out and "other: would not fit now" in said.out
    said = await plugin.call("whatif", "-f", "-", "-n", "default", "--server", server, stdin=manifest(5))
    assert said.code == 5 and "train: can never fit" in said.out
    said = await plugin.call("whatif", "-f", "-", "-n", "default", "--server", server, stdin=b"kind: Service")
    assert (said.code, said.out) == (1, "") and "send a Pod, Job, JobSet" in said.err


async def test_copies_are_counted_and_the_exit_code_reports_when_all_start(home: live.Cluster, server: str) -> None:
    await two_gangs(home)

    async def count(pods: int, replicas: int, where: str = server) -> plugin.Said:
        asked = ("whatif", "-f", "-", "-n", "default", "--replicas", str(replicas), "--server", where)
        return await plugin.call(*asked, stdin=manifest(pods))

    said = await count(1, 1)
    assert said.code == 0 and "1 of 1" in said.out
    said = await count(1, 4)
    assert said.code == 3 and "1 of 4" in said.out and "default/gang-first" in said.out
    said = await count(5, 1)
    assert said.code == 4 and "0 of 1" in said.out and "never" in said.out
    two = manifest(1) + b"\n---\n" + manifest(1).replace(b"train", b"other")
    said = await plugin.call("whatif", "-f", "-", "-n", "default", "--replicas", "1", "--server", server, stdin=two)
    assert said.code == 3 and "1 of 1" in said.out and "do not all fit together" in said.out
    assert (await count(1, 1, f"http://127.0.0.1:{questions.free_port()}")).code == 1, "no answer is no answer"


async def test_errors_have_their_codes_and_name_the_remedy(home: live.Cluster, server: str, tmp_path: Path) -> None:
    await two_gangs(home)
    said = await plugin.call("explain", "gang", "thrid", "-n", "default", "--server", server)
    assert (said.code, said.out) == (4, "") and "gang default/gang-first, gang default/gang-second" in said.err
    assert (await plugin.call("explain", "pod", "nobody", "-n", "default", "--server", server)).code == 4
    said = await plugin.call("gangs", "--sort", "name")
    assert said.code == 2 and "--sort" in said.err and "--help" in said.err
    said = await plugin.call("top", "--server", f"http://127.0.0.1:{questions.free_port()}")
    assert said.code == 3 and "check --server and --ca" in said.err
    said = await plugin.call("top", "--server", "muster:9443")
    assert said.code == 1 and "begins with https://" in said.err
    said = await plugin.call("top", KUBECONFIG=str(tmp_path / "none"))
    assert said.code == 1 and "none cannot be read" in said.err
    said = await plugin.call("top", "--service", "muster", "--kubeconfig", home.kubeconfig)
    assert said.code == 1 and "NAMESPACE/SCHEME:SERVICE:PORT" in said.err


async def test_without_a_scheduler_gangs_are_told_from_records_and_events(home: live.Cluster, server: str) -> None:
    nodes = await two_gangs(home)

    async def all_are_recorded() -> bool:
        events, _ = await home.api.list(paths.of("events.k8s.io/v1", "events", "default"))
        return "second-1" in {event["regarding"]["name"] for event in events}

    await home.until(all_are_recorded)
    await home.stop()
    nowhere = ("--server", f"http://127.0.0.1:{questions.free_port()}", "--kubeconfig", home.kubeconfig)
    said = await plugin.call("gangs", *nowhere)
    assert said.code == 0 and "showing data from GangPlacements and Events instead" in said.err
    head, first, second = said.out.splitlines()
    assert first.split()[:6] == ["gang-first", "Annotated", "Running", "3/3", "24", "3"]
    assert second.split()[2] == "Waiting" and "lacks 8 GPUs" in second and head.startswith("NAME")
    answers: list[tuple[tuple[str, ...], Any]] = [
        (("gangs", "-A"), answer_types.Gangs),
        (("explain", "gang", "gang-first"), answer_types.Gang),
        (("explain", "gang", "gang-second"), answer_types.Gang),
        (("explain", "pod", "first-1"), answer_types.Pod),
        (("explain", "pod", "second-1"), answer_types.Pod),
    ]
    explained = {}
    for arguments, kind in answers:
        said = await plugin.call(*arguments, *nowhere, "-o", "json")
        assert said.code == 0, said.err
        own = {field.encode_name for field in msgspec.structs.fields(kind)}
        of_gang = {field.encode_name for field in msgspec.structs.fields(answer_types.Gang)} - own  # beside a pod's
        explained[arguments[-1]] = msgspec.convert({key: said.json[key] for key in said.json.keys() - of_gang}, kind)
    assert {member.pod: member.node for member in explained["gang-first"].members} == nodes
    assert len(explained["gang-first"].members[0].devices) == 8 and explained["gang-first"].history
    assert explained["gang-second"].refusal.reason == "InsufficientGPUs"
    assert explained["first-1"].member.node == nodes["first-1"] and "lacks 8 GPUs" in explained["second-1"].text
    assert "gang-second" in (await plugin.call("explain", "gang", "second", *nowhere)).out
    assert (await plugin.call("explain", "gang", "third", *nowhere)).code == 4
    assert (await plugin.call("explain", "pod", "third", *nowhere)).code == 4
    said = await plugin.call("top", *nowhere)
    assert said.code == 3 and said.out == ""


async def test_through_the_api_server_a_missing_service_is_reported(home: live.Cluster, server: str) -> None:
    said = await plugin.call("top", "--kubeconfig", home.kubeconfig)
    assert said.code == 3 and "muster-system/https:muster-scheduler:webhook" in said.err


async def test_help_reports_what_can_be_asked() -> None:
    said = await plugin.call("--help")
    assert said.code == 0 and all(name in said.out for name in ("gangs", "explain", "topology", "top", "whatif"))
    assert "Exit codes" in said.out
    for command in (("gangs",), ("explain", "pod"), ("explain", "gang"), ("topology",), ("top",), ("whatif",)):
        said = await plugin.call(*command, "-h")
        assert said.code == 0 and "--server" in said.out and "--output" in said.out


@pytest.mark.parametrize(
    ("starts", "at", "words"),
    [
        ("now", "", ""),
        ("later", "2026-01-01T00:00:00Z", "2026-01-01"),
        ("later", "", "later, at an unknown time"),
        ("never", "", "never"),
    ],
)
def test_the_next_copy_is_told_also_where_nothing_says_when_it_starts(starts: str, at: str, words: str) -> None:
    gang = {
        "kind": "Job",
        "namespace": "ml",
        "name": "a",
        "now": 1,
        "starts": starts,
        "expectedAt": at,
        "after": [],
        "refusal": None,
        "evicts": [],
        "without": [],
        "atOnce": 0,
    }
    out = io.StringIO()
    views.capacity(tables.Paper(out, rich=False), {"wanted": 2, "gangs": [gang], "ignored": [], "starts": starts})
    assert words in out.getvalue() and ("next copy starts" in out.getvalue()) is bool(words)


async def test_whatif_tries_a_policy_on_all_gangs(home: live.Cluster, server: str, tmp_path: Path) -> None:
    await home.create(*(live.pod(f"small-{i}", claim="one") for i in range(2)))
    await home.bound("small-0", "small-1")
    said = await plugin.call("whatif", "--policy", "least-allocated", "--server", server)
    assert said.code == 0, said.err
    assert said.out.startswith("Proposed: least-allocated for the cluster.\nThe mean completion time would not change")
    assert "\nOf 2 running or waiting gangs, 1 would get different" in said.out
    assert "stranded GPUs" in said.out and "default/pod-small-" in said.out

    (tmp_path / "typo.yaml").write_text("metadata: {name: typo}\nspec:\n  preset: trainig\n")
    said = await plugin.call("whatif", "--policy", tmp_path / "typo.yaml", "--server", server)
    assert said.code == 2 and "typo.yaml, line 3, field spec.preset" in said.err and "Traceback" not in said.err


async def test_what_if_says_that_a_job_fits_by_preempting(home: live.Cluster, server: str) -> None:
    await home.stop()
    await home.start(port=int(server.rpartition(":")[2]))
    await two_gangs(home)
    options = ("-f", "-", "-n", "default", "--priority", "1000", "--server", server)
    said = await plugin.call("whatif", *options, stdin=manifest(2))
    assert said.code == 5 and said.out.startswith("Gang default/gang-train: would not fit now without preemption\n")
    assert "Muster would preempt: " in said.out
