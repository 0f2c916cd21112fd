"""Nodes with stand-in GPUs for a driver that is installed by its own manifests.

A policy of the API server gives the driver's pods the stand-in in place of the host's root, so the manifests stay as they
are.
"""

import contextlib
import json
import shutil
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from scheduler.core.model.machine_models import catalog
from tests.driver.hardware import library, machine, state, sysfs
from tests.testbed import clusters

DRIVER = "muster-dra-driver"
SEEN = "/var/lib/kubelet/stand-in"
"""Where a node has its stand-in."""
MOUNTED = "/stand-in"
LABEL = "feature.node.kubernetes.io/pci-10de.present"

PATCH = f"""Object{{spec: Object.spec{{
  volumes: [
    Object.spec.volumes{{name: "host", hostPath: Object.spec.volumes.hostPath{{path: "{SEEN}/host"}}}},
    Object.spec.volumes{{name: "dev", hostPath: Object.spec.volumes.hostPath{{path: "{SEEN}/host/dev"}}}},
    Object.spec.volumes{{name: "stand-in", hostPath: Object.spec.volumes.hostPath{{path: "{SEEN}"}}}}
  ],
  containers: [Object.spec.containers{{
    name: "driver",
    env: [
      Object.spec.containers.env{{name: "MUSTER_HOST_ROOT", value: "{SEEN}/host"}},
      Object.spec.containers.env{{name: "MUSTER_NVML_STATE", value: "{MOUNTED}/nvml.state"}},
      Object.spec.containers.env{{name: "LD_LIBRARY_PATH", value: "{MOUNTED}/library"}}
    ],
    volumeMounts: [Object.spec.containers.volumeMounts{{name: "stand-in", mountPath: "{MOUNTED}"}}]
  }}]
}}}}"""

POLICY = {
    "failurePolicy": "Fail",
    "reinvocationPolicy": "Never",
    "matchConstraints": {
        "resourceRules": [{"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}],
        "objectSelector": {"matchLabels": {"app.kubernetes.io/name": DRIVER}},
    },
    "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": PATCH}}],
}


def install(home: clusters.Cluster, model: str = "hgx-h100") -> None:
    """Give each real node a machine of this model, and the label by which node feature discovery marks it."""
    for name, node in home.nodes.items():
        folder = node.root / "stand-in"
        built = catalog.build_node_of_model(model, name)
        sysfs.render(built, folder / "host")
        machine.render(built, folder)
        shutil.copytree(library.folder(), folder / "library")
        home.kubectl("label", "node", name, f"{LABEL}=true")
    _mutate(home, "stand-in", POLICY)


@contextlib.contextmanager
def absent(home: clusters.Cluster) -> Iterator[None]:
    """Undo `install` for a while: the nodes have no GPU label, and a driver sees their own root."""
    home.kubectl("delete", "mutatingadmissionpolicybinding", "stand-in")
    home.kubectl("label", "node", *home.nodes, f"{LABEL}-")
    try:
        yield
    finally:
        _mutate(home, "stand-in", POLICY)
        home.kubectl("label", "node", *home.nodes, f"{LABEL}=true")


def nvml_state(home: clusters.Cluster, node: str) -> Path:
    """Return the file in which a node's stand-in keeps its GPUs."""
    return home.nodes[node].root / "stand-in" / "nvml.state"


@dataclass(frozen=True, slots=True)
class Gpu:
    """The settings of a GPU that a driver can change; `instances` has UUID and first slice of each MIG instance."""

    mig_mode: tuple[int, int]
    compute_mode: int
    instances: tuple[tuple[str, int], ...]


def gpus(path: Path) -> list[Gpu]:
    """Return the GPUs of a stand-in as they are now."""
    with state.changed(path) as nvml:
        return [
            Gpu(
                (row.mig_current, row.mig_pending),
                row.compute_mode,
                tuple((each.uuid.decode(), each.start) for each in row.instance if each.used),
            )
            for row in nvml.gpu[: nvml.gpus]
        ]


def halve(path: Path, gpu: int, busy: bool) -> None:
    """Cut a GPU into two instances of 3g.40gb as another program would; if `busy`, a process runs in the first.

    The library gives no instance such a UUID, so one that is removed and made again differs.
    """
    machine.set_mig_mode(path, gpu, True)
    with state.changed(path) as nvml:
        row = nvml.gpu[gpu]
        [profile] = [each for each in row.profile if each.name == b"MIG 3g.40gb"]
        for number, start in enumerate(profile.starts[: profile.places]):
            uuid = f"MIG-f0f0f0f0-{gpu:04x}-4000-8000-{number:012x}".encode()
            row.instance[number] = state.Instance(1, profile.id, start, profile.width, 0, profile.number, uuid)
        if busy:
            row.process[0], row.processes = state.Process(pid=4242, gi=0, bytes=1 << 30), 1


def _mutate(home: clusters.Cluster, name: str, policy: dict[str, Any]) -> None:
    """Have the API server change objects as a MutatingAdmissionPolicy says."""
    for kind, spec in (
        ("MutatingAdmissionPolicy", policy),
        ("MutatingAdmissionPolicyBinding", {"policyName": name}),
    ):
        version = "admissionregistration.k8s.io/v1"
        obj = {"apiVersion": version, "kind": kind, "metadata": {"name": name}, "spec": spec}
        home.kubectl("apply", "-f", "-", stdin=json.dumps(obj))


KEPT = "[JSONPatch{op: 'add', path: '/spec/nodeSelector', value: {'muster.dev/testbed': 'real'}}]"


def keep_programs_real(home: clusters.Cluster, namespace: str) -> None:
    """Keep the pods of a namespace off simulated nodes, where they would only seem to run; DaemonSets know their nodes."""
    resources = {"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"], "operations": ["CREATE"]}
    place = {"matchLabels": {"kubernetes.io/metadata.name": namespace}}
    alone = "!object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'DaemonSet')"
    spec = {
        "failurePolicy": "Fail",
        "reinvocationPolicy": "Never",
        "matchConstraints": {"resourceRules": [resources], "namespaceSelector": place},
        "matchConditions": [{"name": "chooses-its-node", "expression": alone}],
        "mutations": [{"patchType": "JSONPatch", "jsonPatch": {"expression": KEPT}}],
    }
    _mutate(home, "kept-real", spec)
