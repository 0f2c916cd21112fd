"""The command `verify` on machines without a cluster, and the replay of its recordings."""

import json
import os
import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

import click.testing
import pytest

from dra_driver import cli
from dra_driver.commands.diagnosis import host_copies, link_matrices, recordings
from dra_driver.findings import Verdict
from dra_driver.probe import probes
from scheduler.common.apiserver import access
from scheduler.core.model.machine_models import catalog
from tests.driver import host
from tests.driver.commands.diagnosis import cuda_mocks
from tests.driver.hardware import library, machine, sysfs

RECORDINGS = Path(__file__).parents[2] / "recordings"
NAME, RACK = "secret-host", "5ec2e7aa-1234-4abc-8def-0123456789ab"

PAIRS = """\t\x1b[4mGPU0\tGPU1\tGPU2\tGPU3\tNIC0\tCPU Affinity\tNUMA Affinity\tGPU NUMA ID\x1b[0m
GPU0\t X \tNV12\tSYS\tSYS\tNODE\t0-31\t0\t\tN/A
GPU1\tNV12\t X \tSYS\tSYS\tNODE\t0-31\t0\t\tN/A
GPU2\tSYS\tSYS\t X \tNV12\tSYS\t32-63\t1\t\tN/A
GPU3\tSYS\tSYS\tNV12\t X \tSYS\t32-63\t1\t\tN/A
NIC0\tNODE\tNODE\tSYS\tSYS\t X \t\t\t\t

Legend:

  X    = Self
  NV#  = Connection traversing a bonded set of # NVLinks

NIC Legend:

  NIC0: mlx5_0
"""


def switched(gpus: int, links: int) -> str:
    """Return the matrix of GPUs that NVSwitches join."""
    rows = ("\t".join([f"GPU{a}", *(" X " if a == b else f"NV{links}" for b in range(gpus))]) for a in range(gpus))
    return "\n".join(rows)


