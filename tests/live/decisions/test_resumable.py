"""A program that checkpoints is moved between real kubelets, and continues where it was."""

import json
import re
from pathlib import Path

from scheduler.common.apiserver.json_objects import JsonDict
from scheduler.core.model import names
from tests.live import jobset_policies, teams, work
from tests.testbed import bodies

LONG_S = 90


def counter(folder: Path) -> JsonDict:
    """Return a resumable Job that saves its count in a folder which both nodes have."""
    volumes = [{"name": "checkpoints", "hostPath": {"path": str(folder)}}]
    pod = bodies.pod("", ["count", "/saved/step"], template="four", volumes=volumes, terminationGracePeriodSeconds=20)
    pod["spec"]["containers"][0]["volumeMounts"] = [{"name": "checkpoints", "mountPath": "/saved"}]
    job = work.job("counter", 1, annotations={names.RESUMABLE: "true", names.NOTICE_PERIOD: "3s"})
    job["spec"] |= jobset_policies.SURVIVES | {"backoffLimit": 0, "template": {"spec": pod["spec"]}}
    return job


async def started(team: teams.Team, prefix: str, but_on: str = "") -> tuple[str, JsonDict]:
    """Wait until a pod's program runs, and return its node and its first line."""

    async def ask() -> tuple[str, JsonDict] | None:
        for pod in filter(teams.alive, await team.pods()):
            name, node = pod["metadata"]["name"], pod["spec"].get("nodeName", but_on)
            if (
                name.startswith(prefix)
                and node != but_on
                and (log := team.site.home.nodes[node].pod_log(team.name, name))
            ):
                return node, json.loads(log.splitlines()[0])
        return None

    return await team.until(ask, LONG_S)


async def test_a_moved_program_continues_and_the_waiting_gang_starts(real_team: teams.Team, tmp_path: Path) -> None:
    team = real_team
    tmp_path.chmod(0o777)
    team.site.stop_muster()
    team.site.start_muster("--preempt", "offer", "--move-after-s", "5")
    try:
        await team.apply(counter(tmp_path))
        first, line = await started(team, "counter")
        assert line == {"from": 0}
        [other] = team.site.home.nodes.keys() - {first}
        await team.create([bodies.pod("fixed", node=other, template="four")])
        await started(team, "fixed")
        await team.create([bodies.pod("large", template="eight")])
        assert (await started(team, "large"))[0] == first
        _, line = await started(team, "counter", but_on=first)
        assert line["from"] == int((tmp_path / "step").read_text()) > 0
        note = await team.event_note("Job/counter", "GangEvicted")
        assert re.search(f"moved to free its nodes for .*large.* will restart on {other}", note)
    finally:
        team.kubectl("delete", "jobs,pods", "--all")
        team.site.stop_muster()
        team.site.start_muster()
