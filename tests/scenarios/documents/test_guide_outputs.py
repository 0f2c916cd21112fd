"""The tables that the guides show are what `kubectl get` prints after their examples are applied."""

import asyncio
import json
import re
from pathlib import Path

import pytest
import yaml

from scheduler.model import names
from tests.support import mock_clusters, scenarios

ROOT = Path(__file__).parents[3]
DEPLOY = ROOT / "deploy/scheduler"


def example(name):
    return list(yaml.safe_load_all((DEPLOY / f"examples/{name}.yaml").read_text()))


def shown(guide):
    """Return the command of a guide's table, and its rows by column. Empty cells are told by their position."""
    page = (ROOT / f"docs/guides/{guide}.md").read_text()
    [block] = re.findall(r"^```console\n(.*?)^```$", page, re.M | re.S)
    command, head, *lines = block.splitlines()
    columns = [column for column in re.finditer(r"\S+ *", head) if column.group() != "AGE"]
    return command, [
        {each.group().strip(): line[each.start() :].partition(" ")[0] for each in columns} for line in lines
    ]


def cell(item, path):
    if condition := re.fullmatch(r'\.status\.conditions\[\?\(@\.type=="(\w+)"\)\]\.(\w+)', path):
        return next(each[condition[2]] for each in item["status"]["conditions"] if each["type"] == condition[1])
    for key in path.split(".")[1:]:
        item = item.get(key, {})
    return "" if item == {} else item if isinstance(item, str) else json.dumps(item)


def table(items, columns):
    ordered = sorted(items, key=lambda item: item["metadata"]["name"])
    return [{name: cell(item, path) for name, path in columns.items() if name != "AGE"} for item in ordered]


@pytest.mark.parametrize(("guide", "file"), [("teams", "tenants"), ("tuning", "scoring-policy")])
def test_the_objects_of_a_guide_are_listed_as_it_shows(tmp_path, monkeypatch, guide, file):
    command, rows = shown(guide)
    storage = f"{command.split()[-1]}.muster.dev"
    definitions = yaml.safe_load_all((DEPLOY / "document-crds.yaml").read_text())
    [version] = next(each for each in definitions if each["metadata"]["name"] == storage)["spec"]["versions"]
    columns = {"NAME": ".metadata.name"}
    columns |= {each["name"].upper(): each["jsonPath"] for each in version["additionalPrinterColumns"]}

    async def play(cluster):
        for item in example(file):
            cluster.create(storage, item)
        await asyncio.sleep(7)
        assert table(cluster.of(storage), columns) == rows

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=4")


def test_the_job_of_the_topology_guide_runs_in_the_rack_that_it_shows(tmp_path, monkeypatch):
    command, rows = shown("topology")
    columns = dict(each.split(":") for each in command.partition("custom-columns=")[2].split(","))
    [job] = example("job")
    level = job["spec"]["template"]["metadata"]["annotations"][names.REQUIRED_LEVEL]

    async def play(cluster):
        for index, node in enumerate(scenarios.nodes(cluster)):
            labels = {"muster.dev/block": "block-1", "muster.dev/rack": f"rack-{(index + 2) // 4}"}
            cluster.patch("nodes", node, {"metadata": {"labels": labels}})
        await asyncio.sleep(5)
        cluster.submit(mock_clusters.Gang(job["metadata"]["name"], "job", job["spec"]["parallelism"], 8, level=level))
        await asyncio.sleep(10)
        assert table(cluster.of(mock_clusters.RECORDS), columns) == rows

    scenarios.run(tmp_path, monkeypatch, play, "hgx-h100=6")
