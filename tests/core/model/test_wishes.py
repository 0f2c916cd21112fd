"""Annotations of users: what is read, and every refusal with its field and its remedy."""

import contextlib

import pytest
from hypothesis import given, strategies

from scheduler.core.model import annotations, names

GANG = {names.GANG_NAME: "ring", names.GANG_SIZE: "4"}


def test_no_annotations_say_nothing() -> None:
    assert annotations.parse_and_validate({}, "pod ml/w") == annotations.GangAnnotations()


def test_everything_is_read() -> None:
    said = {
        names.GANG_NAME: "ring",
        names.GANG_SIZE: "8",
        names.MIN_MEMBER: "6",
        names.ROLE: "worker",
        names.RANK: "0",
        names.REQUIRED_LEVEL: "rack",
        names.PREFERRED_LEVEL: "topology.kubernetes.io/zone",
        names.SEGMENT_SIZE: "2",
        names.SEGMENT_LEVEL: "nvlink",
        names.SPREAD_LEVEL: "node",
        names.SPREAD_MAX: "3",
        names.EXPECTED_S: "90.5",
        names.PREEMPTIBLE: "false",
        names.MAY_BORROW: "false",
        names.HOLD: "true",
        names.DECISION: "gw:7f3a",
        names.CHECKPOINT: "2026-12-01T08:30:00Z",
        names.ALIKE: "gpu.muster.dev/rail, driverVersion",
        names.SEPARATE_GPUS: "true",
        names.COMMUNICATES: "false",
        names.MIXED_MODELS: "true",
        names.WORKLOAD_TYPE: "job",
        names.SCORING_POLICY: "fast-links",
        names.TIME_LIMIT: "1h30m",
        names.SOFT_TIME_LIMIT: "45m",
        names.NOTICE_PERIOD: "5m",
        names.RESUMABLE: "true",
        names.REPLACE_UNHEALTHY: "true",
        names.SAFE_TO_FORCE_DELETE: "true",
    }
    assert set(said) == set(annotations.READ_ANNOTATIONS)
    assert annotations.parse_and_validate(said, "pod ml/w") == annotations.GangAnnotations(
        "ring",
        8,
        6,
        "worker",
        0,
        "rack",
        "topology.kubernetes.io/zone",
        2,
        "nvlink",
        "node",
        3,
        90.5,
        False,
        "gw:7f3a",
        ("rail", "driverVersion"),
        True,
        policy="fast-links",
        time_limit_s=5400,
        soft_limit_s=2700,
        notice_s=300.0,
        resumable=True,
        communicates=False,
        mixes_models=True,
    )


@pytest.mark.parametrize(
    ("key", "text"),
    [
        (names.GANG_SIZE, "-3"),
        (names.GANG_SIZE, "0"),
        (names.GANG_SIZE, ""),
        (names.GANG_SIZE, "four"),
        (names.GANG_SIZE, "٤"),
        (names.GANG_SIZE, "9" * 5000),
        (names.GANG_SIZE, "100001"),
        (names.RANK, "-1"),
        (names.RANK, "100000"),
        (names.MIN_MEMBER, "1.5"),
        (names.PREEMPTIBLE, "yes"),
        (names.GANG_NAME, "Ring_1"),
        (names.GANG_NAME, "r" * 59),
        (names.ROLE, "-"),
        (names.REQUIRED_LEVEL, ""),
        (names.SPREAD_LEVEL, "a b"),
        (names.DECISION, "<script>"),
        (names.DECISION, "d" * 65),
    ],
)
def test_a_value_that_is_none_is_refused_with_object_field_and_remedy(key: str, text: str) -> None:
    with pytest.raises(annotations.InvalidAnnotationsError, match="write ") as refused:
        annotations.parse_and_validate({key: text}, "pod ml/w", includes_owner=False)
    assert f"pod ml/w, field metadata.annotations[{key}]: " in str(refused.value)
    assert len(str(refused.value)) < 400


@pytest.mark.parametrize("key", [names.MIN_MEMBER, names.SEGMENT_SIZE])
def test_more_than_the_gang_is_refused(key: str) -> None:
    with pytest.raises(
        annotations.InvalidAnnotationsError, match=r"is more than muster.dev/gang-size 4, got '5'; write at most 4"
    ):
        annotations.parse_and_validate(GANG | {key: "5"}, "pod ml/w", includes_owner=False)
    annotations.parse_and_validate(GANG | {key: "4"}, "pod ml/w", includes_owner=False)


