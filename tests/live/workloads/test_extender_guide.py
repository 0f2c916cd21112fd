"""The guide to the extender, command by command. The chart's kube-scheduler runs as a process, not as a pod."""

from collections.abc import Iterator

import pytest
import yaml

from scheduler.core.model import names
from tests.deploy.installation_on_nodes import manuals
from tests.live import sites
from tests.patience import patient
from tests.testbed import clusters
from tests.testbed.fleet import presets
from tests.testbed.parts import kubeconfig

PAGE = "docs/guides/extender.md"
FLEET = presets.Fleet("gpu", ((presets.Rack("hgx-h100", 4),),), presets.DEVICE_PLUGIN)


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    with sites.temporary(set_up_cluster, FLEET) as made:
        made.start((), "--preempt=execute")
        made.schedule_alone()
        yield made


def follow(site: sites.Site, title: str) -> None:
    for command, shown in manuals.session(PAGE, title):
        printed = manuals.run(command.replace("--timeout=5m", f"--timeout={patient(40):.0f}s"), site.home)
        assert shown is None or printed.split() == shown.split(), command


def start_second_scheduler(site: sites.Site) -> None:
    """Run kube-scheduler with the account and the configuration that the guide's command renders."""
    home, name = site.home, names.KUBE_SCHEDULER
    [upgrade] = manuals.commands(PAGE, "Set up the extender")
    render = upgrade.replace("upgrade", "template").replace("--reset-then-reuse-values", "")
    render += f" --kube-version 1.{home.kubernetes.minor}.0 --show-only templates/scheduler/kube-scheduler.yaml"
    items = [item for item in yaml.safe_load_all(manuals.run(render, home)) if item["kind"] != "Deployment"]
    objects, config = home.folder / f"{name}-objects.yaml", home.folder / f"{name}.yaml"
    objects.write_text(yaml.safe_dump_all(items))
    home.kubectl("apply", "-f", str(objects))

    [settings] = (yaml.safe_load(item["data"]["scheduler.yaml"]) for item in items if item["kind"] == "ConfigMap")
    [local] = site.extenders()
    for entry in settings["extenders"]:
        entry.update(urlPrefix=local["urlPrefix"], tlsConfig=local["tlsConfig"])
    token = home.kubectl("-n", sites.SPACE, "create", "token", name).strip()
    account = kubeconfig.write(home.folder / f"{name}.kubeconfig", home.server, home.authority.ca, token)
    config.write_text(yaml.safe_dump(settings | {"clientConnection": {"kubeconfig": str(account)}}))
    home.parts.start(name, [home.control.bins["kube-scheduler"], f"--config={config}", "--secure-port=0"])


def test_the_commands_print_what_the_page_shows(site: sites.Site) -> None:
    try:
        follow(site, "See the problem")
        start_second_scheduler(site)
        follow(site, "See the effect")
    finally:
        site.home.parts.stop(names.KUBE_SCHEDULER)
        follow(site, "Clean up")
