"""Plays a day of jobs before the real recorder, clean or with untidy events, and plans capacity from the saved record."""

import json
import random
from collections.abc import Callable
from pathlib import Path

from scheduler.core.model import names
from scheduler.kubectl import record_files
from tests.programs.observer import clusters
from tests.simulator import command_line

GATED = {"schedulingGates": [{"name": names.GATE}]}
GOAL = "wait p90 < 2min"
STEP_S, STEPS = 300, 12

MISTAKES = {
    "too-big": {"pods": 9},
    "ten-gpus": {"pods": 1, "gpus": 10},
    "wants-a100": {"pods": 1, "nodeSelector": {"nvidia.com/gpu.product": "NVIDIA-A100-SXM4-80GB"}},
    "rack-of-three": {"pods": 3, "notes": {names.PREFIX + "required-level": "rack"}},
    "typo-level": {"pods": 2, "notes": {names.PREFIX + "required-level": "racks"}},
}
"""Jobs that Muster rejects on four nodes in two racks."""


class Day:
    """A cluster that starts jobs of one node in order, in steps of five minutes. `events` has what else happens in a step."""

    def __init__(self, folder: Path, seed: int = 0) -> None:
        folder.mkdir()
        self.folder, self.dice = folder, random.Random(seed)
        self.cluster = clusters.Cluster(folder, settings={"preempt": "execute"})
        self.cluster.accepted("tenants", "ml", quotas=[{"nominal": "100%"}])
        self.events: list[tuple[int, Callable[[], object]]] = []
        self.nodes = list(clusters.RACKS)
        self._waiting: list[tuple[str, int]] = []
        self._running: dict[str, tuple[str, int]] = {}

    def at(self, step: int, event: Callable[..., object], *arguments: object) -> Day:
        self.events.append((step, lambda: event(*arguments)))
        return self

    def save(self) -> Path:
        """Play until all jobs have ended, and return the saved record."""
        cluster, step = self.cluster.start(), 0
        while step < STEPS or self._waiting or self._running:
            cluster.at(step * STEP_S)
            for node in [node for node, (_, last) in self._running.items() if last == step]:
                cluster.finish(self._running.pop(node)[0])
            for _, event in (each for each in self.events if each[0] == step):
                event()
            for number in range(self.dice.randint(2, 3) if step < STEPS else 0):
                cluster.job(name := f"work-{step}-{number}", 1, **GATED)
                self._waiting.append((f"{name}-0", 2))
            cluster.at(cluster.now)
            for node in [node for node in self.nodes if node not in self._running][: len(self._waiting)]:
                pod, steps = self._waiting.pop(0)
                cluster.ungate(pod).bind(**{pod: node})
                self._running[node] = pod, step + steps
            step += 1
        record_files.save(cluster.at(step * STEP_S).files(), self.folder / "saved")
        return self.folder / "saved"

    def phase(self, name: str, phase: str) -> None:
        """Write a job's GangPlacement, as the scheduler does."""
        metadata = {"namespace": "ml", "name": f"job-{name}"}
        self.cluster.put("gangplacements", {"metadata": metadata, "status": {"phase": phase}})

    def submit(self, name: str, phase: str = "", **job: object) -> None:
        """Submit a job that does not start. Without a `phase`, it is recorded as earlier releases did."""
        self.cluster.job(name, **(job or MISTAKES[name]), **GATED).at(self.cluster.now)
        if phase:
            self.phase(name, phase)

    def withdraw(self, name: str) -> None:
        """Delete a job pod by pod. Meanwhile, the scheduler reports that pods are missing."""
        has_phase = ("/gangplacements", "ml", f"job-{name}") in self.cluster.objects
        for index in range(self.cluster.get("jobs", name)["spec"]["parallelism"]):
            self.cluster.at(self.cluster.now).delete("pods", f"{name}-{index}")
            if has_phase:
                self.phase(name, "Waiting")
        self.cluster.delete("jobs", name).delete("gangplacements", *[f"job-{name}"] * has_phase)

    def add_node(self, name: str, rack: str = "b") -> None:
        self.cluster.put("nodes", clusters.node(name, rack))
        self.nodes.append(name)

    def remove_node(self, name: str) -> None:
        self.cluster.delete("nodes", name)
        self.nodes.remove(name)

    def replace_node(self, name: str) -> None:
        """Replace a node with 20 seconds of overlap. Its job is taken to continue, so that the demand stays the same."""
        self.add_node(f"{name}-v2", clusters.RACKS[name])
        self.cluster.at(self.cluster.now + 20)
        self.remove_node(name)
        if name in self._running:
            self._running[f"{name}-v2"] = self._running.pop(name)

    def set_ready(self, name: str, status: str) -> None:
        self.cluster.change("nodes", name, lambda node: node["status"]["conditions"][0].update(status=status))

    def rename_tenant(self) -> None:
        self.cluster.delete("tenants", "ml").accepted("tenants", "learning", quotas=[{"nominal": "100%"}])
        labels = {names.TENANT: "learning"}
        self.cluster.put("namespaces", {"metadata": {"name": "ml", "labels": labels}})

    def restart_observer(self, down_s: int) -> None:
        self.cluster.stop().at(self.cluster.now + down_s).start()


class Plan:
    """The answer of ``muster-sim plan`` for a record."""

    def __init__(self, record: Path, *options: str) -> None:
        arguments = ("--goal", GOAL, "--grow", "hgx-h100", "--draws", "0", "--workers", "1", "--json", *options)
        code, out, err = command_line.call("plan", record, *arguments)
        assert code == 0, err
        self.json = json.loads(out)
        self.answer = next(each for each in self.json["answers"] if each.startswith(GOAL))
        self.trusted = self.json["calibration"]["trusted"]

    def notes(self, *words: str) -> bool:
        """Return whether one note has all the words."""
        return any(all(word in note for word in words) for note in self.json["notes"])
