"""A role keeps its GPUs although its controller creates a new object for each revision, and no longer than it wants them."""

import pytest

from scheduler.record import replays
from tests.scenarios.differential import revision_controllers, sites
from tests.scenarios.differential.revision_controllers import KINDS, Role

pytestmark = pytest.mark.slow

SET = "DisaggregatedSet"
ROLES = {"prefill": Role(2, 4), "decode": Role(2, 8)}
GROUPS = {"prefill": Role(2, 2, 2), "decode": Role(2, 4, 2)}
LATE = {name: role._replace(startup="LeaderReady") for name, role in GROUPS.items()}


def counts(roles):
    return {name: role.replicas for name, role in roles.items()}


@pytest.mark.parametrize(
    ("kind", "old", "new", "nodes"),
    [
        pytest.param(SET, ROLES, ROLES, "aaa", marks=pytest.mark.regression),
        ("Dynamo", ROLES, ROLES, "aaa"),
        (SET, GROUPS, GROUPS, "aaa"),
        (SET, LATE, LATE, "aaa"),
        (SET, ROLES, ROLES, "aaaa"),
        (SET, ROLES, ROLES | {"prefill": Role(1, 8)}, "aaa"),
        (SET, ROLES, ROLES | {"decode": Role(4, 4)}, "aaa"),
    ],
    ids=["set", "Dynamo", "groups", "late workers", "quota", "larger", "smaller"],
)
def test_an_update_gives_no_gpus_to_a_waiting_job(kind, old, new, nodes, tmp_path):
    async def play(site):
        if len(nodes) > 3:
            site.quota(24)
        chat = await revision_controllers.create(site, kind, unavailable=max(1, new["decode"].replicas - 1), **old)
        train = await site.train("train", 1, 1)
        chat.update(**new)
        await site.wait(80)
        assert chat.updated() == counts(new)
        assert not (train.running() or train.jobs[0].has_lost_pods)
        site.assert_settled()

    sites.run(play, nodes, audit_folder=str(tmp_path))
    assert replays.replay(tmp_path).difference is None


@pytest.mark.parametrize("kind", KINDS)
def test_an_update_keeps_the_gpus_of_its_surge_until_it_is_done(kind):
    async def play(site):
        roles = {"prefill": Role(2, 8), "decode": Role(2, 8)}
        chat = await revision_controllers.create(site, kind, 1, 0, **roles)
        chat.update(**roles)
        await site.wait(2)
        late = [chat.reconciled.pop() for _ in roles]  # Their second pods come only when the first old ones are gone.
        train = await site.train("train", 2, 8)
        await site.wait(sites.END_S)
        chat.reconciled += late
        await site.wait(30)
        assert chat.updated() == counts(roles)
        assert len(train.running()) == 2
        site.assert_settled()

    sites.run(play, "aaaaaa")


def test_a_replacement_does_not_wait_for_the_other_role():
    async def play(site):
        chat = await revision_controllers.create(site, SET, **ROLES)
        await site.train("train", 1, 1)
        chat.update(**ROLES)
        chat.reconciled.pop()
        await site.wait(sites.END_S + 6)
        assert chat.updated() == {"prefill": 1, "decode": 0}

    sites.run(play, "aaa")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("is_updated", "replicas", "freed"), [(False, 1, 8), (True, 0, 16), (True, None, 24)])
def test_a_scale_down_and_a_deletion_free_their_gpus_at_once(kind, is_updated, replicas, freed):
    async def play(site):
        chat = await revision_controllers.create(site, kind, **ROLES)
        train = await site.train("train", freed // 8, 8)
        if is_updated:
            chat.update(**ROLES)
            await site.wait(4)
        chat.delete() if replicas is None else chat.scale(decode=replicas)
        await site.wait(sites.END_S + 6)
        assert len(train.running()) == freed // 8

    sites.run(play, "aaa")


def test_the_reservation_ends_if_the_new_revision_gets_no_pods():
    async def play(site):
        chat = await revision_controllers.create(site, SET, **ROLES)
        train = await site.train("train", 1, 8)
        chat.update(**ROLES)
        del chat.reconciled[-2:]
        await site.wait(sites.END_S + 16)
        assert not train.running()
        await site.wait(12)
        assert train.running()
        site.assert_settled()

    sites.run(play, "aaa")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize(("restart_s", "down_s"), [(4, 0), (12, 20), (20, 20)])
def test_a_new_leader_continues_an_update(kind, restart_s, down_s):
    async def play(site):
        chat = await revision_controllers.create(site, kind, **ROLES)
        train = await site.train("train", 1, 1)
        chat.update(**ROLES)
        await site.wait(restart_s)
        site.has_standby = True
        await site.cluster.home.stop()
        await site.wait(down_s)
        await site.cluster.home.start()
        await site.wait(60)
        assert chat.updated() == counts(ROLES)
        assert not (train.running() or train.jobs[0].has_lost_pods)
        site.assert_settled()

    sites.run(play, "aaa")
