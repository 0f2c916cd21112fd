"""Lets TRACE be the folder of a saved record, whose nodes and set-up then are the defaults of a command's options."""

from pathlib import Path

import click

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    from scheduler.common import document
    from scheduler.core.placement import scoring_policies
    from scheduler.inputs import policies
    from scheduler.inputs.policies import scoring_documents
    from scheduler.programs.observer import records
    from simulator.commands import console
    from simulator.fleet import recorded

IN_FORCE = "in-force"
"""The name of a record's policy in reports. Its own name is usually that of the policy which is to replace it."""

POLICY = "muster.recorded-policy"
"""The key in a command's `meta` for the ``--policy`` that means the policy in force."""

IN_FILES = ("quotas", "policy")
"""Settings that may name a file of the scheduler's pod, which a record does not have."""

UNSTATED = {"preempt": "offer", "charge": "requested"}
"""What a record means if it lacks these settings, as those of 0.7.0 and earlier may. They are not today's defaults."""


def _take(ctx: click.Context, _: click.Parameter, trace: str) -> str:
    """Return the file of jobs. If TRACE is a folder, first give the other options their defaults."""
    folder = Path(trace)
    if not folder.is_dir() or ctx.resilient_parsing:
        return trace
    flags, defaults = _flags(folder), {}
    ctx.meta[POLICY] = flags.get("--policy", policies.DEFAULT)
    for option in ctx.command.params:
        for flag in flags.keys() & set(option.opts):
            defaults[option.name or ""] = [flags[flag]] if option.multiple else flags[flag]
            del flags[flag]
    ctx.default_map = defaults | {"keep_impossible": True}  # On a real cluster, somebody submits such jobs.
    if flags:
        console.note([f"this command can't replay these settings of the record: {', '.join(flags)}"])
    return str(folder / records.TRACE)


argument = click.argument("trace", is_eager=True, callback=_take)


def _flags(folder: Path) -> dict[str, str]:
    """Return the options that describe a record's cluster, with their values."""
    settings = recorded.read_state(folder).settings
    if settings is None:
        return {"--fleet": str(folder)}
    settings = UNSTATED | settings
    flags = {f"--{name}": value for name, value in settings.items() if name not in IN_FILES}
    flags |= {"--fleet": str(folder), "--preempt": str(settings["preempt"] == "execute")}
    if _objects(folder / records.TENANTS):
        flags["--quotas"] = str(folder / records.TENANTS)
    scoped = [scoring_documents.checked(each) for each in _objects(folder / records.POLICIES)]
    if any(each.cluster for each in scoped):
        flags["--policy"] = str(folder / records.POLICIES)
    elif (name := settings.get("policy", "")) and not policies.is_path(name):
        flags["--policy"] = name
    notes = [
        f"the ScoringPolicy {each.name} is not replayed: it does not apply to the whole cluster"
        for each in scoped
        if not each.cluster
    ]
    notes += (
        f"the record lacks the scheduler's file of {name}; give it with --{name}"
        for name in IN_FILES
        if policies.is_path(settings.get(name, ""))
    )
    console.note(notes)
    return flags


def _objects(path: Path) -> list[document.Document]:
    return document.read_objects(path, records.RecordError) if path.is_file() else []


def policy(name: str) -> scoring_policies.ScoringPolicy:
    """Load a ``--policy``. Of a record's policies, that is the cluster's."""
    if Path(name).name == records.POLICIES:
        for each in map(scoring_documents.checked, _objects(Path(name))):
            if each.cluster:
                return each.policy.model_copy(update={"metadata": scoring_policies.Metadata(name=IN_FORCE)})
    return policies.load(name)
