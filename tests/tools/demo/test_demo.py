"""What `make demo` prints and draws is true of the ResourceSlices and ResourceClaims.

The checks read the raw objects. They use neither the scheduler's model of a node nor its description of links.
"""

import itertools
import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from xml.etree import ElementTree

import pytest

from tests.driver.hardware import library
from tests.support import live
from tests.testbed import build, fixtures
from tools.demo import stage, story

pytestmark = [pytest.mark.slow, pytest.mark.proof, pytest.mark.xdist_group("demo")]

ROOT = Path(__file__).parents[3]
NUMA = "resource.kubernetes.io/numaNode"
COMPARED = {2: ["tuner"], 3: ["reader"], 4: ["chat-1", "chat-2"]}
"""The pods of each step that has a comparison."""

type Item = dict[str, Any]


@dataclass(frozen=True)
class Picture:
    """A node as the report draws it."""

    node: str
    chosen: set[str]
    taken: set[str]
    highlighted_links: set[str]


@dataclass(frozen=True, repr=False)
class Demo:
    """The output of one run."""

    printed: str
    page: str
    items: list[Item]

    def of_kind(self, kind: str) -> list[Item]:
        return [item for item in self.items if item["kind"] == kind]

    def slices(self, node: str) -> list[Item]:
        return [item for item in self.of_kind("ResourceSlice") if item["spec"]["nodeName"] == node]

    def devices(self, node: str) -> dict[str, Item]:
        """Return the attributes of each device."""
        return {
            device["name"]: {name: next(iter(value.values())) for name, value in device["attributes"].items()}
            for item in self.slices(node)
            for device in item["spec"].get("devices", ())
        }

    def claims(self) -> dict[str, Item]:
        return {item["metadata"]["ownerReferences"][0]["name"]: item for item in self.of_kind("ResourceClaim")}

    def results(self, *pods: str) -> list[Item]:
        allocations = (self.claims()[pod].get("status", {}).get("allocation") for pod in pods)
        return [result for each in allocations if each for result in each["devices"]["results"]]

    def allocated(self, node: str, *pods: str) -> set[str]:
        """Return the devices of a node that some pods have, or any pod."""
        return {result["device"] for result in self.results(*pods or self.claims()) if result["pool"] == node}

    def step(self, number: int) -> str:
        """Return the text of a step on the terminal, without its layout."""
        return " ".join(re.split(r"^\d\. ", self.printed, flags=re.M)[number].split())

    def section(self, number: int) -> str:
        return self.page.split(f'<section id="step-{number}">')[1].split("</section>")[0]

    def pictures(self, number: int) -> list[Picture]:
        return [_picture(svg) for svg in re.findall("<svg.*?</svg>", self.section(number), re.S)]


def _picture(svg: str) -> Picture:
    root = ElementTree.fromstring(svg)

    def having(key: str, style: str) -> set[str]:
        return {each.attrib[key] for each in root.iterfind(f".//*[@{key}]") if style in each.attrib["class"].split()}

    node = re.findall(r"Node (\S+)\.", root.attrib["aria-label"])[0]
    return Picture(node, having("data-device", "chosen"), having("data-device", "taken"), having("data-link", "used"))