class Rented:
    """A machine with the mock of NVML, and no cluster."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch, kind: str = "gb200-nvl72", matrix: str = "") -> None:
        built = catalog.build_node_of_model(kind, NAME)
        gpus = tuple(replace(gpu, fabric_id=gpu.fabric_id and f"{RACK}.7") for gpu in built.gpus)
        self.folder, self.root, self.machine = folder, folder / "root", replace(built, gpus=gpus)
        sysfs.render(self.machine, self.root)
        self.state = machine.render(self.machine, folder)
        cuda_mocks.install(self.root)
        (folder / "matrix").write_text(matrix or switched(len(self.machine.gpus), 18))
        (self.root / sysfs.PROGRAM).write_text(f'#!/bin/sh\necho "$@" >> {folder}/smi.log\ncat {folder}/matrix\n')
        (self.root / sysfs.PROGRAM).chmod(0o755)
        patch.setenv("MUSTER_NVML_STATE", str(self.state))
        patch.setenv("KUBECONFIG", str(folder / "none"))
        patch.setattr(access, "ACCOUNT", folder / "none")
        self.output = folder / "recording.json"

    def run(self, *words: str) -> click.testing.Result:
        options = {"root": self.root, "host-root": self.root, "library": library.folder() / library.NAME}
        options |= {name: self.folder / name for name in ("plugins", "registry", "cdi", "pod-resources")}
        options |= {"node-name": NAME}
        words += tuple(f"--{name}={value}" for name, value in options.items())
        return click.testing.CliRunner().invoke(cli.main, words, catch_exceptions=False)

    def verify(self, *more: str) -> tuple[dict, dict[str, list[str]]]:
        """Return the report, and what it found by verdict."""
        done = self.run("verify", "--json", f"--output={self.output}", *more)
        report = json.loads(done.stdout)
        assert done.exit_code == (not report["proved"])
        rows = report["findings"]
        return report, {each.value: [row["found"] for row in rows if row["verdict"] == each.value] for each in Verdict}


@pytest.fixture
def rented(short_folder, monkeypatch):
    return Rented(short_folder, monkeypatch)


def test_a_sound_machine_is_proved_unchanged_and_recorded_anonymously(rented):
    nic = next((rented.root / "sys/class/infiniband").iterdir())
    (nic / "device/vpd").write_text("SN MT2345X00042")
    nic.rename(nic.with_name("rocex525400c0fe123455"))
    before = rented.state.read_bytes()
    report, found = rented.verify()
    assert report["proved"] and "a mock" in report["verdict"] and "4 GPUs" in report["verdict"], found
    assert rented.state.read_bytes() == before and (rented.folder / "smi.log").read_text() == "topo -m\n"
    assert not (rented.folder / "plugins").exists()
    recording = recordings.read(rented.output)
    assert recording.mock and recordings.replay(recording)[1] == recording.summary
    text, gpu = rented.output.read_text(), rented.machine.gpus[0]
    assert recording.summary["gpus"]["gpu-0"]["fabric"] not in ("", gpu.fabric_id)
    for secret in (NAME, RACK[:8], gpu.uuid, "MT2345X00042", "525400c0fe123455", str(rented.folder)):
        assert secret not in text and secret.encode().hex() not in text
    assert all(answer == [0, {}, {}, {}] for call, answer in recording.nvml.items() if "Serial" in call)


def test_doctor_verifies_without_a_cluster(rented):
    assert rented.run("doctor", "--verify").exit_code == 0
    assert rented.run("doctor").exit_code == 1


@pytest.mark.parametrize(
    ("harm", "words"),
    [
        (lambda it: cuda_mocks.install(it.root, start=802), "gpu-0: CUDA does not start: error 802"),
        (lambda it: (it.root / sysfs.LIBRARIES[0]).write_text("cut short"), "file too short"),
        (lambda it: (it.root / sysfs.LIBRARIES[0]).unlink(), "no libcuda.so"),
        (lambda it: (it.folder / "matrix").write_text(switched(4, 17)), "gpu-0 to gpu-1: NV18, not NV17"),
        (lambda it: (it.folder / "matrix").write_text(switched(5, 18)), "finds gpu-4"),
        (lambda it: machine.change(it.state, 2, remap_failed=1), "gpu-2: "),
    ],
)
def test_a_fault_is_named_and_proves_nothing(rented, harm, words):
    harm(rented)
    report, found = rented.verify()
    assert not report["proved"] and any(words in text for text in found["fail"]), found


def test_a_recording_that_cannot_be_written_only_warns(rented):
    rented.output = rented.folder / "none/file"
    report, found = rented.verify()
    assert report["proved"] and report["recording"] is None and any("No such file" in text for text in found["warn"])


def test_the_recording_can_be_the_only_standard_output(rented):
    done = rented.run("verify", "--output", "-")
    rented.output.write_bytes(done.stdout_bytes)
    assert len(recordings.read(rented.output).summary["gpus"]) == 4
    assert done.exit_code == 0 and "Proved on" in done.stderr and "on standard output" in done.stderr


@pytest.mark.regression
def test_a_read_only_working_directory_sends_the_recording_to_the_temporary_one(rented, monkeypatch):
    """As in the driver's pod. Not even root can create a file in ``/proc``."""
    monkeypatch.chdir("/proc")
    monkeypatch.setattr(tempfile, "tempdir", str(rented.folder))
    report = json.loads(rented.run("verify", "--json").stdout)
    assert report["proved"] and report["findings"][-1]["verdict"] == "ok"
    assert Path(report["recording"]).is_relative_to(rented.folder) and recordings.read(Path(report["recording"])).mock


def test_the_default_file_is_replaced_only_if_it_is_a_recording(rented, monkeypatch):
    monkeypatch.chdir(rented.folder)
    monkeypatch.setattr(tempfile, "tempdir", str(rented.folder))
    default = Path("muster-recording.json.gz")
    for _ in range(2):
        assert json.loads(rented.run("verify", "--json").stdout)["recording"].endswith(default.name)
    assert not any(rented.folder.glob("muster-*/"))
    default.write_text("mine")
    assert recordings.read(Path(json.loads(rented.run("verify", "--json").stdout)["recording"])).mock
    assert default.read_text() == "mine"


