"""The import hook for former names, and the command that keeps its table."""

import dataclasses
import importlib
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from scheduler.compat import former_names, hook
from tests.released import former_rows

ROOT = Path(__file__).parents[2]
BOXES = """
import dataclasses
LIMIT = 7
@dataclasses.dataclass
class Lid:
    width: int = 1
class Box:
    def __init__(self, width): self.width = width
    def put(self, item): return self.width, item
    @classmethod
    def of(cls, width): return cls(width)
"""
ADAPTERS = """
def describe(box): return f"{box.width} wide"
half = property(lambda box: box.width / 2, lambda box, value: setattr(box, "width", 2 * value))
"""


@pytest.fixture
def shop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[[str], None]]:
    """A package `shop`, and a function that serves a table for it."""
    (tmp_path / "shop").mkdir()
    for name, text in {"__init__": "", "boxes": BOXES, "adapters": ADAPTERS}.items():
        (tmp_path / f"shop/{name}.py").write_text(text)
    monkeypatch.syspath_prepend(tmp_path)
    yield lambda table: monkeypatch.setattr(sys, "meta_path", [hook.Finder(*former_names.parse(table)), *sys.meta_path])
    for name in [name for name in sys.modules if name.partition(".")[0] == "shop"]:
        del sys.modules[name]


def python(*arguments: str, cwd: Path = ROOT) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=cwd, capture_output=True, text=True, check=False)
    return done.stdout + done.stderr


@pytest.mark.parametrize("left_behind", [False, True])
def test_a_module_is_found_though_its_package_is_gone(shop, tmp_path: Path, left_behind: bool) -> None:
    if left_behind:
        (tmp_path / "shop/old/__pycache__").mkdir(parents=True)
    shop("shop.old.deep.crates -> shop.boxes\nshop.old:MOST -> shop.boxes.LIMIT")
    with pytest.warns(DeprecationWarning, match=r"shop\.old\.deep\.crates is shop\.boxes now"):
        from shop.old.deep import crates
    assert crates is importlib.import_module("shop.boxes")
    with pytest.warns(DeprecationWarning, match=r"shop\.old\.MOST is shop\.boxes\.LIMIT now"):
        from shop.old import MOST
    assert MOST == 7
    with pytest.raises(ImportError):
        from shop.old import other  # noqa: F401


def test_former_members_and_parameters_work_beside_those_of_today(shop) -> None:
    rows = ("Box.size -> Box.width", "Box.add -> Box.put", "Box.text -> shop.adapters.describe")
    rows += ("Box.half -> shop.adapters.half", "Box(size) -> width", "Box.put(one) -> item", "Box.of(size) -> width")
    shop("\n".join(f"shop.boxes:{row}" for row in rows))
    from shop.boxes import Box

    assert "shop.adapters" not in sys.modules
    box = Box(size=3)
    assert (box.size, box.put(one=4), box.add(item=4), box.text()) == (3, (3, 4), (3, 4), "3 wide")
    box.size = 4
    assert (box.width, box.half) == (4, 2)
    box.half = 5
    assert box.width == 10

    class Crate(Box):
        pass

    assert type(Crate.of(size=1)) is Crate
    with pytest.raises(TypeError):
        box.put(other=4)


def test_a_renamed_dataclass_field_is_read_assigned_and_replaced_by_its_former_name(shop) -> None:
    shop("shop.boxes:Lid.size -> Lid.width\nshop.boxes:Lid(size) -> width")
    from shop.boxes import Lid

    lid = Lid(size=3)
    assert lid.size == 3
    lid.size = 4
    assert lid.width == 4
    assert dataclasses.replace(lid, size=5) == Lid(5)


def test_no_new_member_takes_a_former_name(shop) -> None:
    shop("shop.boxes:Box.put -> Box.of")
    with pytest.raises(ImportError, match=r"Box\.put is a former name"):
        importlib.import_module("shop.boxes")


def test_a_module_that_moved_is_run_by_its_former_path() -> None:
    assert "usage: python -m simulator.collectives.runtime_fit" in python("-m", "simulator.runtime_fit")


COUNT_WRAPPERS = """
import atexit, gc, types
atexit.register(lambda: print("wrappers:", sum(
    type(each) is types.FunctionType and "former_parameters" in vars(each) for each in gc.get_objects()
)))
"""


