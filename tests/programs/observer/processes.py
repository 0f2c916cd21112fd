"""Runs the observer and the plugin as processes of this machine, against a real cluster."""

import asyncio
import json
import sys
import urllib.request

from scheduler.programs.installation import observer_findings
from tests.deploy.chart.releases import SPACE
from tests.kubectl import plugin
from tests.patience import patient
from tests.testbed.machine import ports
from tests.testbed.parts import image, kubeconfig
from tools import manifests

NAME, CHART = observer_findings.NAME, str(manifests.CHART)


def command(home, folder, health_port):
    token = home.kubectl("-n", SPACE, "create", "token", NAME).strip()
    config = kubeconfig.write(home.folder / "observer.kubeconfig", home.server, home.authority.ca, token)
    options = f"--kubeconfig={config}", f"--folder={folder}", "--host=127.0.0.1", f"--health-port={health_port}"
    return [sys.executable, "-m", "scheduler.programs.service.cli", "observe", *options]


def start(home, folder):
    port = ports.one()

    def ready():
        with urllib.request.urlopen(f"http://127.0.0.1:{port}/readyz", timeout=5):
            return True

    return home.parts.start(NAME, command(home, folder, port), ready=ready, deadline_s=patient(60))


def pod_spec(seconds, gpus=0, **more):
    container = {"name": "main", "image": image.TEST, "imagePullPolicy": "Never", "args": ["run", str(seconds)]}
    limits = {"resources": {"limits": {"nvidia.com/gpu": gpus}}} if gpus else {}
    return {"containers": [container | limits], "restartPolicy": "Never", **more}


def create(home, kind, name, spec, **metadata):
    item = {"apiVersion": "v1" if kind == "Pod" else "batch/v1", "kind": kind, "metadata": {"name": name, **metadata}}
    home.kubectl("create", "-f", "-", stdin=json.dumps(item | {"spec": spec}))


def muster(home, *words):
    return asyncio.run(plugin.call(*words, "--kubeconfig", home.kubeconfig))
