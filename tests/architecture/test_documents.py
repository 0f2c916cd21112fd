"""The manual: links lead somewhere, paths and make targets exist, and code and figures on its pages are those of the program."""

import importlib
import re
import subprocess
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from benchmarks import figure
from scheduler.core.gang import decision_machine, effects, events
from tests import stages
from tests.core.placement import fleets
from tests.support import transcripts

ROOT = Path(__file__).parents[2]
PAGES = {
    name: (ROOT / name).read_text(encoding="utf-8")
    for name in subprocess.run(
        ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"],
        cwd=ROOT,
        capture_output=True,
        check=True,
        text=True,
    ).stdout.split()
    if (ROOT / name).is_file()
}
FOLDERS = "scheduler|dra_driver|simulator|muster_gateway|benchmarks|tools(?!/list)|tests|deploy|docs|requirements"
PLACES = re.compile(rf"(?<![\w/.-])(?:{FOLDERS})/[\w{{}},./-]*[\w}}/]")
"""Paths of this repository as pages name them, `{{a,b}}` for several."""

LISTED = re.compile(r"(?m)^(\w+(?:, \w+)*) +-- ")
"""The names in a line of a package's table of its modules and folders."""

every_page = pytest.mark.parametrize("name", PAGES)


def prose(text: str) -> str:
    """Return a page without its blocks of code."""
    return re.sub(r"^( *)```.*?^\1```$", "", text, flags=re.M | re.S)


def anchors(text: str) -> set[str]:
    """Return the anchors of a page's headings, as GitHub makes them."""
    heads = re.findall(r"^#+ (.+)$", prose(text), re.M)
    return {re.sub(r"[^\w\- ]", "", head.lower()).replace(" ", "-") for head in heads}


def expanded(path: str) -> list[str]:
    """Return the paths that `a/{b,c}.py` stands for."""
    braces = re.search(r"\{([^}]*)\}", path)
    if braces is None:
        return [path]
    return [path[: braces.start()] + part + path[braces.end() :] for part in braces.group(1).split(",")]


@every_page
def test_links_lead_somewhere(name: str) -> None:
    for target in re.findall(r"\]\(([^)\s]+)\)", prose(PAGES[name])):
        if "://" in target:
            continue
        file, _, anchor = target.partition("#")
        path = (ROOT / name).parent / file if file else ROOT / name
        assert path.exists(), f"{target} does not exist"
        if anchor:
            assert anchor in anchors(path.read_text(encoding="utf-8")), f"{target}: no such heading"


@every_page
def test_paths_exist(name: str) -> None:
    paths = {path for place in PLACES.findall(PAGES[name]) for path in expanded(place)}
    assert [path for path in sorted(paths) if not (ROOT / path).exists()] == []


def test_the_architecture_page_or_the_package_above_names_every_folder() -> None:
    programs = ("scheduler", "dra_driver", "simulator", "muster_gateway")
    tracked = subprocess.run(["git", "ls-files", *programs], cwd=ROOT, capture_output=True, check=True, text=True)
    folders = {"/".join(path.split("/")[:depth]) for path in tracked.stdout.split() for depth in (2, 3, 4)}
    groups = ("core", "inputs", "controller", "endpoints", "programs", "core/placement")
    grouped = {f"scheduler/{name}" for name in groups}  # their folders must be named too
    wanted = {
        name
        for name in folders
        if (ROOT / name).is_dir() and (name.count("/") == 1 or Path(name).parent.as_posix() in grouped)
    }
    listed = {
        f"{package}/{name}"
        for package in {*programs, *grouped}
        for names in re.findall(LISTED, (ROOT / package / "__init__.py").read_text())
        for name in names.split(", ")
    }
    assert (
        sorted(name for name in wanted - listed if f"{name}/" not in PAGES["docs/contributing/architecture.md"]) == []
    )


@every_page
def test_make_targets_exist(name: str) -> None:
    targets = set(re.findall(r"^([a-z-]+):", (ROOT / "Makefile").read_text(), re.M))
    targets |= {f"stage-{stage}" for stage in stages.STAGES}
    named = re.findall(r"(?:`|^|&& )make ([a-z][a-z-]*)", PAGES[name], re.M)
    assert set(named) <= targets