@pytest.mark.parametrize(
    ("command", "is_own"),
    [
        ((str(Path(sys.executable).with_name("muster-scheduler")), "run", "--help"), True),
        (("-m", "scheduler.programs.service.cli", "run", "--help"), True),
        (("-c", "from scheduler.programs.service import cli; cli.main()", "run", "--help"), True),
        (
            ("-c", "import scheduler.programs.service.cli; scheduler.programs.service.cli.main(['run', '--help'])"),
            False,
        ),
    ],
)
def test_the_programs_run_without_wrappers(command, is_own: bool, tmp_path: Path, monkeypatch) -> None:
    (tmp_path / "sitecustomize.py").write_text(f"{COUNT_WRAPPERS}\natexit.register(__import__, 'scheduler.app')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    output = python(*command)
    assert "Usage:" in output and "Traceback" not in output
    assert (int(output.rpartition("wrappers:")[2]) == 0) == is_own


DOCUMENTED_IMPORTS = """
from scheduler import policies
from scheduler.gang import decision_machine, events
from scheduler.messages import refusal_messages
from scheduler.model import gangs, reasons, requests
from scheduler.placement import engine, scorings
from scheduler.placement.score import published
from scheduler.record import journals, ledger, logs, replays
from scheduler.snapshot import snapshots, topologies
from scheduler.core.model.gangs import Gang
from scheduler.inputs import policies as today
print(gangs.Gang is Gang, policies.load("muster") == today.load("muster"))
"""


def test_the_imports_of_the_python_reference_of_0_6_0_give_no_warning() -> None:
    assert python("-W", "error", "-c", DOCUMENTED_IMPORTS) == "True True\n"


@pytest.mark.parametrize("module", ["scheduler.cli", "scheduler.service.cli"])
def test_the_scheduler_starts_by_its_former_module_paths(module: str) -> None:
    assert python("-W", "error", "-m", module, "--help").startswith("Usage:")


FORMER_PROTOCOLS = """
import dra_driver, proto.dra.v1
from proto.dra.v1 import dra_v1_pb2
from dra_driver.protocols.dra.v1 import dra_v1_pb2 as today
print(dra_v1_pb2 is today, getattr(proto, "OWNER", None))
"""


@pytest.mark.parametrize("beside", ["the checkout", "nothing", "Google's package"])
def test_the_protocols_are_found_under_proto_and_hide_no_other_package(beside: str, tmp_path: Path) -> None:
    """Muster is installed as links to its packages, without the checkout."""
    for name in former_names.PACKAGES:
        (tmp_path / name).symlink_to(ROOT / name)
    if beside == "Google's package":
        (tmp_path / "proto").mkdir()
        (tmp_path / "proto/__init__.py").write_text("OWNER = 'Google'")
    first = [] if beside == "nothing" else [str(ROOT)]
    path = f"import sys; sys.path[:] = {first} + [each for each in sys.path if each != {str(ROOT)!r}]"
    owner = "Google" if beside == "Google's package" else None
    assert python("-W", "ignore", "-c", path + FORMER_PROTOCOLS, cwd=tmp_path) == f"True {owner}\n"


def test_every_row_leads_to_something_of_today() -> None:
    table = former_names.FILE.read_text()
    update = former_rows.Update(table, former_rows.read_offered(), former_rows.read_tree(ROOT))
    outdated = set(update.rows()) ^ {line for line in table.splitlines() if line and not line.startswith("#")}
    assert (sorted(outdated), update.problems) == ([], []), "run: make former-names"


def test_rows_follow_a_move_of_files_and_names(tmp_path: Path) -> None:
    def git(*arguments: str) -> None:
        subprocess.run(["git", "-c", "user.name=a", "-c", "user.email=a@b", *arguments], cwd=tmp_path, check=True)

    package = tmp_path / "scheduler"
    (package / "kube").mkdir(parents=True)
    (package / "kube/boxes.py").write_text(BOXES)
    (package / "kube/shelves.py").write_text("class Shelf: ...\nLOST = 1\nKEPT = 2\n")
    git("init", "-q")
    git("add", ".")
    git("commit", "-qm", "release")
    git("tag", "release")
    git("mv", "scheduler/kube/boxes.py", "scheduler/cartons.py")
    git("commit", "-qm", "move")
    git("mv", "scheduler/cartons.py", "scheduler/crates.py")
    (package / "kube/shelves.py").write_text("KEPT = 2\n")
    (package / "racks.py").write_text("class Shelf: ...\n")
    table = "scheduler.box -> scheduler.kube.boxes\nscheduler.kube.boxes:MOST -> LIMIT\n"
    table += "scheduler.kube.shelves:Shelf.size -> Shelf.width\nscheduler.kube.shelves:Bin -> scheduler.kube.boxes.Box"
    offered = {"scheduler.kube.boxes": {"Box", "LIMIT"}, "scheduler.kube.shelves": {"Shelf", "LOST", "KEPT"}}
    tree = former_rows.read_tree(tmp_path)
    tree.renames = former_rows.read_renames(tmp_path, "release")
    update = former_rows.Update(table, offered, tree)
    assert update.rows() == [
        "scheduler.box -> scheduler.crates",
        "scheduler.crates:MOST -> LIMIT",
        "scheduler.kube.boxes -> scheduler.crates",
        "scheduler.kube.shelves:Bin -> scheduler.crates.Box",
        "scheduler.kube.shelves:Shelf -> scheduler.racks.Shelf",
        "scheduler.racks:Shelf.size -> Shelf.width",
    ]
    assert update.problems == ["scheduler.kube.shelves:LOST"]
