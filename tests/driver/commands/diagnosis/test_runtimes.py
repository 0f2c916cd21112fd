"""`doctor` evaluates the container runtime that the Node reports, with its files merged as the runtime merges them."""

from pathlib import Path

import pytest

from dra_driver import config
from dra_driver.commands.diagnosis import runtime_configs, runtimes
from dra_driver.findings import Verdict
from tests.driver import host

OK, WARN, FAIL = Verdict.OK, Verdict.WARN, Verdict.FAIL

MAIN, DROP_IN = "etc/containerd/config.toml", "etc/containerd/conf.d/99-nvidia.toml"
K3S, RKE2 = (f"var/lib/rancher/{name}/agent/etc/containerd/config.toml" for name in ("k3s", "rke2"))
CRI_O, CRI_O_DROP_INS = "etc/crio/crio.conf", "etc/crio/crio.conf.d"
IMPORTS = 'imports = ["conf.d/*.toml"]\n'
OLD, NEW = '"io.containerd.grpc.v1.cri"', '"io.containerd.cri.v1.runtime"'
V2, V3 = f"version = 2\n[plugins.{OLD}]\n", f"version = 3\n[plugins.{NEW}]\n"
ON, OFF = "enable_cdi = true\n", "enable_cdi = false\n"
ELSEWHERE, HERE = 'cdi_spec_dirs = ["/etc/cdi"]\n', 'cdi_spec_dirs = [\n  "/etc/cdi",  # static\n  "/run/cdi/",\n]\n'
ONE, TWO, O = "containerd://1.7.27", "containerd://2.1.4", "cri-o://1.34.1-3.rhaos4.21.el9"  # noqa: E741

