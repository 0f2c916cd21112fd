"""``kubectl muster decisions``: saves the decision logs that the observer has collected."""

from pathlib import Path

import msgspec

from scheduler.common import scheduler_client
from scheduler.kubectl import record_files
from scheduler.programs.installation import observer_findings
from scheduler.record import log_copies

NONE = (
    "the observer has no decision log; if the scheduler has a volume of its own (scheduler.decisions.storageClass or "
    "existingClaim), its logs are there"
)


async def save(where: scheduler_client.Location, namespace: str, observer: str, folder: Path, last: int) -> list[str]:
    """Add the newest `last` logs, or all for 0, to `folder`, and return their terms. Raises `Unreachable` or `OSError`."""

    async def get(path: str) -> bytes:
        return await record_files.download(where, namespace, observer, observer_findings.DECISIONS_PATH + path)

    try:
        terms = msgspec.json.decode(await get(""), type=list[log_copies.Term])[-last:]
        if not terms:
            raise scheduler_client.Unreachable(NONE)
        saved = log_copies.CopiedLogFolder(folder)
        for term in terms:
            end = saved.append_batch(log_copies.Batch(term, log_copies.Position()))
            while (
                batch := log_copies.decode_batch(await get(f"/{term}/{end.fleets}/{end.offset}"))
            ).end_position != end:
                end = saved.append_batch(batch)
    except (ValueError, msgspec.MsgspecError) as error:
        raise scheduler_client.Unreachable(f"the response is not from Muster's observer: {error}") from error
    return terms
