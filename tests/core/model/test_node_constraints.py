"""Node selectors, affinities and tolerations by the rules of kube-scheduler."""

import pytest

from scheduler.core.model import node_constraints
from scheduler.core.model.node_constraints import NodeConstraints, Requirement, Toleration

TAINT = ("dedicated", "ml", "NoSchedule")


@pytest.mark.parametrize(
    ("operator", "values", "fit", "unfit"),
    [
        ("In", ("a", "b"), ("a", "b"), ("c", None)),
        ("NotIn", ("a", "b"), ("c", None), ("a", "b")),
        ("Exists", (), ("", "x"), (None,)),
        ("DoesNotExist", (), (None,), ("", "x")),
        ("Gt", ("7",), ("8", "10"), ("7", "-1", "x", "", None)),
        ("Lt", ("7",), ("6", "-1"), ("7", "10", "x", "", None)),
        ("Gt", ("x",), (), ("8",)),
        ("Gt", ("1", "2"), (), ("8",)),
        ("Like", ("a",), (), ("a", None)),
    ],
)
def test_requirements(
    operator: str, values: tuple[str, ...], fit: tuple[str | None, ...], unfit: tuple[str | None, ...]
) -> None:
    requirement = Requirement("k", operator, values)
    assert [requirement.matches_value(value) for value in fit] == [True] * len(fit)
    assert [requirement.matches_value(value) for value in unfit] == [False] * len(unfit)


@pytest.mark.parametrize(
    ("toleration", "covers"),
    [
        (Toleration("dedicated", "Equal", "ml", "NoSchedule"), True),
        (Toleration("dedicated", "Equal", "ml"), True),
        (Toleration("dedicated", "Exists"), True),
        (Toleration("", "Exists"), True),
        (Toleration("", "Exists", "", "NoExecute"), False),
        (Toleration("dedicated", "Equal", "web"), False),
        (Toleration("dedicated"), False),
        (Toleration("other", "Exists"), False),
        (Toleration("", "Equal", "ml"), False),
        (Toleration("dedicated", "Lt", "ml"), False),
    ],
)
def test_tolerations(toleration: Toleration, covers: bool) -> None:
    assert toleration.tolerates(TAINT) is covers
    assert NodeConstraints(tolerations=(toleration,)).tolerates([TAINT]) is covers
    assert (
        not NodeConstraints(tolerations=(toleration,)).tolerates([TAINT, ("z", "", "NoExecute")])
        or toleration.key == ""
    )


@pytest.mark.parametrize(
    ("operator", "value", "covers"), [("Gt", "900", True), ("Gt", "950", False), ("Lt", "1000", True)]
)
def test_tolerations_compare_whole_numbers(operator: str, value: str, covers: bool) -> None:
    toleration = Toleration("sla", operator, value)
    assert toleration.tolerates(("sla", "950", "NoSchedule")) is covers
    assert not toleration.tolerates(("sla", "high", "NoSchedule"))


def test_keys_words_and_what_is_left_out() -> None:
    name = Requirement("metadata.name", "In", ("n",), field=True)
    admission = NodeConstraints(
        (Requirement("pool", "In", ("a",)), Requirement("zone", "In", ("z",))),
        ((Requirement("rack", "NotIn", ("r1", "r2")), Requirement("gpus", "Gt", ("4",))), (name,)),
    )
    assert admission.label_keys == {"pool", "zone", "rack", "gpus"}
    assert str(admission) == "pool=a, zone=z, rack not in (r1, r2) and gpus > 4 or the name n"
    assert (
        admission.without_selector_keys({"zone"}).label_keys == {"pool", "rack", "gpus"}
        and admission.without_selector_keys({"none"}) is admission
    )
    assert str(NodeConstraints((Requirement("a", "Exists"), Requirement("b", "DoesNotExist")))) == "the label a, no b"
    assert (
        node_constraints.format_taint(TAINT) == "dedicated=ml:NoSchedule"
        and node_constraints.format_taint(("k", "", "x")) == "k:x"
    )
