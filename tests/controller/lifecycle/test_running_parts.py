"""Some pods of a gang as a gang."""

from dataclasses import replace

import pytest

from scheduler.controller.lifecycle.views import running_parts
from scheduler.core.model import gangs, names
from tests.support import bodies


@pytest.mark.parametrize(("count", "segment"), [(3, None), (2, gangs.Segment(2, "rack"))])
def test_a_part_has_segments_only_where_they_divide_it(count: int, segment: gangs.Segment | None) -> None:
    notes = {names.SEGMENT_SIZE: "2", names.SEGMENT_LEVEL: "rack"}
    whole = bodies.Cluster(bodies.job("j", bodies.job_spec(4), annotations=notes)).gang(*bodies.job_pods("j", range(4)))
    part = running_parts.some(whole, whole.members[:count])
    assert part.gang and [(role.count, role.segment) for role in part.gang.roles] == [(count, segment)]


def test_the_pods_of_a_part_keep_their_domains() -> None:
    whole = bodies.Cluster(bodies.job("j", bodies.job_spec(4))).gang(*bodies.job_pods("j", range(4)))
    assert whole.gang
    role = replace(whole.gang.roles[0], places=gangs.run_length_encode_domains("aabb"))
    part = running_parts.some(replace(whole, gang=replace(whole.gang, roles=(role,))), whole.members[1:])
    assert part.gang and part.gang.roles[0].places == gangs.run_length_encode_domains("abb")
