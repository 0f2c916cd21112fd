"""Users' text stays text in spreadsheets, because one function writes every CSV file."""

import re
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
WRITERS = re.compile(r"(?<!spreadsheets)\.(write|sink|to)_csv\(|csv\.(writer|DictWriter)\(")
ALLOWED = {
    "simulator/trace/spreadsheets.py",
    "simulator/trace/tables.py",
    "scheduler/programs/observer/records.py",
    "scheduler/kubectl/usage_views.py",
}
"""The table reader turns a workbook into CSV in memory. The observer and the plugin have no polars, and use `csv_cells`."""


def test_csv_files_are_written_in_one_place():
    packages = ("scheduler", "simulator", "dra_driver", "muster_gateway")
    files = (path for package in packages for path in (ROOT / package).rglob("*.py"))
    writing = {path.relative_to(ROOT).as_posix() for path in files if WRITERS.search(path.read_text(encoding="utf-8"))}
    assert writing == ALLOWED
