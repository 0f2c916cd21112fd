"""The constraints of claims in a decision log of 0.8.0 still bind when the log is replayed."""

import json
import shutil

import pytest

from scheduler.core.gang import events
from scheduler.core.model import gangs, requests
from scheduler.core.model.machine_models import catalog
from scheduler.core.placement import engine
from scheduler.core.snapshot import snapshots
from scheduler.record import former_constraints, journals, logs
from tests.core.placement import fleets
from tests.released import stored

FOLDER = next(release for release in stored.RELEASES if release.name == "0.8.0") / "decisions"
CPUS = [requests.device_share_resource_name(f"the cpu on NUMA node {numa}", 10) for numa in (0, 1)]


def constraint(attribute, **more):
    return {"attribute": attribute, "distinct": False, "gpus": True, "nics": True, "sets": 1, "takes": []} | more


def test_a_logged_constraint_becomes_rules_for_the_nodes_of_its_log(tmp_path):
    folder = shutil.copytree(FOLDER, tmp_path / "decisions")
    term = next(term for term in journals.terms(folder) if term.endswith("-test"))
    for path in folder.glob(f"decisions-{term}-*.jsonl"):
        written = json.dumps([constraint("numa", nics=False)], separators=(",", ":"))
        path.write_text(path.read_text().replace('"device_constraints":[]', f'"device_constraints":{written}'))
    log = logs.open_log(folder, term)
    first = next(entry.event for entry in log.entries() if isinstance(entry.event, events.GangSubmitted))
    named = {node for rules in first.gang.roles[0].request.device_rules for node in rules.nodes}
    assert named == set(log.build_initial_decision_machine().scoring.topology.row)


@pytest.mark.parametrize(
    ("gpus", "nics", "former", "expected"),
    [
        (2, 0, [constraint("numa", distinct=True, nics=False)], [({0, 1}, ())] * 3),
        (2, 2, [constraint("rail", sets=2), constraint("numa", sets=2)], [({0}, ()), ({1}, ()), ({1}, ())]),
        (
            1,
            0,
            [constraint("numa", nics=False, takes=[[numa, name, 6] for numa, name in enumerate(CPUS)])],
            [({numa}, ((name, 6),)) for numa, name in enumerate(CPUS)],
        ),
    ],
)
def test_as_many_pods_fit_as_the_former_constraints_allowed(gpus, nics, former, expected):
    topology = fleets.fleet({"n": ("", "")}, {"n": catalog.build_node_of_model("hgx-h100", "n")})
    snapshot = snapshots.empty(topology)
    snapshot.take(snapshots.Grant(0, 0b1, 1000, nic_mask=0b10))
    gang = gangs.Gang("g", (gangs.Role("r", 8, requests.PodRequest(gpus=gpus, nics=nics)),), min_member=1)
    line = json.dumps({"event": {"gang": {"roles": [{"request": {"device_constraints": former}}]}}}).encode()
    upgraded = former_constraints.upgraded(events.GangSubmitted(gang), line, topology.nodes).gang
    grants = engine.place(snapshot, upgraded, fleets.compiled(topology)).grants
    given = [({gpu // 4 for gpu in grant.gpus}, grant.resources) for grant in grants]
    assert sorted(given, key=lambda each: min(each[0])) == expected
    assert not nics or all(grant.mask == grant.nic_mask for grant in grants)
