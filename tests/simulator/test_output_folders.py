"""A command replaces only what an earlier run wrote: never the user's files, and never its own input."""

import json
import os
import shutil
from pathlib import Path

import pytest

from simulator import defaults, output_folders
from simulator.commands import inputs, tune
from simulator.planning import tunings
from simulator.report import results
from tests.simulator.command_line import call

TRACE = "name,submit_s,duration_s,gpus,tenant\ntrain,0,3600,8,a\nserve,5,600,1,b\n"
FLEET = """\
apiVersion: muster.dev/v1alpha1
kind: Fleet
metadata: {name: tiny}
spec: {levels: [rack], domains: [{name: rack, level: rack, nodes: [{machine: hgx-h100, count: 2}]}]}
"""
RELEASED = Path(__file__).parents[1] / "released"
REPLAY = ("replay", "jobs.csv", "--fleet", "fleet.yaml")
COMPARE = ("compare", "jobs.csv", "--fleet", "fleet.yaml", "--policy", "muster", "--policy", "fgd", "--workers", 1)
PLAN = ("plan", "jobs.csv", "--fleet", "fleet.yaml", "--draws", 0, "--workers", 1)
TUNE = ("tune", "jobs.csv", "--fleet", "fleet.yaml", "--workers", 1)
DEMO = ("demo", "--jobs", 10, "--seeds", 1, "--workers", 1)