CASES = {
    "1.7 without a file": (ONE, {}, FAIL, "false by default"),
    "1.7 with a comment": (ONE, {MAIN: f"{V2}# {ON}"}, FAIL, "false by default"),
    "1.7 turned on": ("containerd://1.7.27+bottlerocket", {MAIN: V2 + ON}, OK, MAIN),
    "1.7 in another section": (ONE, {MAIN: f"version = 2\n{ON}[plugins.{NEW}]\n{ON}"}, FAIL, "not set"),
    "1.7 with a file of version 1": (ONE, {MAIN: f"[plugins.cri]\n{ON}"}, OK, MAIN),
    "1.6 has no CDI": ("containerd://1.6.33", {MAIN: V2 + ON}, FAIL, "before 1.7"),
    "2 without a file": (TWO, {}, OK, "no configuration file"),
    "2 with an old file": (TWO, {MAIN: V2}, OK, MAIN),
    "2 turned off in an old file": (TWO, {MAIN: V2 + OFF}, FAIL, "enable_cdi = false"),
    "2 turned off": (TWO, {MAIN: V3 + OFF}, FAIL, "enable_cdi = false"),
    "2 ignores the old section of a new file": (TWO, {MAIN: f"version = 3\n[plugins.{OLD}]\n{OFF}"}, OK, MAIN),
    "2.3 with version 4": ("containerd://v2.3.4", {MAIN: "version = 4"}, OK, MAIN),
    "2.4 has no switch": ("containerd://2.4.2", {MAIN: V3 + OFF}, OK, MAIN),
    "a drop-in turns it on": (ONE, {MAIN: IMPORTS + V2 + OFF, DROP_IN: V2 + ON}, OK, DROP_IN),
    "a drop-in turns it off": (TWO, {MAIN: IMPORTS + V3 + ON, DROP_IN: V2 + OFF}, FAIL, DROP_IN),
    "the last drop-in wins": (TWO, {MAIN: IMPORTS, DROP_IN: V3 + ON, "etc/containerd/conf.d/1.toml": V3 + OFF}, OK, ""),
    "a drop-in that is not imported": (ONE, {MAIN: V2, DROP_IN: V2 + ON}, FAIL, "not set"),
    "1.7 replaces the section": (ONE, {MAIN: IMPORTS + V2 + ON, DROP_IN: V2 + HERE}, FAIL, "not set"),
    "2 merges the section": (TWO, {MAIN: IMPORTS + V3 + OFF, DROP_IN: V3 + HERE}, FAIL, "enable_cdi = false"),
    "imports of imports, in a circle": (
        ONE,
        {MAIN: 'imports = ["/opt/a.toml"]', "opt/a.toml": f'imports = ["b.toml", "../{MAIN}"]', "opt/b.toml": V2 + ON},
        OK,
        "/opt/b.toml",
    ),
    "k3s beside a leftover file": ("containerd://2.0.5-k3s2", {MAIN: V2 + OFF, K3S: V3}, OK, K3S),
    "RKE2 beside a leftover file": ("containerd://2.0.5-k3s2", {MAIN: V3, RKE2: V3 + OFF}, FAIL, RKE2),
    "a leftover file of k3s": (ONE, {MAIN: V2, K3S: V2 + ON}, FAIL, MAIN),
    "Talos": (
        TWO,
        {
            MAIN: "version = 3",
            "etc/cri/containerd.toml": 'version = 3\nimports = ["/etc/cri/conf.d/cri.toml"]',
            "etc/cri/conf.d/cri.toml": f'{V3}cdi_spec_dirs = ["/var/cdi/static", "/var/cdi/dynamic"]',
        },
        FAIL,
        "/var/cdi/dynamic, not from /var/run/cdi",
    ),
    "folders with ours": (TWO, {MAIN: V3 + HERE}, OK, MAIN),
    "no folder": (TWO, {MAIN: f"{V3}cdi_spec_dirs = []"}, FAIL, "no folder"),
    "CRI-O beside a leftover containerd": (O, {MAIN: V2 + OFF}, OK, "cri-o"),
    "CRI-O with other folders": (O, {f"{CRI_O_DROP_INS}/10-cdi": f"[crio.runtime]\n{ELSEWHERE}"}, FAIL, "/etc/cdi,"),
    "CRI-O's drop-in wins": (
        O,
        {CRI_O: f"[crio.runtime]\n{ELSEWHERE}", f"{CRI_O_DROP_INS}/10-cdi.conf": f"[crio.runtime]\n{HERE}"},
        OK,
        "10-cdi.conf",
    ),
    "containerd beside a leftover CRI-O": (TWO, {CRI_O: f"[crio.runtime]\n{ELSEWHERE}"}, OK, "containerd"),
    "cri-dockerd": ("docker://29.4.0", {}, FAIL, "cri-dockerd"),
    "another runtime": ("isulad://2.1.5", {}, WARN, "isulad"),
    "broken TOML": (TWO, {MAIN: "version = "}, WARN, f"{MAIN}: not valid TOML"),
    "a missing import": (TWO, {MAIN: 'imports = ["gone.toml"]'}, WARN, "gone.toml: No such file"),
    "values of other types": (TWO, {MAIN: 'version = "3"\nplugins = 1\nimports = "a"'}, OK, MAIN),
    "no Node, no file": ("", {}, WARN, "version is not known"),
    "no Node, an old file": ("", {MAIN: V2}, WARN, "version is not known"),
    "no Node, a new file": ("", {MAIN: "version = 4"}, OK, MAIN),
    "no Node, files of CRI-O": ("", {CRI_O: f"[crio.runtime]\n{ELSEWHERE}"}, FAIL, "cri-o"),
}


def settings(root: Path, files: dict[str, str], **more: object) -> config.Config:
    host.with_files(root, files)
    return config.Config(node_name="node-a", root=root, **more)


@pytest.mark.parametrize(("runtime", "files", "verdict", "words"), CASES.values(), ids=CASES)
def test_cdi(tmp_path: Path, runtime: str, files: dict[str, str], verdict: Verdict, words: str) -> None:
    finding = runtimes.cdi(settings(tmp_path, files), runtime_configs.Reported(runtime))
    assert (finding.verdict, bool(finding.remedy)) == (verdict, verdict is not OK)
    assert words in finding.found


