"""Last night's job, asked of a scheduler that began this morning."""

from pathlib import Path

from tests.endpoints.explain import questions
from tests.support import live


async def test_a_gang_that_ended_under_an_earlier_leader_is_known_by_its_owner_s_name(
    home: live.Cluster, tmp_path: Path
) -> None:
    asker, folder = questions.Asker(questions.free_port()), str(tmp_path / "log")
    await home.start(port=asker.port, audit_folder=folder)
    await home.create(*(live.pod(f"w-{i}", "train", 2) for i in range(2)))
    nodes = await home.bound("w-0", "w-1")
    for name in nodes:
        await home.api.delete(f"/api/v1/namespaces/default/pods/{name}", grace_s=0)

    async def has_ended() -> bool:
        return not (await asker.ask("/explain/gangs"))["gangs"]

    await home.until(has_ended)
    await home.stop()
    await home.start(port=asker.port, audit_folder=folder)
    explained = await asker.ask("/explain/gangs/default/gang/train")
    assert (explained["gang"]["state"], explained["gang"]["name"], explained["gang"]["wanted"]) == (
        "Ended",
        "gang-train",
        2,
    )
    assert {member["node"] for member in explained["members"]} == set(nodes.values())
    assert all(len(member["devices"]) == 8 for member in explained["members"])
    assert [entry["what"] for entry in explained["history"]][:2] == ["Start", "Released"]
    assert explained["history"][-1]["what"] == "Ended"

    async def listed() -> list[str]:
        return [gang["name"] for gang in (await asker.ask("/explain/overview"))["ended"]]

    assert await home.until(listed) == ["gang-train"]
    assert "no such gang" in (await asker.ask("/explain/gangs/default/gang/trai", status=404))["detail"]