def move_gpu_driver(root: Path, libraries: str, programs: str) -> None:
    """Move the GPU driver to where a hosted notebook has it, with the mock as its NVML."""
    cuda, nvml, smi = (root / name for name in (*sysfs.LIBRARIES, sysfs.PROGRAM))
    for folder in (libraries, programs):
        (root / folder).mkdir(parents=True, exist_ok=True)
    cuda.rename(root / libraries / cuda.name)
    smi.rename(root / programs / smi.name)
    for path in root.rglob("libnvidia-ml.so*"):
        path.unlink()
    shutil.copy(library.folder() / library.NAME, root / libraries / nvml.name)
    (root / libraries / library.NAME).symlink_to(nvml.name)


@pytest.mark.regression
@pytest.mark.parametrize(
    ("libraries", "programs", "named_by", "leftover"),
    [
        pytest.param("usr/lib64-nvidia", "opt/bin", "variable", None, id="colab"),
        pytest.param("usr/lib64-nvidia", "opt/bin", "flag", None, id="colab-with-driver-root"),
        pytest.param("usr/local/nvidia/lib64", "opt/bin", "variable", "", id="kaggle-with-an-empty-leftover"),
        pytest.param("usr/local/nvidia/lib64", "usr/local/nvidia/bin", "nothing", None, id="gke"),
        pytest.param("usr/local/nvidia/lib64", "usr/local/nvidia/bin", "flag", None, id="gke-with-driver-root"),
        pytest.param("srv/gpu/libraries", "srv/gpu/programs", "variable", None, id="anywhere"),
    ],
)
def test_a_hosted_notebook_is_proved(rented, monkeypatch, libraries, programs, named_by, leftover):
    root = rented.root
    move_gpu_driver(root, libraries, programs)
    if leftover is not None:
        for name in (*sysfs.LIBRARIES, f"usr/lib/{library.NAME}"):
            (root / name).write_text(leftover)
    if named_by == "variable":
        monkeypatch.setenv("LD_LIBRARY_PATH", f":relative:{root}/missing:{root}/usr:{root / libraries}/")
    if named_by != "nothing":
        monkeypatch.setenv("PATH", f"{root / programs}:{os.environ['PATH']}")
    report, found = rented.verify(*([f"--driver-root=/{libraries}"] if named_by == "flag" else []))
    assert report["proved"] and "not compared" not in report["verdict"], found
    assert any(text.endswith(f"in {root / libraries}") for text in found["ok"])


def test_the_search_paths_of_the_drivers_own_container_say_nothing_about_the_host(rented, monkeypatch):
    move_gpu_driver(rented.root, "usr/lib64-nvidia", "opt/bin")
    monkeypatch.setenv("LD_LIBRARY_PATH", "/usr/lib64-nvidia")
    report, found = rented.verify()
    assert not report["proved"] and any("no libcuda.so" in text for text in found["fail"])


@pytest.mark.regression
@pytest.mark.parametrize(
    "sign",
    [
        {"dev/dxg": ""},
        {"usr/lib/wsl/lib/libcuda.so.1": ""},
        {"proc/sys/kernel/osrelease": "6.6.87.2-microsoft-standard-WSL2\n"},
    ],
)
def test_wsl_is_named_as_unsupported_without_other_remedies(rented, sign):
    host.with_files(rented.root, sign)
    assert "WSL" not in rented.run("doctor").output, "a host that has NVIDIA's device nodes is not WSL"
    for node in rented.root.glob("dev/nvidia*"):
        node.unlink()
    report, _ = rented.verify()
    assert report["verdict"] == "Not proved: WSL is not supported." and len(report["findings"]) == 1
    discovered = click.testing.CliRunner().invoke(cli.main, ["discover", f"--root={rented.root}"])
    for done in (rented.run("doctor", "--verify"), discovered):
        assert done.exit_code == 1 and done.output.count("WSL is not supported") == 1 and "modprobe" not in done.output
    assert "WSL" not in rented.run("doctor", "--simulate=hgx-h100").output


def test_busy_gpus_are_left_alone(rented):
    for gpu in range(4):
        machine.change(rented.state, gpu, processes=1)
    report, found = rented.verify()
    assert not report["proved"] and not found["fail"] and "no idle" in report["verdict"]