PROGRAMS = {
    "muster-scheduler": "scheduler.programs.service.cli",
    "muster-dra-driver": "dra_driver.cli",
    "muster-sim": "simulator.cli",
    "muster-gateway": "muster_gateway.cli",
    "kubectl muster": "scheduler.kubectl.cli",
}


def group(module: str) -> click.Group:
    """Return the commands of a program."""
    groups = [value for value in vars(importlib.import_module(module)).values() if isinstance(value, click.Group)]
    return groups[0]


def called(text: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the calls of our programs in code spans and on the lines of code blocks: program and arguments."""
    blocks = re.findall(r"^ *```(?:sh)?$(.*?)^ *```$", text.replace("\\\n", " "), re.M | re.S)
    lines = [line for block in blocks for line in block.splitlines()] + re.findall(r"`([^`\n]+)`", prose(text))
    for line in lines:
        match = re.match(rf"(?:\$ )?(?:\.venv/bin/)?({'|'.join(PROGRAMS)})(?: ([^#|&>]*))?(?:[#|&>]|$)", line.strip())
        if match:
            yield match.group(1), (match.group(2) or "").split()


@every_page
def test_commands_and_their_options_exist(name: str) -> None:
    for program, words in called(PAGES[name]):
        command: click.Command = group(PROGRAMS[program])
        rest = list(words)
        while isinstance(command, click.Group) and rest and not rest[0].startswith("-"):
            below = command.get_command(click.Context(command), rest.pop(0))
            assert below is not None, f"{program} {' '.join(words)}: no such command"
            command = below
        known = {flag for each in command.params for flag in (*each.opts, *each.secondary_opts)} | {"--help"}
        options = {word.partition("=")[0] for word in rest if word.startswith("--")}
        assert options <= known, f"{program} {' '.join(words)}: no option {', '.join(options - known)}"


@pytest.mark.parametrize("program", PROGRAMS)
def test_the_short_help_flag_lists_whole_summaries(program: str) -> None:
    result = CliRunner().invoke(group(PROGRAMS[program]), ["-h"], terminal_width=78)  # what click uses of 80 columns
    assert result.exit_code == 0 and "Commands:" in result.output
    assert re.findall(r".*\.\.\.$", result.output.partition("Commands:")[2], re.M) == []


def test_the_manual_names_every_object_that_the_chart_keeps() -> None:
    templates = [path.read_text() for path in (ROOT / "deploy/chart/templates").rglob("*.yaml")]
    kept = re.findall(
        r'^kind: (\w+)\nmetadata:\n  name: (\S+)\n  namespace: .*\n.*"muster.kept"', "".join(templates), re.M
    )
    page = PAGES["docs/reference/installation.md"]
    assert kept and [name for kind, name in kept if f"| {kind} `{name}` |" not in page] == []


def test_each_dependency_has_its_reason() -> None:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())
    extras, groups = project["project"]["optional-dependencies"].values(), project["dependency-groups"].values()
    wanted = {
        re.split(r"[^\w-]", requirement)[0]
        for part in (project["project"]["dependencies"], *extras, *groups)
        for requirement in part
    }
    cells = re.findall(r"^\| ([^|]+) \| [^|]+ \| [^|]+ \|$", PAGES["docs/contributing/dependencies.md"], re.M)
    assert {name for cell in cells for name in cell.split(", ")} - {"Library", "---"} == wanted


@pytest.mark.parametrize(("index", "folder"), [("docs/", ""), ("docs/", "guides/"), ("docs/reference/", "")])
def test_every_page_is_in_an_index(index: str, folder: str) -> None:
    linked = {index + target for target in ("README.md", *re.findall(r"\]\(([^)#]+)", PAGES[f"{index}README.md"]))}
    assert {name for name in PAGES if re.fullmatch(f"{index}{folder}[^/]+", name)} <= linked


def test_the_output_in_the_readme_is_what_the_test_of_a_guide_sees() -> None:
    [(command, shown)] = transcripts.of(ROOT / "README.md").items()
    assert transcripts.of(ROOT / "docs/guides/researchers.md")[command] == shown


@pytest.mark.parametrize(
    ("row", "name", "trial"),
    [
        (
            "Muster's mean wait relative to plain Kueue, if jobs declare their run times",
            "mean wait, largest gang {}: declared",
            0,
        ),
        (
            "Muster's mean wait relative to plain Kueue, if no job declares its run time",
            "mean wait, largest gang {}: undeclared",
            0,
        ),
        (
            "Large jobs that never start under Muster, if jobs declare their run times, %",
            "large gangs that never start, largest gang {}",
            1,
        ),
    ],
)
def test_the_waits_for_users_are_those_of_recorded_runs(row: str, name: str, trial: int) -> None:
    [cells] = re.findall(rf"^\| {row} (\|.*)", PAGES["docs/benchmarks.md"], re.M)
    recorded = tomllib.loads(figure.BOUNDS.read_text())["time"]
    runs = (recorded[name.format(column)]["trials"][trial] for column in ("10 %", "25 and 50 %", "80 and 100 %"))
    assert figures(cells) == [round(run, 2) for run in runs]


def test_every_invariant_that_a_test_names_is_listed() -> None:
    listed = set(re.findall(r"^\| (S\d+) \|", PAGES["docs/contributing/architecture.md"], re.M))
    tests = "\n".join(path.read_text() for path in (ROOT / "tests/core/gang").glob("*.py"))
    named = set(re.findall(r"\b(S\d+)\b", tests))
    assert named and named <= listed


class Outside:
    """What the loop of docs/contributing/architecture.md talks to: writes succeed, except the first of gang `unlucky`."""

    def __init__(self, *first: events.Event) -> None:
        self.queue, self.calls = list(first), []  # type: tuple[list[events.Event], list[tuple[str, str]]]

    def events(self) -> Any:
        now = 0.0
        while self.queue:
            now += 10.0
            yield now, self.queue.pop(0)

    def add(self, event: events.Event) -> None:
        self.queue.insert(0, event)

    def write(self, gang: Any, placement: Any) -> bool:
        assert len(placement.grants) == gang.size
        written = gang.name != "unlucky" or ("write", gang.name) in self.calls
        self.calls.append(("write", gang.name))
        return written

    def explain(self, gang: Any, refusal: Any) -> None:
        self.calls.append(("explain", gang.name))
        assert refusal.missing

    def take_back(self, gang: Any, placement: Any) -> None:
        self.calls.append(("take back", gang.name))

    def warn(self, gang: Any, detail: str) -> None:
        self.calls.append(("warn", gang.name))


def test_the_loop_of_the_architecture_page_drives_the_machine() -> None:
    [code] = re.findall(r"```python\n(def drive.*?)```", PAGES["docs/contributing/architecture.md"], re.S)
    names: dict[str, Any] = {"effects": effects, "events": events}
    exec(code, names)
    machine = decision_machine.Machine(fleets.compiled(fleets.racks(2)))  # two nodes of four GPUs
    outside = Outside(
        events.GangSubmitted(fleets.workers(2, "first", gpus=4)),
        events.GangSubmitted(fleets.workers(1, "unlucky", gpus=4)),
        events.GangSubmitted(fleets.workers(3, "large", gpus=4)),
        events.GangFinished("first"),
        events.Tick(),
        events.NodeFailed("n00"),
        events.NodeFailed("n01"),
    )
    names["drive"](machine, outside)
    assert outside.calls == [
        ("write", "first"),
        ("explain", "unlucky"),
        ("explain", "large"),
        ("write", "unlucky"),  # fails, and is tried again when its rest is over
        ("write", "unlucky"),
        ("take back", "unlucky"),
        ("write", "unlucky"),  # on the other node
        ("take back", "unlucky"),
        ("explain", "unlucky"),
    ]


SECTIONS = {
    "Beside the rivals": "rivals",
    "Driver": "driver",
    "Gateway": "gateway",
}
"""Headings of benchmarks/README.md, and the tables of bounds.toml whose figures stand below them."""

HEADLINES = {
    "Jobs that fail after evictions": ("week", "fails after evictions"),
    "Jobs that wait beside idle GPUs": ("week", "jobs that wait beside idle GPUs: 16-nodes"),
    "Mean wait in ordinary weeks": ("week", "mean wait: 16-nodes, machine"),
    "Lost work in ordinary weeks": ("week", "lost work: 16-nodes, machine"),
    "Fewer unallocated GPUs than FGD": ("openb", "learned mix, held-out workloads @ 100"),
    "Large gangs that never start": ("time", "large gangs that never start, largest gang 80 and 100 %"),
    "Mean wait beside such gangs": ("time", "mean wait, largest gang 80 and 100 %: undeclared"),
    "Mean wait on mixed fleets": ("time", "mean wait on a mixed fleet beside the best peer"),
    "Interruptions of large gangs": ("health", "interruptions of large gangs: recorded faults"),
    "Median scheduling pass": ("busy", "event with a pass, median"),
    "Planning a gang of 512 pods": ("core", "512-pod gang planned"),
    "Binding speed with gates": ("rivals", "gates, times Kueue and Volcano"),
    "Binding speed with schedulerName": ("rivals", "schedulerName, times the fastest rival"),
    "Binding speed with DRA claims": ("rivals", "claims, times the fastest rival"),
    "Takeover by the standby": ("full", "takeover"),
    "Growth of memory": ("churn", "memory at the end, times that after the warm-up"),
    "Authorisation p95, cores half idle": ("gateway", "decision p95, cores half idle"),
    "Authorisation p95": ("gateway", "authorisation p95"),
}
"""Rows of the summary in benchmarks/README.md, and their entries in bounds.toml."""


def figures(text: str) -> list[float]:
    """Return the numbers of a cell."""
    return [float(number.replace(",", "")) for number in re.findall(r"-?\d[\d,]*(?:\.\d+)?", text)]


def test_the_summary_shows_the_range_of_the_trials_and_whether_they_meet_the_bound() -> None:
    recorded = tomllib.loads(figure.BOUNDS.read_text())
    rows = re.findall(r"^\| \[(.+?)\]\(\S*#.* \| (.+) \| (.+) \| (.+) \|$", PAGES["benchmarks/README.md"], re.M)
    assert [label for label, *_ in rows] == list(HEADLINES)
    for label, measured, limit, met in rows:
        section, name = HEADLINES[label]
        entry, shown = recorded[section][name], figures(measured)
        trials = entry["trials"]
        assert (min(shown), max(shown)) == pytest.approx((min(trials), max(trials)), rel=0.01), label
        assert figures(limit) == [entry["_".join(limit.split()[:2])]], label
        held = list(map(figure.bounds(section)[name].holds, trials))
        assert met == ("yes" if all(held) else "**partly**" if any(held) else "**no**"), label


@pytest.mark.parametrize("heading", SECTIONS)
def test_figures_are_those_of_recorded_runs(heading: str) -> None:
    """A row that bears the name of a figure shows its bound and values of its runs, rounded."""
    bounds = tomllib.loads((ROOT / "benchmarks/bounds.toml").read_text())[SECTIONS[heading]]
    [text] = [part for part in PAGES["benchmarks/README.md"].split("\n## ") if part.startswith(heading + "\n")]
    compared = sum(section == SECTIONS[heading] for section, _ in HEADLINES.values())
    for table in re.findall(r"(?:^\|.*\n)+", text, re.M):
        head, _, *rows = [[cell.strip() for cell in row.strip("|").split("|")] for row in table.splitlines()]
        for label, *cells in rows if head[0].startswith("Figure") else ():
            named = label.partition(" (")[0]
            known = [bound for name, bound in bounds.items() if name.partition(" @ ")[0] == named]
            known = known or [bounds[named.partition(": ")[0]]]  # one case of a figure
            runs = [run for bound in known for run in bound.get("trials", ())]
            assert runs, f"{label}: no run is recorded"
            for column, ways in (("Bound", ("at_most", "at_least", "more_than")), ("Goal", ("goal",))):
                if column in head:
                    limits = [bound[way] for bound in known for way in ways if way in bound]
                    assert figures(cells.pop()) == limits, f"{label}: another {column}"
            shown = [number for cell in cells for number in figures(cell)]
            assert shown, label
            for number in shown:
                assert any(abs(number - run) <= 0.005 * abs(run) + 0.05 for run in runs), (
                    f"{label}: no run gave {number}"
                )
            compared += 1
    assert compared >= 4


def test_tables_of_packages_name_modules_that_exist() -> None:
    """The docstring of a package is the first thing that a newcomer opens."""
    guilty = []
    for path in ROOT.glob("*/**/__init__.py"):
        for names in re.findall(LISTED, path.read_text()) if ".venv" not in path.parts else ():
            missing = [
                name for name in names.split(", ") if not [*path.parent.glob(f"{name}.py"), *path.parent.glob(name)]
            ]
            guilty += [f"{path.relative_to(ROOT)}: {name}" for name in missing]
    assert not guilty