@pytest.mark.parametrize(
    ("runtime", "kubelet", "file"),
    [
        ("containerd://2.0.5-k3s2", "v1.34.1+k3s1", K3S),
        ("containerd://2.0.5-k3s2", "v1.34.1+rke2r1", RKE2),
        (TWO, "v1.34.1+k3s1", MAIN),
        (TWO, "v1.34.1+k0s", "etc/k0s/containerd.toml"),
    ],
)
def test_the_versions_say_whose_file_counts(tmp_path: Path, runtime: str, kubelet: str, file: str) -> None:
    host.with_files(tmp_path, dict.fromkeys((MAIN, K3S, RKE2, "etc/k0s/containerd.toml"), V3))
    assert runtime_configs.read(tmp_path, runtime_configs.Reported(runtime, kubelet)).files == (f"/{file}",)


def test_an_absolute_link_is_followed_on_the_host(tmp_path: Path) -> None:
    node = settings(tmp_path, {"nix/store/containerd.toml": V3 + OFF, DROP_IN: ""})
    (tmp_path / MAIN).symlink_to("/nix/store/containerd.toml")
    assert runtimes.cdi(node, runtime_configs.Reported(TWO)).verdict is FAIL


def test_a_moved_cdi_folder_must_be_one_that_the_runtime_reads(tmp_path: Path) -> None:
    def verdict(files: dict[str, str], cdi: Path) -> Verdict:
        return runtimes.cdi(settings(tmp_path, files, cdi=cdi), runtime_configs.Reported(TWO)).verdict

    assert verdict({MAIN: V3}, Path("/var/cdi/dynamic")) is WARN
    assert verdict({"etc/cdi/other.json": ""}, tmp_path / "etc/cdi") is OK, "the same folder under another name"
    assert verdict({MAIN: f'{V3}cdi_spec_dirs = ["/var/cdi/dynamic"]'}, Path("/var/cdi/dynamic")) is OK


def default(name: str, binary: str = "") -> str:
    table = f"plugins.{NEW}.containerd"
    options = f'[{table}.runtimes.{name}.options]\nBinaryName = "{binary}"\n' if binary else ""
    return f'version = 3\n[{table}]\ndefault_runtime_name = "{name}"\n{options}'


CLOSED = "accept-nvidia-visible-devices-envvar-when-unprivileged = false\n"
OPERATOR = "usr/local/nvidia/toolkit"
BY_OPERATOR = default("nvidia", f"/{OPERATOR}/nvidia-container-runtime")
OPERATOR_FILE = f"{OPERATOR}/.config/nvidia-container-runtime/config.toml"


@pytest.mark.parametrize(
    ("runtime", "files", "file"),
    [
        (TWO, {}, ""),
        (TWO, {MAIN: default("runc")}, ""),
        (TWO, {MAIN: default("nvidia")}, runtimes.TOOLKIT_FILE),
        (TWO, {MAIN: default("nvidia"), runtimes.TOOLKIT_FILE: f"#{CLOSED}"}, runtimes.TOOLKIT_FILE),
        (TWO, {MAIN: default("nvidia"), runtimes.TOOLKIT_FILE: CLOSED}, ""),
        (TWO, {MAIN: default("runc", "/usr/bin/nvidia-container-runtime")}, runtimes.TOOLKIT_FILE),
        (TWO, {MAIN: IMPORTS + default("nvidia"), DROP_IN: default("runc")}, ""),
        (TWO, {MAIN: IMPORTS + default("runc"), DROP_IN: default("nvidia")}, runtimes.TOOLKIT_FILE),
        (TWO, {MAIN: BY_OPERATOR, OPERATOR_FILE: "", runtimes.TOOLKIT_FILE: CLOSED}, OPERATOR_FILE),
        (TWO, {MAIN: BY_OPERATOR, OPERATOR_FILE: CLOSED}, ""),
        (O, {f"{CRI_O_DROP_INS}/99-nvidia.conf": '[crio.runtime]\ndefault_runtime = "nvidia"'}, runtimes.TOOLKIT_FILE),
        (O, {MAIN: default("nvidia")}, ""),
    ],
)
def test_a_default_runtime_that_gives_out_gpus_without_claims_is_named(
    tmp_path: Path, runtime: str, files: dict[str, str], file: str
) -> None:
    finding = runtimes.default_handler(settings(tmp_path, files), runtime_configs.Reported(runtime))
    assert finding.verdict is (WARN if file else OK)
    assert not file or f"= false in /{file}," in finding.remedy