@pytest.mark.parametrize("sign", [{"proc/9/comm": "kubelet\n"}, {"var/lib/kubelet/pods/a": ""}])
def test_no_trial_runs_beside_a_kubelet_whose_cluster_is_not_named(rented, sign):
    host.with_files(rented.root, sign)
    _, found = rented.verify("--change-gpu=gpu-0")
    assert any("has a kubelet" in text for text in found["fail"])
    assert (rented.folder / "smi.log").read_text() == "topo -m\n"


@pytest.mark.parametrize("kind", catalog.KINDS)
@pytest.mark.slow
def test_every_machine_model_replays(short_folder, monkeypatch, kind):
    if not catalog.build_node_of_model(kind, NAME).gpus:
        pytest.skip("it has no GPUs")
    rented = Rented(short_folder, monkeypatch, kind)
    rented.output = short_folder / "recording.json.gz"
    machine.change(rented.state, 0, remap_failed=1)
    rented.verify()
    recording = recordings.read(rented.output)
    found, summary = recordings.replay(recording)
    assert summary == recording.summary and found.topology.nvlinks == rented.machine.nvlinks
    assert rented.output.stat().st_size < 30_000


@pytest.mark.parametrize("path", sorted(RECORDINGS.glob("*.json*")), ids=lambda path: path.name)
def test_every_recording_replays(path):
    recording = recordings.read(path)
    assert recording.mock == path.name.startswith("mock-"), "the name of a file says whether it is of real GPUs"
    found, summary = recordings.replay(recording)
    assert summary == recording.summary
    assert Verdict.FAIL not in {finding.verdict for finding in link_matrices.compare(found, recording.matrix)}


@pytest.mark.parametrize("saved", [PAIRS, PAIRS.replace("\t", "  ").replace("\x1b", ""), PAIRS.replace("SYS", "SOC")])
def test_a_matrix_is_read_with_its_nics(saved):
    cells = link_matrices.parse(saved)
    assert len(cells) == 25
    assert [cells["gpu-1", other] for other in ("gpu-0", "gpu-2", "mlx5_0")] == ["NV12", "SYS", "NODE"]


def test_another_distance_and_a_missing_matrix_only_warn():
    built = catalog.build_node_of_model("hgx-h100", NAME)
    found = probes.Discovered(replace(built, gpus=built.gpus[:2], nvlinks=()))
    for text in ("GPU0 X SYS\nGPU1 SYS X", "", "No devices were found", "GPU0 X SYS"):
        assert [finding.verdict for finding in link_matrices.compare(found, text)] == [Verdict.WARN]


@pytest.mark.parametrize("copy", [{"files": {"../out": ""}}, {"links": {"a": ".."}}, {"folders": ["a/../../out"]}])
def test_a_recording_writes_nothing_outside_of_its_folder(tmp_path, copy):
    with pytest.raises(ValueError, match="leaves its root"):
        host_copies.unpack(host_copies.Copy(**copy), tmp_path / "root")
    assert not (tmp_path / "out").exists()


def test_a_lost_gpu_proves_nothing_although_nvidia_smi_fails_too(rented):
    machine.change(rented.state, 3, lost=1)
    (rented.folder / "matrix").write_text("")
    report, found = rented.verify()
    assert not report["proved"] and any("1 GPU" in text for text in found["fail"])


def test_real_gpus_in_a_container_are_no_mock(rented):
    """NVIDIA's runtime covers the GPU driver's folder in ``/proc`` with a tmpfs, and binds the kernel's folder of each GPU."""
    assert recordings.is_mock(rented.root)
    information = next(rented.root.glob("proc/driver/nvidia/gpus/*/information"))
    information.unlink()
    information.symlink_to("/proc/version")
    assert not recordings.is_mock(rented.root)


def test_the_verdict_says_what_was_not_tried(rented):
    machine.change(rented.state, 0, processes=1)
    (rented.folder / "matrix").write_text("")
    verdict = rented.verify()[0]["verdict"]
    assert "3 of 4 GPUs" in verdict and "links were not compared" in verdict
