"""What `muster-sim tune` writes applies as it is: Helm renders it, and the scheduler starts with those settings."""

import json
import subprocess
from pathlib import Path

import pytest
import yaml

from scheduler.inputs import policies
from scheduler.programs.service import app, cli
from tests.simulator import command_line
from tests.simulator.planning.small_fleet import FLEET
from tests.testbed import build
from tools import manifests

pytestmark = pytest.mark.testbed

DAY = [(0, 10, 8), (0, 10, 4), (1, 1, 8), *((2, 1, 1) for _ in range(4))]
"""Hour, run time in hours and GPUs: in fifo the third job holds up the short ones."""


def rendered(values: Path) -> dict[tuple[str, str], dict]:
    argv = [str(build.binary("helm")), "template", "muster", str(manifests.CHART), "--kube-version", "v1.37.0"]
    done = subprocess.run([*argv, "-f", str(values)], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return {(item["kind"], item["metadata"]["name"]): item for item in yaml.safe_load_all(done.stdout) if item}


def test_the_scheduler_starts_with_the_tuned_values(tmp_path, monkeypatch):
    rows = [
        f"d{day}j{n},{day * 86_400 + hour * 3600 + n},{hours * 3600},{gpus}"
        for day in range(6)
        for n, (hour, hours, gpus) in enumerate(DAY)
    ]
    monkeypatch.chdir(tmp_path)
    Path("jobs.csv").write_text("\n".join(["name,submit_s,duration_s,gpus", *rows]))
    Path("fleet.yaml").write_text(FLEET)
    options = ("--fleet", "fleet.yaml", "--queue", "fifo", "--workers", 1, "--json", "--out", "tuned")
    code, out, err = command_line.call("tune", "jobs.csv", *options)
    assert code == 0, err
    tuned = json.loads(out)

    objects = rendered(Path("tuned/values.yaml"))
    pod = objects["Deployment", "muster-scheduler"]["spec"]["template"]
    [container] = pod["spec"]["containers"]
    [mount] = (each["mountPath"] for each in container["volumeMounts"] if each["name"] == "documents")
    for name, text in objects["ConfigMap", "muster-documents"]["data"].items():
        Path(name).write_text(text)
    for variable in container["env"]:
        monkeypatch.setenv(variable["name"], variable.get("value", "from-the-pod"))
    started = []

    async def start(settings):
        started.append(settings)

    monkeypatch.setattr(app, "main", start)
    monkeypatch.setattr(cli.logs, "to_stderr", lambda level: None)
    assert cli.main(["run", *(argument.replace(mount, str(tmp_path)) for argument in container["args"])]) == 0
    [live] = started
    wanted = tuned["settings"]
    assert (live.queue, live.patience, live.least_bandwidth) == tuple(
        wanted[name] for name in ("queue", "patience_s", "least_bandwidth")
    )
    assert live.queue != "fifo"
    assert policies.load(live.policy).model_dump(by_alias=True, mode="json") == tuned["policy"]

    values = yaml.safe_load(Path("tuned/values.yaml").read_text())
    values["scheduler"]["documents"]["policy"]["spec"]["pods"]["weights"]["bandwidth"] = 123
    Path("next.yaml").write_text(yaml.safe_dump(values))
    again = rendered(Path("next.yaml"))["Deployment", "muster-scheduler"]["spec"]["template"]
    assert again == pod, "the file is read again when it changes, so the pods stay"
