"""An installation of Muster, as the stories of this folder ask it and remove it."""

import shlex
import shutil
import sys

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import claims
from scheduler.programs.installation import chart_defaults
from tests.deploy.chart.releases import SPACE, helm
from tests.deploy.installation_on_nodes import gangs, hardware, manuals
from tests.deploy.installation_on_nodes.bystanders import listed
from tests.patience import patient
from tests.testbed import clusters, crds

CHART = str(manuals.ROOT / "deploy/chart")
TIMEOUT = "--timeout", f"{patient(200):.0f}s"


def kubectl_muster(home: clusters.Cluster, words: str) -> str:
    """Run a command of the plugin, which has to end with 0."""
    return manuals.run(f"{shlex.quote(sys.executable)} -m scheduler.kubectl.cli {words}", home)


def drivers(home: clusters.Cluster) -> dict[str, JsonDict]:
    """Return the pods of Muster's driver on real nodes."""
    pods = listed(home, "pods", "-n", SPACE, "-l", f"app.kubernetes.io/name={hardware.DRIVER}")
    return {pod["spec"]["nodeName"]: pod for pod in pods if pod["spec"].get("nodeName") in home.nodes}


def remove_muster(home: clusters.Cluster) -> None:
    """Leave nothing of Muster and its gangs, wherever the story has ended."""
    home.kubectl("-n", gangs.TEAM, "delete", "jobs", "--all", "--wait=false")
    if drivers(home):  # without them the pods can't end
        gangs.until("the gangs are gone", lambda: not gangs.pods(home))
    helm(home, "uninstall", "muster", "--ignore-not-found", "--no-hooks")
    home.kubectl("-n", gangs.TEAM, "delete", "pods", "--all", "--force")
    crds.delete(home, *chart_defaults.DEFINITIONS)
    home.kubectl("delete", "--ignore-not-found", "--wait=false", "namespace", SPACE, gangs.TEAM)
    gangs.until(
        "the namespaces are gone", lambda: not home.kubectl("get", "--ignore-not-found", "namespace", SPACE, gangs.TEAM)
    )
    for name, node in home.nodes.items():
        home.kubectl("delete", "resourceslices", f"--field-selector=spec.nodeName={name}")
        shutil.rmtree(node.root / "plugins" / claims.DRIVER, ignore_errors=True)
