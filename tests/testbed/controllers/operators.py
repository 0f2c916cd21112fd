"""Kubeflow's MPI operator, training operator and Trainer, and KubeRay: their controllers, CRDs and RBAC rules, without webhooks.

``harness/operators/main.go`` says how the program differs from the released ones.
"""

import asyncio
import json
from dataclasses import dataclass
from typing import Any

from scheduler.common.apiserver import client
from tests.testbed import build
from tests.testbed.controllers import controller, manifests
from tests.testbed.machine import process


@dataclass(frozen=True, slots=True)
class Project:
    """The kustomization that installs an operator, its flags, and the objects that are left out.

    With `bases`, the kustomization is written here, because the project's own would download other projects.
    """

    kustomization: str
    flags: tuple[str, ...] = ()
    without: tuple[str, ...] = ()
    bases: tuple[str, ...] = ()


RULES = "x-kubernetes-validations"
TRAINING_KINDS = ("pytorchjob", "tfjob", "jaxjob", "xgboostjob", "paddlejob")
PROJECTS = {
    "mpi-operator": Project("manifests/overlays/standalone"),
    "training-operator": Project(
        "manifests/overlays/standalone",
        tuple(f"--enable-scheme={kind}" for kind in TRAINING_KINDS),
        without=("mpijobs.kubeflow.org",),  # the MPI operator has another version under that name
    ),
    "trainer": Project("manifests/testbed", bases=("../base/crds", "../base/rbac", "../base/manager")),
    "kuberay": Project("config/default", without=("raycronjobs.ray.io",)),
}


def start(name: str, home: controller.Cluster, *flags: str) -> process.Process:
    """Install and start an operator. It has no probe: objects that come before it has synced are reconciled after that."""
    project, folder = PROJECTS[name], home.folder / name
    if not (folder / "kubeconfig").exists():
        folder.mkdir(exist_ok=True)
        asyncio.run(_install(home, name))
    argv = [str(build.operators_program()), name, *project.flags, *flags]
    return home.parts.start(name, argv, env={"KUBECONFIG": str(folder / "kubeconfig")})


async def _install(home: controller.Cluster, name: str) -> None:
    project = PROJECTS[name]
    folder = build.operators_program().parent / name / project.kustomization
    if project.bases and not (folder / "kustomization.yaml").exists():
        folder.mkdir(exist_ok=True)
        (folder / "kustomization.yaml").write_text(json.dumps({"namespace": "kube-system", "resources": project.bases}))
    objects = manifests.of_part(folder)
    objects = [_without_pod_schemas(each) for each in objects if each["metadata"]["name"] not in project.without]
    async with await client.Client.connect(home.kubeconfig) as api:
        await controller.install(api, home, home.folder / name, objects)


def _without_pod_schemas(value: Any) -> Any:
    """Return a CRD that takes any pod spec. These schemas are megabytes, on which the API server spends many seconds."""
    if isinstance(value, list):
        return list(map(_without_pod_schemas, value))
    if not isinstance(value, dict):
        return value
    if "containers" in (value.get("properties") or ()):
        return {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    if RULES in value:  # one that reads a pod spec does not compile without its schema
        value = value | {RULES: [each for each in value[RULES] if ".template.spec.template.spec" not in each["rule"]]}
    return {key: _without_pod_schemas(inner) for key, inner in value.items()}
