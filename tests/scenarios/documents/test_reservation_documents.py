"""Reservations as people write them."""

import pytest

from scheduler.common import bad_input
from scheduler.inputs.policies import reservation_documents

EIGHT = 1_799_136_000
"""2027-01-05T08:00:00Z"""

HEAD = "apiVersion: muster.dev/v1alpha1\nkind: Reservation\nmetadata: {name: r}\nspec:\n"
USUAL = {"maintenance": "true", "domains": "[r0]", "start": "2027-01-05T08:00:00Z", "duration": "1h"}


def read(tmp_path, **fields):
    lines = (f"  {key}: {value}\n" for key, value in (USUAL | fields).items() if value is not None)
    (tmp_path / "r.yaml").write_text(HEAD + "".join(lines))
    [reservation] = reservation_documents.read(tmp_path / "r.yaml", bad_input.BadInput)
    return reservation


@pytest.mark.parametrize("quote", ["", '"'], ids=["plain", "quoted"])
@pytest.mark.parametrize(
    ("text", "zone"),
    [
        ("2027-01-05T08:00:00Z", None),
        ("2027-01-05t09:00:00.25+01:00", None),
        ("2027-1-5 3:00:00 -5", None),
        ("2027-01-05 08:00 UTC", None),
        ("2027-01-05T13:30+0530", "Asia/Kolkata"),
        ("2027-01-05 09:00:00", "Europe/Berlin"),
        ("2027-01-05", "America/Los_Angeles"),
    ],
)
def test_one_moment_in_many_spellings(tmp_path, quote, text, zone):
    reservation = read(tmp_path, start=f"{quote}{text}{quote}", timeZone=zone)
    assert (reservation.start, reservation.end) == (EIGHT, EIGHT + 3600)


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"start": "2027-01-05 08:00:00"}, "spec.start.*has no time zone"),
        ({"start": "Tuesday"}, "spec.start.*is not a time"),
        ({"start": '"2027-02-30T08:00:00Z"'}, "spec.start.*day 30 must be in range"),
        ({"start": "2027-03-28 02:30", "timeZone": "Europe/Berlin"}, "the clocks change"),
        ({"start": "2027-10-31 02:30", "timeZone": "Europe/Berlin"}, "the clocks change"),
        ({"timeZone": "Berlin"}, "spec.timeZone.*unknown"),
        ({"duration": "4"}, "spec.duration.*with units"),
        ({"duration": None}, "either end or duration"),
        ({"duration": None, "end": "2027-01-05T07:00:00Z"}, "spec.end.*is not after the start"),
        ({"tenant": "ml"}, "either tenant or maintenance"),
        ({"maintenance": None}, "either tenant or maintenance"),
        ({"domains": None}, "no nodes are selected"),
        ({"requiredLevel": "rack"}, "needs spec.gpus"),
        ({"gpus": "0"}, "spec.gpus"),
        ({"domain": "r0"}, "spec.domain.*unknown field"),
    ],
)
def test_a_mistake_is_named(tmp_path, fields, words):
    with pytest.raises(bad_input.BadInput, match=words):
        read(tmp_path, **fields)
