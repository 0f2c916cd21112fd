"""Which tests `make test` leaves out."""

import types

import pytest

from tests.testbed import fixtures


@pytest.mark.parametrize(
    ("requested", "group"),
    [
        (("cluster", "cluster_session"), "cluster_session"),
        (("real_nodes", "real_session", "space"), "real_session"),
        (("space",), "cluster_session"),
        (("tmp_path",), None),
    ],
)
def test_a_test_that_starts_a_control_plane_is_marked(requested: tuple[str, ...], group: str | None) -> None:
    marks: list[pytest.MarkDecorator] = []
    item = types.SimpleNamespace(fixturenames=requested, add_marker=marks.append)
    fixtures.pytest_collection_modifyitems([item])  # type: ignore[list-item]
    assert ("testbed" in {mark.name for mark in marks}) is (group is not None)
    assert [mark.args for mark in marks if mark.name == "xdist_group"] == ([(group,)] if group else [])
