"""Researchers may hold, and only administrators may change priorities or stop the queue, also while Muster is down."""

import asyncio
from collections.abc import Iterator

import pytest

from scheduler.common.apiserver import client, errors
from scheduler.kubectl import cli, controls
from scheduler.kubectl.commands import calls
from tests.live import sites, teams, work
from tests.testbed import clusters
from tests.testbed.fleet import presets
from tests.testbed.parts import kubeconfig


@pytest.fixture(scope="module")
def site(set_up_cluster: clusters.Cluster) -> Iterator[sites.Site]:
    fleet = presets.Fleet("e2e", ((presets.Rack("hgx-h100", 1),),), presets.DEVICE_PLUGIN)
    with sites.temporary(set_up_cluster, fleet) as made:
        made.start((), "--preempt=execute")
        yield made


async def test_rbac_alone_decides_who_steers_the_queue(team: teams.Team, capsys: pytest.CaptureFixture[str]) -> None:
    home, configs = team.site.home, {}
    # Bound in a namespace, cluster-admin is the most that a namespace can grant.
    for who, role in {"researcher": "edit", "lead": "cluster-admin", "operator": ""}.items():
        team.kubectl("create", "serviceaccount", who)
        if role:
            team.kubectl("create", "rolebinding", who, f"--clusterrole={role}", f"--serviceaccount={team.name}:{who}")
        token = team.kubectl("create", "token", who).strip()
        configs[who] = kubeconfig.write(home.folder / f"{who}.kubeconfig", home.server, home.authority.ca, token)
    operator = f"--serviceaccount={team.name}:operator"
    team.kubectl("create", "clusterrolebinding", team.name, "--clusterrole=muster-queue-admin", operator)

    async def muster(who: str, command: str) -> int:
        where = ["-n", team.name] if "/" in command else []
        return await asyncio.to_thread(cli.main, [*command.split(), *where, f"--kubeconfig={configs[who]}"])

    for name in ("first", "held", "plain", "raised"):
        job, container = (
            work.job(name, 1),
            {"name": "main", "image": "none", "resources": {"limits": {"nvidia.com/gpu": 8}}},
        )
        job["spec"]["template"]["spec"] = {
            "containers": [container],
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
        }
        await team.apply(job)
        await team.phase(f"job-{name}", "Running" if name == "first" else "Waiting")
    try:
        team.site.stop_muster()
        assert await muster("operator", "hold job/held") == calls.FAILED
        assert await muster("researcher", "hold job/held") == 0
        commands = "priority job/plain -5", "priority job/plain --reset", "priority job/raised 9", "stop --cluster"
        for command in commands:
            assert await muster("operator", command) == 0
        assert await muster("operator", "stop speach") == await muster("operator", "resume speach") == 0
        assert "spelling" in "".join(capsys.readouterr())
        for who in ("researcher", "lead"):
            for command in (*commands, "resume --cluster"):
                assert await muster(who, command) == calls.FAILED
                assert "only administrators may" in capsys.readouterr().err
            async with await client.Client.connect(configs[who]) as api:
                for request in (api.create(controls.OVERRIDES, {}), api.delete(f"{controls.STOPS}/cluster")):
                    with pytest.raises(errors.ApiError, match="forbidden"):
                        await request
        team.kubectl("delete", "job", "first", "--cascade=foreground")
        team.site.start_muster("--preempt=execute")
        await team.event_note("Job/held", "GangWaiting", "is on hold")
        await team.event_note("Job/raised", "PriorityChanged", "priority 9")
        await team.event_note("Job/raised", "GangWaiting", "stopped for the cluster")
        assert not any("nodeName" in pod["spec"] for pod in await team.pods())
        assert await muster("operator", "resume --cluster") == 0
        await team.phase("job-raised", "Running")
        assert "heldAt" in (await team.placement("job-held"))["spec"]
        assert await muster("researcher", "release job/held") == 0
        await team.event_note("Job/held", "WorkloadReleased")
        team.kubectl("delete", "job", "raised")
        await team.phase("job-held", "Running")
        for reason in ("StartsStopped", "StartsResumed"):
            await team.event_notes(reason, "kube-system")
    finally:
        team.kubectl("delete", "queuestops,priorityoverrides", "--all")
        team.kubectl("delete", "clusterrolebinding", team.name)
