"""The console's tables of running and finished gangs, which are those of `kubectl muster queue`.

Their times have no seconds, so that the page does not change with every answer.
"""

from collections.abc import Callable, Sequence

import msgspec

from scheduler.core.model import reasons
from scheduler.endpoints.console import console_types, gang_names
from scheduler.endpoints.explain.queue import cells, listings

ONLY_SCHEDULER = (
    "These are the gangs that the scheduler remembers. For outcomes, waits and GPU-hours, open the console with"
    " kubectl muster console."
)


def running(overview: console_types.Overview, rows: Sequence[listings.Row]) -> console_types.Table:
    """Return the table of running gangs. Without `rows`, as on a standby, it shows what the placements say."""
    rows = rows or [_of_placement(each) for each in overview.running]
    more = overview.total_running - sum(row.count for row in rows)
    note = f"{reasons.format_count(more, 'more gang is', 'more gangs are')} running. Use the search to find one."
    return _table("running", cells.running, rows, overview.by.at, note if more > 0 else "")


def finished(overview: console_types.Overview, rows: Sequence[listings.Row]) -> console_types.Table:
    """Return the table of finished gangs: `rows`, and then the gangs that only the decision log has."""
    table = _table("finished", cells.finished, rows, overview.by.at, ONLY_SCHEDULER)
    logged = [_of_log(each) for each in overview.ended if not each.text]
    earlier = _table("finished", cells.finished, logged, overview.by.at, "")
    unknown = [console_types.TableRow(row.gang, row.cells | {"PRIORITY": cells.NONE}) for row in earlier.rows]
    return msgspec.structs.replace(table, rows=[*table.rows, *unknown])


def _table(
    name: str,
    cells_of: Callable[[cells.Row, str, bool], dict[str, str]],
    rows: Sequence[listings.Row],
    now: str,
    note: str,
) -> console_types.Table:
    lines = [
        console_types.TableRow(
            f"{row.namespace}/{row.gang}", {"NAMESPACE": row.namespace} | cells_of(msgspec.to_builtins(row), now, False)
        )
        for row in rows
    ]
    return console_types.Table(name, lines, note)


def _of_placement(gang: console_types.RunningGang) -> listings.Row:
    namespace, _, name = gang.gang.partition("/")
    row = _plain_row(namespace, name, "Running")
    return msgspec.structs.replace(row, tenant=gang.tenant, priority=gang.priority, gpus=gang.gpus, nodes=gang.nodes)


def _of_log(gang: console_types.EndedGang) -> listings.Row:
    return msgspec.structs.replace(_plain_row(gang.namespace, gang.name, "Ended"), ends=gang.at)


def _plain_row(namespace: str, gang: str, state: str) -> listings.Row:
    return listings.Row(
        namespace,
        *gang_names.inferred_owner(f"{namespace}/{gang}"),
        gang,
        tenant="",
        priority=0,
        gpus=None,
        state=state,
        reason=state,
        why="",
        since="",
    )
