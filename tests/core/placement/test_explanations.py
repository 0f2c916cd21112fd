"""The story of a decision names every level and every true number."""

from scheduler.core.model import gangs, reasons
from scheduler.core.placement import engine, explanations, placements, scoring_policies, scorings
from scheduler.core.snapshot import snapshots
from tests.core.placement import fleets


def test_a_placement_tells_terms_runners_up_and_why_nothing_tighter() -> None:
    fleet = fleets.racks(3, 3, 2)
    snapshot, score = snapshots.empty(fleet), fleets.compiled(fleet)
    snapshot.take(snapshots.Grant(0, 0b1111, 1000))
    gang = fleets.workers(3, gpus=4)
    story = explanations.explain_placement(snapshot, gang, score)
    assert story.decision == engine.place(snapshot, gang, score)
    assert isinstance(story.decision, placements.Placement)
    assert story.compared[0].domain == story.decision.domain == "b0/r1"
    assert dict(story.compared[0].terms).keys() == {"bandwidth", "nodes", "domains", "span"}
    nodes = [c for c in story.passed_over if c.level == "node"]
    assert len(nodes) == explanations.MAX_SKIPPED_DOMAINS and all(
        "has capacity for 1 of 3 pods, limited by free GPUs" in c.refusal for c in nodes
    )
    racks = {c.domain: c.refusal for c in story.passed_over if c.level == "rack"}
    assert racks.keys() == {"b0/r0", "b0/r2"} and "capacity for 2 of 3" in racks["b0/r0"]


def test_a_refusal_is_reported_with_what_every_domain_lacks() -> None:
    fleet = fleets.racks(2, 1)
    story = explanations.explain_placement(
        snapshots.empty(fleet), fleets.workers(3, required="rack", gpus=4, cpu_milli=1000), fleets.compiled(fleet)
    )
    assert isinstance(story.decision, reasons.Rejection) and not story.compared
    racks = {c.domain: c.refusal for c in story.passed_over if c.level == "rack"}
    assert racks == {
        "b0/r0": "has capacity for 2 of 3 pods, limited by free GPUs",
        "b0/r1": "has capacity for 1 of 3 pods, limited by free GPUs",
    }


def test_segments_and_roles_are_named() -> None:
    fleet = fleets.racks(2, 2)
    split = fleets.workers(3, gpus=1, segment=gangs.Segment(3, "node"), required="node")
    snapshot = snapshots.empty(fleet)
    for row in range(4):
        snapshot.take(snapshots.Grant(row, 0b0011, 1000))
    story = explanations.explain_placement(snapshot, split, fleets.compiled(fleet))
    assert any("0 of 3 pods, limited by free GPUs and the gang's segment" in c.refusal for c in story.passed_over)
    both = gangs.Gang("g", (split.roles[0], gangs.Role("other", 99, split.roles[0].request)))
    assert any(
        "of role worker" in c.refusal
        for c in explanations.explain_placement(snapshot, both, fleets.compiled(fleet)).passed_over
    )


def test_lone_pods_and_unknown_levels_have_a_story_too() -> None:
    fleet = fleets.racks(2)
    alone = explanations.explain_placement(snapshots.empty(fleet), fleets.workers(1, gpus=1), fleets.compiled(fleet))
    assert alone.compared[0].level == "node" and len(alone.decision.grants) == 1
    assert len(alone.compared) == 2 and alone.compared[1].level == "node"
    unknown = explanations.explain_placement(
        snapshots.empty(fleet), fleets.workers(1, required="hall", gpus=1), fleets.compiled(fleet)
    )
    assert "NoSuchLevel" in str(unknown) and not unknown.passed_over


def test_domains_beyond_the_beam_are_reported_to_hold_the_gang() -> None:
    fleet = fleets.racks(2, 2, 2, 2, 2, 2)
    story = explanations.explain_placement(snapshots.empty(fleet), fleets.workers(2, gpus=4), fleets.compiled(fleet))
    racks = [c.refusal for c in story.passed_over if c.level == "rack"]
    assert len(racks) == 4 and all(why.startswith("has capacity for all pods") for why in racks)


def test_the_terms_of_a_lone_pod_are_those_of_the_policy_and_add_up_to_its_score() -> None:
    fleet = fleets.racks(2)
    snapshot, pod = snapshots.empty(fleet), fleets.workers(1, gpus=1)
    snapshot.take(snapshots.Grant(1, 0b0001, 1000))
    score = scorings.compile_scoring(
        scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="muster")), fleet
    )
    story = explanations.explain_placement(snapshot, pod, score)
    assert isinstance(story.decision, placements.Placement)
    chosen, other = story.compared
    assert chosen.domain == story.decision.domain == "n01"
    assert sum(term for _, term in chosen.terms) == dict(story.decision.terms)["cost"]
    assert "open" in dict(other.terms) and "open" not in dict(chosen.terms)


def test_a_domain_is_not_reported_to_have_lost_against_others_where_the_gang_was_refused() -> None:
    fleet = fleets.racks(1, 1)
    [role] = fleets.workers(1, gpus=4).roles
    both = gangs.Gang("g", (role, gangs.Role("other", 1, role.request)), constraint=gangs.TopologyConstraint("rack"))
    story = explanations.explain_placement(snapshots.empty(fleet), both, fleets.compiled(fleet))
    said = {candidate.refusal for candidate in story.passed_over}
    assert said == {"has capacity for each role separately, but no placement for the whole gang was found in it"}