@pytest.fixture(scope="module")
def demo(tmp_path_factory: pytest.TempPathFactory) -> Demo:
    out = tmp_path_factory.mktemp("demo")
    argv = [sys.executable, "-m", "tools.demo", f"--out={out}"]
    of_stopped_playground = {"MUSTER_CA": str(out / "deleted.crt"), "MUSTER_SERVER": "https://127.0.0.1:1"}
    env = os.environ | {"COLUMNS": "120"} | of_stopped_playground
    done = subprocess.run(argv, cwd=ROOT, env=env, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    objects = json.loads((out / "demo-objects.json").read_text())
    return Demo(done.stdout, (out / "demo.html").read_text(encoding="utf-8"), objects["items"])


def assert_reported(demo: Demo, step: int, side: int, picture: Picture, words: str) -> None:
    """Check that the terminal and the report give these words for Muster (side 0) or for first fit (side 1)."""
    title = ("Muster", "First fit (model)")[side]
    names = " ".join(sorted({name.partition("-mig-")[0] for name in picture.chosen}))
    assert f"{title} {names} {words}" in demo.step(step)
    assert f"<b>{title}</b>{words}" in demo.section(step)


def test_the_readme_shows_the_real_output(demo: Demo) -> None:
    [shown] = re.findall(r"^```text\n(.*?)^```$", (ROOT / "README.md").read_text(), re.M | re.S)
    assert shown in demo.printed


def test_the_driver_has_published_every_node(demo: Demo) -> None:
    assert f"published {len(demo.of_kind('ResourceSlice'))} ResourceSlices" in demo.step(1)
    for node in demo.of_kind("Node"):
        gpus = [each for each in demo.devices(node["metadata"]["name"]).values() if each["type"] == "gpu"]
        assert gpus
        assert all("driverVersion" in gpu for gpu in gpus), "only discovery through NVML gives this attribute"


@pytest.mark.parametrize("step", COMPARED)
def test_both_sides_start_from_the_allocated_claims_and_only_one_node_could_be_chosen(demo: Demo, step: int) -> None:
    ours, theirs = demo.pictures(step)
    assert ours.node == theirs.node
    assert ours.chosen == demo.allocated(ours.node, *COMPARED[step])
    assert ours.taken == theirs.taken == demo.allocated(ours.node) - ours.chosen
    assert len(theirs.chosen - theirs.taken) == len(ours.chosen)
    product = demo.devices(ours.node)["gpu-0"]["productName"]
    nodes = [node["metadata"]["name"] for node in demo.of_kind("Node")]
    assert [node for node in nodes if demo.devices(node)["gpu-0"]["productName"] == product] == [ours.node]
    for pod in COMPARED[step]:
        asked = demo.claims()[pod]["spec"]["devices"]
        assert product in json.dumps(asked)
        assert "constraints" not in asked


def test_only_muster_gives_two_gpus_with_nvlink(demo: Demo) -> None:
    for side, picture in enumerate(demo.pictures(2)):
        first, second = (demo.devices(picture.node)[name] for name in picture.chosen)
        has_nvlink, has_one_socket = first["nvlinkIsland"] == second["nvlinkIsland"], first[NUMA] == second[NUMA]
        assert has_nvlink == (side == 0)
        path = "connected by NVLink" if has_nvlink else "connected only by PCIe"
        assert_reported(
            demo, 2, side, picture, f"2 GPUs {path}, {'on one socket' if has_one_socket else 'across 2 sockets'}"
        )
        assert any(link.startswith("nvlink") for link in picture.highlighted_links) == has_nvlink
        assert ("interconnect" in picture.highlighted_links) == (not has_nvlink and not has_one_socket)


def test_only_muster_gives_the_nic_beside_the_gpu(demo: Demo) -> None:
    for side, picture in enumerate(demo.pictures(3)):
        gpu, nic = (demo.devices(picture.node)[name] for name in sorted(picture.chosen))
        assert (gpu["type"], nic["type"]) == ("gpu", "nic")
        is_beside, is_remote = gpu["pcieSwitch"] == nic["pcieSwitch"], gpu[NUMA] != nic[NUMA]
        assert (is_beside, is_remote) == (side == 0, side == 1)
        place = "its PCIe switch" if is_beside else "another socket"
        assert_reported(demo, 3, side, picture, f"1 GPU, with a NIC on {place}")
        assert ("interconnect" in picture.highlighted_links) == is_remote


def test_the_replicas_leave_more_whole_gpus_under_muster(demo: Demo) -> None:
    whole_gpus = []
    for side, picture in enumerate(demo.pictures(4)):
        devices = demo.devices(picture.node)
        partitions = [devices[name] for name in picture.chosen | picture.taken]
        memory = [(each["parentUUID"], each["start"] + n) for each in partitions for n in range(each["memorySlices"])]
        assert len(memory) == len(set(memory))
        parents = {each["parentUUID"] for each in partitions}
        free = [each for each in devices.values() if each["type"] == "gpu" and each["uuid"] not in parents]
        pairs = sum(a["nvlinkIsland"] == b["nvlinkIsland"] for a, b in itertools.combinations(free, 2))
        used = f"{len(partitions)} replicas on {len(parents)} GPU{'s' * (len(parents) > 1)}"
        assert_reported(
            demo, 4, side, picture, f"{used}, which leaves {len(free)} whole GPUs and {pairs or 'no'} NVLink pair"
        )
        whole_gpus.append(len(free))
        if side == 0:
            assert f"created {len(partitions)} partitions on gpu-{partitions[0]['index']}." in demo.step(4)
    assert whole_gpus[0] > whole_gpus[1]


def test_the_scheduler_has_treated_the_replicas_as_a_pool(demo: Demo) -> None:
    for pod in COMPARED[4]:
        messages = [event["message"] for event in demo.of_kind("Event") if event["involvedObject"]["name"] == pod]
        assert any("replica of InferencePool default/chat" in message for message in messages)


def test_the_jobset_is_in_the_rack_that_the_demo_names(demo: Demo) -> None:
    pods = [name for name in demo.claims() if name.startswith("train-")]
    racks = {node["metadata"]["name"]: node["metadata"]["labels"]["muster.dev/rack"] for node in demo.of_kind("Node")}
    [rack] = {racks[result["pool"]] for result in demo.results(*pods)}
    assert [len(demo.results(pod)) for pod in pods] == [16, 16]
    assert f"in rack {rack}" in demo.step(5)
    assert f"<b>Rack {rack}</b>2 of the" in demo.section(5)
    assert len(demo.pictures(5)) == 4
    for picture in demo.pictures(5):
        assert picture.chosen == demo.allocated(picture.node, *pods)
        assert picture.taken == demo.allocated(picture.node) - picture.chosen


def test_the_waiting_job_has_no_device_and_lacks_what_the_explanation_says(demo: Demo) -> None:
    pods = [name for name in demo.claims() if name.startswith("finetune-")]
    assert not demo.results(*pods)
    requests = [demo.claims()[pod]["spec"]["devices"]["requests"][0]["exactly"] for pod in pods]
    free = [
        name
        for node in (item["metadata"]["name"] for item in demo.of_kind("Node"))
        for name, device in demo.devices(node).items()
        if device["type"] == "gpu"
        and device["productName"] in json.dumps(requests)
        and name not in demo.allocated(node)
    ]
    assert f"lacks {sum(request['count'] for request in requests) - len(free)} GPUs" in demo.step(6)


def test_the_report_needs_no_other_file_and_the_output_is_short(demo: Demo) -> None:
    assert not re.search(r'<script|<link|<img|src=|url\(|@import|href="[^#]', demo.page)
    assert len(demo.printed.splitlines()) <= 80


@pytest.mark.external
@pytest.mark.long
@pytest.mark.parametrize("step", COMPARED)
def test_the_real_allocator_chooses_as_the_model_and_would_have_reached_the_same_start(demo: Demo, step: int) -> None:
    try:
        program = build.structured_allocator()
    except build.CannotBuild as error:
        fixtures.missing(str(error))
    _, drawn = demo.pictures(step)
    classes = [live.device_class(f"{kind}.muster.dev", kind) for kind in ("gpu", "mig", "nic")]

    def allocate(pod: str, allocated: set[str]) -> set[str]:
        claim = demo.claims()[pod]["spec"]["devices"]
        lines = (
            {"slices": demo.slices(drawn.node), "classes": classes},
            {"allocated": sorted(allocated), "claim": claim},
        )
        done = subprocess.run(
            [program], input="\n".join(map(json.dumps, lines)), capture_output=True, text=True, check=True
        )
        return {result["device"] for result in json.loads(done.stdout)}

    earlier, ended = {2: ("notebook", ()), 3: ("batch", ()), 4: ("chat-0", ("gpu-0", "gpu-1"))}[step]
    used = allocate(earlier, set(ended))
    assert used == drawn.taken
    for pod in COMPARED[step]:
        used |= allocate(pod, used)
    assert used - drawn.taken == drawn.chosen


@pytest.mark.long
async def test_the_comparisons_also_work_where_the_mock_gpus_cannot_be_built(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail() -> Path:
        raise OSError("no compiler")

    monkeypatch.setattr(library, "folder", fail)
    async with stage.running(tmp_path, story.CLUSTER) as scene:
        published, pool = await story.topology(scene), await story.inference_pool(scene)
    assert "no compiler" in scene.why_no_driver
    assert "driver" not in published.situation + pool.outcome
    assert [panel.result.split(",")[0] for panel in pool.panels] == ["3 replicas on 1 GPU", "3 replicas on 2 GPUs"]
