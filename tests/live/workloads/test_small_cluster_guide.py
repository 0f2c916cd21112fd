"""The guide for 16 nodes, command by command, with the scheduler's default settings."""

import re
import sys
from collections.abc import Iterator

import pytest

from tests.deploy.installation_on_nodes import manuals
from tests.live import audit, sites
from tests.patience import patient
from tests.support import transcripts
from tests.testbed import clusters
from tests.testbed.fleet import presets
from tests.testbed.machine import process

PAGE = manuals.ROOT / "docs/guides/small-cluster.md"
FLEET = presets.Fleet("gpu", ((presets.Rack("hgx-h100", 16),),), presets.DEVICE_PLUGIN)
ESTIMATES = re.compile(r"\b[\d.]+ (s|min|h|GPU-\w+)\b( \d+ min)?")
"""Expected starts and lost work depend on how fast the commands follow each other."""


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start(())
        made.home.kubectl("delete", "deviceclasses", "--all")
        yield made
        print(audit.replayed(made.audit))


def run(site: sites.Site, command: str) -> str:
    if command.startswith("kubectl muster "):
        command = command.replace("kubectl muster", f"{sys.executable} -m scheduler.kubectl.cli")
        command += f" --server https://127.0.0.1:{site.webhook_port} --ca {site.home.authority.ca}"
    print(f"$ {command}")
    print(printed := manuals.run(command.replace("--timeout=5m", f"--timeout={patient(40):.0f}s"), site.home))
    return printed


def wait_for_output(site: sites.Site, command: str) -> None:
    shown = [ESTIMATES.sub("SOME", line) for line in transcripts.of(PAGE)[command]]
    for _ in process.until(patient(30), 3):
        printed = run(site, command)
        if not transcripts.missing(shown, ESTIMATES.sub("SOME", printed)):
            return
    pytest.fail(f"the page shows something else:\n$ {command}\n{printed}")


def test_the_commands_print_what_the_page_shows_and_evict_only_jobs(site: sites.Site) -> None:
    steps = PAGE.read_text().partition("## Clean up")[0].replace("\\\n", "")
    try:
        for language, block in re.findall(r"^```(sh|console)\n(.*?)^```$", steps, re.M | re.S):
            if language == "console":
                wait_for_output(site, block.splitlines()[0].removeprefix("$ "))
            else:
                run(site, block)
        evicted = "kubectl get events -A --field-selector reason=GangEvicted -o jsonpath={.items[*].metadata.namespace}"
        assert set(run(site, evicted).split()) == {"vision", "speech"}
    finally:
        run(site, "kubectl delete reservations.muster.dev --all")
        for command in manuals.commands(str(PAGE), "Clean up"):
            run(site, f"{command} --timeout=5m")
