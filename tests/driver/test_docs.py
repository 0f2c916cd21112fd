"""The manual agrees with the driver: device classes, examples, settings of sharing."""

import itertools
import re
from pathlib import Path

import yaml

from dra_driver.claims import allocated_claims, device_configs
from scheduler.core.model.machine_models import gpu_models

TOP = Path(__file__).parents[2]
PAGE = (TOP / "docs/reference/devices.md").read_text()


def table(heading: str) -> list[list[str]]:
    """Return the rows of the first table below a heading, without its head."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    lines = itertools.dropwhile(lambda line: not line.startswith("|"), section.splitlines())
    rows = list(itertools.takewhile(lambda line: line.startswith("|"), lines))
    return [[cell.strip() for cell in row.strip("|").split("|")] for row in rows[2:]]


def test_each_device_class_stands_in_the_table_and_each_example_exists() -> None:
    classes = [
        item["metadata"]["name"] for item in yaml.safe_load_all((TOP / "deploy/driver/classes.yaml").read_text())
    ]
    rows = table("Device classes")
    assert sorted(row[0].strip("`") for row in rows if ".muster.dev" in row[0]) == sorted(classes)
    examples = {path.name for path in (TOP / "deploy/driver/examples").glob("*.yaml")}
    assert {row[2].strip("`") for row in rows if row[2].endswith(".yaml`")} == examples


def test_the_configuration_of_sharing_is_one_that_the_driver_takes() -> None:
    (text,) = re.findall(r"```yaml\n# \S+\n( +config:.*?)```", PAGE, re.DOTALL)
    (given,) = yaml.safe_load(text)["config"]
    parameters = given["opaque"]["parameters"]
    decoded = device_configs.decode(allocated_claims.Opaque("config", "FromClaim", ("half",), parameters))
    assert decoded.sharing is not None and decoded.sharing.mps is not None


def test_the_names_of_products_are_those_that_the_driver_publishes() -> None:
    for name, model in gpu_models.PRODUCTS.items():
        assert f"| `{name}` | `{model.name}` |" in PAGE


def test_the_guide_quotes_every_example_as_it_is() -> None:
    quoted = re.findall(r"```yaml\n# (deploy/\S+)\n(.*?)```", (TOP / "docs/guides/devices.md").read_text(), re.DOTALL)
    assert {TOP / name for name, _ in quoted} == set((TOP / "deploy/driver/examples").glob("*.yaml"))
    assert [name for name, text in quoted if text not in (TOP / name).read_text()] == []
