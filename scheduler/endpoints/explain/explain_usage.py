"""The account of GPU-hours, as far as the caller may see it."""

from scheduler.common import bad_input
from scheduler.common.apiserver import timestamps
from scheduler.core.accounting import statements
from scheduler.core.model import time_limits
from scheduler.endpoints.explain import answer_types, explain_gangs


class UsageRow(answer_types.Value, frozen=True):
    """GPU-hours by state, and their `total`. A name is empty if it is summed over, or if the GPUs belong to nobody."""

    tenant: str
    workload: str
    model: str
    hours: statements.Hours


class UsagePeriod(answer_types.Value, frozen=True):
    """The GPU-hours of one hour or day, by state."""

    start: str
    end: str
    hours: statements.Hours


class Usage(answer_types.Value, frozen=True):
    """Where the GPU-hours between `since` and `until` went. `idle` is null if it was not measured.

    `notes` describes what is estimated or missing.
    """

    by: answer_types.Replica
    since: str
    until: str
    estimated_seconds: int
    idle_measured_seconds: int
    total: statements.Hours
    rows: list[UsageRow]
    periods: list[UsagePeriod]
    notes: list[str]


async def usage(explainer: explain_gangs.Explain, since: str, by: str) -> Usage:
    """Sum the account over the duration `since`, by the comma-separated dimensions in `by`."""
    try:
        since_s = time_limits.parse_duration_s(since)
    except ValueError as error:
        raise bad_input.BadInput("is not a duration", field="since", value=since, remedy=str(error)) from error
    if not set(by.split(",")) <= set(statements.DIMENSIONS):
        remedy = "use tenant, workload or model, or several of them separated by commas"
        raise bad_input.BadInput("is not a valid grouping", field="by", value=by, remedy=remedy)
    loop, readable, account = explainer.loop, explainer.readable, explainer.loop.current_account()
    if readable.limits is not None:
        names = {key.workload for period in account.periods.values() for key in period.gpu_s}
        await readable.learn({name.partition("/")[0] for name in names if "/" in name})
    summed = statements.build_usage_statement(
        loop.current_account(), by.split(","), account.until - since_s, readable.shows
    )
    notes = _notes(summed)
    if readable.limits is not None:
        notes.append("Only the workloads of namespaces that you may read are counted.")
    elif ignored := len(loop.compiled.rejected):
        notes.append(f"Nodes that Muster cannot use are not counted (currently {ignored}).")
    if loop.account_problem:
        notes.append(f"The usage data is not being saved: {loop.account_problem}.")
    return Usage(
        by=explainer.by(),
        since=timestamps.timestamp(summed.since),
        until=timestamps.timestamp(summed.until),
        estimated_seconds=round(summed.estimated_s),
        idle_measured_seconds=round(summed.idle_measured_s),
        total=summed.total,
        rows=[
            UsageRow(tenant=tenant, workload=workload, model=model, hours=hours)
            for (tenant, workload, model), hours in summed.rows.items()
        ],
        periods=[
            UsagePeriod(start=timestamps.micro_timestamp(start), end=timestamps.micro_timestamp(end), hours=hours)
            for (start, end), hours in summed.periods.items()
        ],
        notes=notes if loop.leads else ["This replica is a standby. Only the leader has the usage data."],
    )


def _notes(summed: statements.Statement) -> list[str]:
    notes, span_s = [], summed.until - summed.since
    if not summed.idle_measured_s:
        notes.append(
            "Idle hours are not measured, and count as used. To measure them, set the scheduler's --prometheus."
        )
    else:
        share = summed.idle_measured_s / max(span_s, summed.idle_measured_s)
        notes.append(
            "Idle hours are a lower bound: they are measured only for gangs with GPU metrics, and were measured "
            f"during {share:.0%} of this period."
        )
    if summed.total["lostToFailures"] or summed.total["lostToEvictions"]:
        notes.append("Lost hours are estimates: the time since a gang's last reported checkpoint, or since its start.")
    if summed.estimated_s >= 1:
        notes.append(
            f"For {time_limits.format_duration(round(summed.estimated_s))} of this period, usage is estimated, because the "
            "scheduler's leader changed."
        )
    if summed.omitted:
        kinds = ", ".join(
            f"{kind} (only the cards beside GPUs)" if kind in summed.omitted_in_part else kind
            for kind in summed.omitted
        )
        notes.append(f"These time slices, partitions or other devices are not counted, not even in the total: {kinds}.")
    if summed.total["missing"]:
        notes.append("Missing hours are those in which no scheduler was recording usage.")
    return notes
