"""The sources in proto/ and the code that is generated from them."""

import re
import tomllib
from pathlib import Path

from dra_driver.protocols import generate

ROOT = Path(__file__).parents[2]
GENERATED = [path for folder in generate.FOLDERS for path in (ROOT / folder).rglob("*_pb2.py")]


def test_the_generated_code_is_not_stale() -> None:
    changed = set(generate.checksums().splitlines()) ^ set((ROOT / generate.SUMS).read_text().splitlines())
    assert sorted({line.split()[1] for line in changed}) == [], "run: make protos"


def test_all_generated_code_has_its_source_in_proto() -> None:
    assert sorted(path.stem for path in GENERATED) == sorted(f"{path.stem}_pb2" for path in generate.sources())


def test_the_code_is_no_newer_than_the_oldest_protobuf_that_muster_allows() -> None:
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
    [allowed] = {each.partition(">=")[2] for extra in extras.values() for each in extra if each.startswith("protobuf")}
    [generated] = {re.findall(r"Protobuf Python Version: (\S+)", path.read_text())[0] for path in GENERATED}
    assert tuple(map(int, generated.split("."))) <= tuple(map(int, allowed.split(".")))
