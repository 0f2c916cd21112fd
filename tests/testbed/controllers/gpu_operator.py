"""The GPU Operator's upgrade state machine with its own pod filter, and the claims of its validator and DCGM exporter."""

import json
import re
import shutil
from pathlib import Path

import yaml

from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from tests.testbed import versions
from tests.testbed.controllers import controller, copied_modules
from tests.testbed.machine import process

NAME, PROGRAM = "gpu-operator", "upgrades"
MAIN = versions.HARNESS / NAME / "main.go"
IMPORTS = """package main
import (
    "context"
    "strings"
    corev1 "k8s.io/api/core/v1"
    resourcev1 "k8s.io/api/resource/v1"
    "k8s.io/apimachinery/pkg/types"
    ctrl "sigs.k8s.io/controller-runtime"
    "sigs.k8s.io/controller-runtime/pkg/client"
)
"""


def _add_program(source: Path) -> None:
    """Put our program beside the Operator's pod filter, which cannot be imported because it is in a package `main`."""
    files = ("cmd/gpu-operator/main.go", "controllers/nodelabeling_controller.go")
    text = "".join((source / name).read_text() for name in files)
    functions = re.findall(r"(?ms)^func (?:gpuPodSpecFilter|PodHasNVIDIAGPUClaim)\(.*?^}\n", text)
    constants = re.findall(r"(?m)^const NVIDIAGPUDRADriverName .*\n", text)
    folder = source / "cmd" / PROGRAM
    (folder / "filter.go").write_text("".join((IMPORTS, *constants, *functions)).replace("controllers.", ""))
    shutil.rmtree(source / "vendor", ignore_errors=True)


MODULE = copied_modules.Module(NAME, "github.com/NVIDIA/gpu-operator", (PROGRAM,), "manifests", _add_program, MAIN)


def start_upgrades(home: controller.Cluster, namespace: str, policy: JsonObject) -> process.Process:
    """Start the state machine for the driver's DaemonSet in a namespace. `policy` is the value `driver.upgradePolicy`."""
    argv = [str(MODULE.folder() / PROGRAM), namespace, json.dumps(policy)]
    return home.parts.start(NAME, argv, env={"KUBECONFIG": str(home.kubeconfig)})


def claim_template(state: str, namespace: str) -> JsonDict:
    """Render the ResourceClaimTemplate of one of the Operator's parts, such as ``dra-validation`` or ``dcgm-exporter``."""
    text = (MODULE.folder() / "manifests" / f"state-{state}" / "0400_resourceclaimtemplate.yaml").read_text()
    text = re.sub(r"(?s)\{\{- if ne [^}]*\}\}(.*?)\{\{- else \}\}.*?\{\{- end \}\}", r"\1", text)
    text = text.replace("{{ .ResourceClaimAPIVersion }}", "resource.k8s.io/v1").replace("{{ .Namespace }}", namespace)
    template: JsonDict = yaml.safe_load(text)
    return template