def test_a_rank_outside_the_gang_is_refused() -> None:
    with pytest.raises(
        annotations.InvalidAnnotationsError, match=r"is outside a gang of 4 pods, got '4'; write a rank from 0 to 3"
    ):
        annotations.parse_and_validate(GANG | {names.RANK: "4"}, "pod ml/w")
    assert annotations.parse_and_validate(GANG | {names.RANK: "3"}, "pod ml/w").rank == 3


@pytest.mark.parametrize(
    ("key", "text", "other"),
    [
        (names.GANG_SIZE, "4", names.GANG_NAME),
        (names.GANG_NAME, "ring", names.GANG_SIZE),
        (names.SEGMENT_SIZE, "2", names.SEGMENT_LEVEL),
        (names.SPREAD_LEVEL, "rack", names.SPREAD_MAX),
    ],
)
def test_half_a_wish_is_refused_unless_the_owner_may_say_the_rest(key: str, text: str, other: str) -> None:
    annotations.parse_and_validate({key: text}, "pod ml/w", includes_owner=False)
    with pytest.raises(annotations.InvalidAnnotationsError) as refused:
        annotations.parse_and_validate({key: text}, "pod ml/w")
    assert f"[{other}]: is missing, but {key} is set; add {other}" in str(refused.value)


def test_all_faults_come_at_once() -> None:
    with pytest.raises(annotations.InvalidAnnotationsError) as refused:
        annotations.parse_and_validate({names.GANG_SIZE: "x", names.RANK: "y", names.SEGMENT_LEVEL: "rack"}, "pod ml/w")
    assert len(refused.value.faults) == 4


def test_a_slip_of_the_keyboard_is_reported_with_what_was_meant() -> None:
    slips = {"muster.dev/gang-sise": "4", "muster.dev/colour": "red", "other.dev/gang-size": "1", names.DECISION: "d"}
    assert annotations.warnings_about_ignored_annotations(slips | GANG) == (
        "annotation muster.dev/colour is not read by Muster",
        "annotation muster.dev/gang-sise is not read by Muster; did you mean muster.dev/gang-size?",
    )


@pytest.mark.parametrize(
    ("key", "meant"),
    [
        ("muster.dev/requiredLevel", names.REQUIRED_LEVEL),
        ("muster.dev/preemptable", names.PREEMPTIBLE),
        ("muster.dev/rack", f"{names.REQUIRED_LEVEL}: rack"),
        (names.TENANT, f"the label {names.TENANT}"),
        ("muster.dev/colour", ""),
        (names.TRACEPARENT, ""),
    ],
)
def test_the_nearest_annotation_is_named(key: str, meant: str) -> None:
    faults = annotations.find_misspelled_keys({key: "x"}, {}, "pod ml/w")
    assert [fault.remedy for fault in faults] == ([f"did you mean {meant}?"] if meant else [])


@given(
    strategies.dictionaries(strategies.sampled_from(annotations.READ_ANNOTATIONS), strategies.text(max_size=12)),
    strategies.booleans(),
)
def test_any_text_is_read_or_refused(texts: dict[str, str], whole: bool) -> None:
    with contextlib.suppress(annotations.InvalidAnnotationsError):
        content = annotations.parse_and_validate(texts, "pod ml/w", whole)
        assert content.min_member <= (content.gang_size or content.min_member)


@pytest.mark.parametrize(("text", "seconds"), [("2h", 7200), ("1h30m", 5400), ("3d", 259_200), ("90", 90)])
def test_a_run_time_is_seconds_or_a_duration(text: str, seconds: int) -> None:
    assert annotations.parse_and_validate({names.EXPECTED_S: text}, "Job ml/w").expected_s == seconds
    assert not annotations.warnings_about_ignored_annotations({names.EXPECTED_S: text})


@pytest.mark.parametrize(
    ("key", "text"),
    [(key, text) for key in annotations.HINTS for text in ("", "\x1b[2J?" * 99)]
    + [(names.EXPECTED_S, text) for text in ("-1", "nan", "inf", "1e300", "9999d", "2 hours")]
    + [("muster.dev/expected-second", "60")],
)
def test_a_hint_that_cannot_be_read_warns_and_rejects_nothing(key: str, text: str) -> None:
    default = annotations.GangAnnotations(resumable=False if key == names.RESUMABLE else None)
    assert annotations.parse_and_validate({key: text}, "Job ml/w") == default and not annotations.find_misspelled_keys(
        {key: text}, {}, ""
    )
    [warning] = annotations.warnings_about_ignored_annotations({key: text})
    assert key in warning and warning.isprintable() and len(warning) < 256