@pytest.fixture(autouse=True)
def here(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write({"jobs.csv": TRACE, "fleet.yaml": FLEET})
    # Drawing takes most of a run's time.
    monkeypatch.setattr("simulator.report.plots.over_time", lambda *_: "<svg></svg>")
    monkeypatch.setattr("simulator.report.plots.distribution", lambda *_: "<svg></svg>")


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return files


def tree(folder="."):
    return {str(path): path.read_bytes() for path in Path(folder).rglob("*") if path.is_file()}


def succeeds(*words):
    code, _, err = call(*words)
    assert code == 0, err


def refuses(name, *words):
    before = tree()
    code, _, err = call(*words)
    assert code == 2 and name in err, err
    assert tree() == before


def test_a_second_run_keeps_notes_a_nested_study_and_its_input():
    succeeds(*REPLAY, "--out", "study")
    shutil.copytree("study", "nested")
    shutil.move("nested", "study")
    write({"study/notes.md": "my conclusions", "study/plots/mine.svg": "<svg/>", "study/my-jobs.csv": TRACE})
    write({".study.old/keep": "mine", ".study.part/keep": "mine"})
    before = tree()
    succeeds("replay", "study/my-jobs.csv", "--fleet", "fleet.yaml", "--head", 1, "--out", "study")
    after = tree()
    assert after.keys() == before.keys()
    changed = {name for name in before if after[name] != before[name]}
    assert changed <= {f"study/{name}" for name in (".muster-results", *results.names())}
    assert json.loads(after["study/result.json"])["jobs"] == 1


@pytest.mark.parametrize("command", [REPLAY, COMPARE, PLAN, DEMO])
def test_the_result_of_another_program_is_not_replaced(command):
    write({"trial/result.json": '{"loss": 0.12}', "trial/checkpoint/model.pt": "weights"})
    refuses("result.json", *command, "--out", "trial")


def test_tune_does_not_replace_the_values_of_an_installation():
    write({"chart/values.yaml": "scheduler: {replicas: 3}"})
    refuses("values.yaml", *TUNE, "--out", "chart")


def test_tune_replaces_its_own_files_until_they_are_edited():
    for _ in range(2):
        with tune.output_folder(Path("out"), []).stage_and_publish_files() as folder:
            tune.write(folder, tunings.Setting(defaults.INSTALLED, inputs.policies_of(["muster"])[0]))
    shutil.copytree("out", "copy", ignore=shutil.ignore_patterns(".*"))
    refuses("no list .muster-tuned", *TUNE, "--out", "copy")
    write({"out/values.yaml": Path("out/values.yaml").read_text() + "driver: {enabled: false}\n"})
    refuses(".yaml would be replaced", *TUNE, "--out", "out")


@pytest.mark.slow
@pytest.mark.regression
def test_results_of_another_command_go_unless_they_are_edited_or_an_input():
    succeeds(*COMPARE, "--out", "out")
    write({"out/fgd-jobs.csv": "edited"})
    succeeds(*PLAN, "--propose-quotas", "--out", "out")
    assert {Path(name).name for name in tree("out")} == {
        *(".muster-results", "report.html", "result.json", "quotas.yaml", "fgd-jobs.csv")
    }
    refuses("quotas.yaml", *PLAN, "--propose-quotas", "--quota", "out/quotas.yaml", "--out", "out")
    plan = {"trace": "jobs.csv", "fleet": "fleet.yaml", "cases": [{"name": "q", "quota": "out/quotas.yaml"}]}
    write({"plan.yaml": f"apiVersion: muster.dev/v1alpha1\nkind: Plan\nspec: {json.dumps(plan)}\n"})
    succeeds("plan", "plan.yaml", "--draws", 0, "--workers", 1, "--out", "out")
    assert Path("out/quotas.yaml").exists()


@pytest.mark.regression
def test_the_folder_of_a_release_with_a_list_is_continued():
    shutil.copytree(RELEASED / "0.8.0/simulator/replay", "out")
    mine = write({"out/notes.md": "mine", "out/my-jobs.csv": TRACE, "out/quotas.yaml": "mine"})
    refuses("jobs.csv", "replay", "jobs.csv", "--fleet", "fleet.yaml", "--out", ".")
    succeeds(*PLAN, "--out", "out")
    assert tree("out").keys() == {*mine, "out/.muster-results", "out/report.html", "out/result.json"}


@pytest.mark.parametrize("release", ["0.7.0", "0.8.0"])
@pytest.mark.parametrize("command", [REPLAY, COMPARE, PLAN])
def test_results_without_their_list_are_kept(release, command):
    """`cp -r out/* copy/` leaves the list behind, and nothing else shows that a result was edited."""
    shutil.copytree(RELEASED / release / "simulator/replay", "out", ignore=shutil.ignore_patterns(".*"))
    write({"out/jobs.csv": "edited"})
    refuses("no list .muster-results", *command, "--out", "out")


@pytest.mark.parametrize(
    "words",
    [
        ("trace", "convert", "jobs.csv", "jobs.csv", "--head", 1),
        ("trace", "convert", "jobs.csv", "link.csv"),
        ("trace", "columns", "link.csv", "--output", "./jobs.csv"),
        ("fleet", "export", "nodes.json", "--output", "nodes.json"),
        ("fleet", "export", "record", "--output", "record/fleet.json"),
    ],
)
def test_a_file_is_not_both_input_and_output(words):
    write({"nodes.json": "{}", "record/fleet.json": "{}"})
    Path("link.csv").symlink_to("jobs.csv")
    refuses("is also an input", *words)


def test_an_output_file_is_written_through_a_link_or_into_a_pipe():
    write({"disk/fleet.yaml": "earlier"})
    Path("link.yaml").symlink_to("disk/fleet.yaml")
    succeeds("fleet", "export", "demo", "--output", "link.yaml")
    assert Path("link.yaml").is_symlink() and "kind: Fleet" in Path("disk/fleet.yaml").read_text()
    os.mkfifo("pipe")
    with open(os.open("pipe", os.O_RDONLY | os.O_NONBLOCK)) as pipe:
        succeeds("fleet", "export", "demo", "--output", "pipe")
        assert Path("pipe").is_fifo() and "kind: Fleet" in pipe.read()


def run(folder, files, meanwhile=lambda: None):
    target = output_folders.OutputFolder(Path(folder), files, (), ".list")
    with target.stage_and_publish_files() as fresh:
        write({fresh / name: text for name, text in files.items()})
        meanwhile()


def test_a_link_to_the_folder_stays_a_link():
    Path("disk").mkdir()
    Path("out").symlink_to("disk")
    for text in ("first", "second"):
        run("out", {"a": text})
    assert Path("out").is_symlink() and Path("disk/a").read_text() == "second"


@pytest.mark.parametrize(("link", "target"), [("a", "../mine/a"), ("a", "absent"), ("plots", "../mine")])
def test_a_link_in_the_folder_is_neither_replaced_nor_followed(link, target):
    files = {"a": "same", "plots/a": "same"}
    run("out", files)
    write({"mine/a": "same"})
    Path("out", link).rename("moved")
    Path("out", link).symlink_to(target)
    with pytest.raises(ValueError, match="holds other files"):
        run("out", files)
    run("out", {"b": ""})
    assert Path("out", link).is_symlink() and Path("mine/a").exists()


def test_a_list_can_not_name_a_file_outside_its_folder():
    run("out", {"a": TRACE})
    line = Path("out/.list").read_text().removesuffix("a\n")
    Path("out/.list").write_text(f"{line}../jobs.csv\n{line}{Path('jobs.csv').absolute()}\n")
    run("out", {"b": ""})
    assert Path("jobs.csv").exists()


def test_a_file_that_appears_during_the_run_is_kept():
    with pytest.raises(ValueError, match="holds other files: a "):
        run("out", {"a": "ours"}, lambda: write({"out/a": "mine"}))
    assert tree("out") == {"out/a": b"mine"}


def test_a_run_that_fails_between_two_files_can_be_repeated(monkeypatch):
    run("out", {"a": "1", "b": "1"})
    replace = Path.replace
    with monkeypatch.context() as patch, pytest.raises(ZeroDivisionError):
        patch.setattr(Path, "replace", lambda path, to: 1 / 0 if path.name == "b" else replace(path, to))
        run("out", {"a": "2", "b": "2"})
    run("out", {"a": "3", "b": "3"})
    assert [Path("out", name).read_text() for name in "ab"] == ["3", "3"]
