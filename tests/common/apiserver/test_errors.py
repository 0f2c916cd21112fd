"""The classes of the API server's errors."""

import pytest

from scheduler.common.apiserver import errors


@pytest.mark.parametrize(
    ("status", "reason", "kind"),
    [
        (404, "NotFound", errors.NotFound),
        (409, "Conflict", errors.Conflict),
        (409, "AlreadyExists", errors.AlreadyExists),
        (403, "Forbidden", errors.ApiError),
    ],
)
def test_a_status_is_raised_as_its_own_class(status, reason, kind):
    error = errors.from_status({"code": status, "reason": reason, "message": "no"})
    assert (type(error), str(error)) == (kind, f"{status} {reason}: no")


async def test_only_not_found_is_ignored():
    async def request(status):
        if status != 200:
            raise errors.ApiError(status, "Reason", "no")
        return "the object"

    assert await errors.ignore_not_found(request(200)) == "the object"
    assert await errors.ignore_not_found(request(404)) is None
    with pytest.raises(errors.Conflict):
        await errors.ignore_not_found(request(409))
