"""``muster-sim policy``: list, show, validate, expect."""

from dataclasses import replace
from pathlib import Path

import click

from scheduler.common import lazy_imports
from simulator.commands import console

with lazy_imports.deferred():
    import yaml

    from scheduler.core.placement import expected_pods, scoring_policies
    from scheduler.inputs import policies
    from scheduler.inputs.policies import proposals
    from simulator.report import sheet
    from simulator.trace import pods, traces


@click.group()
def command() -> None:
    """List, show or validate scoring policies, or set their expected pods from a trace.

    \b
    muster-sim policy list
    muster-sim policy show muster > mine.yaml
    muster-sim policy validate mine.yaml
    """


@command.command("list")
@console.json_option
def list_(as_json: bool) -> None:
    """List the built-in policies.

    \b
    muster-sim policy list
    """
    made = [policies.load(name) for name in policies.names()]
    if as_json:
        console.put_json([each.model_dump(by_alias=True) for each in made])
        return
    rows = [
        (each.metadata.name, each.spec.pods.rule, each.spec.gangs.domains, each.spec.gangs.devices, _weights(each))
        for each in made
    ]
    console.show([sheet.sheet("Policies", "<policy|<standalone pods|<domains of gangs|<devices|<weights", rows)])


@command.command()
@click.argument("name")
def show(name: str) -> None:
    """Print a policy as YAML, so that you can copy and edit it.

    \b
    muster-sim policy show muster
    """
    if name in policies.names():
        click.echo(policies.text(name), nl=False)
        click.echo(_defaults(policies.load(name)), nl=False)
        return
    click.echo(policies.load(name).model_dump_json(by_alias=True, indent=2))


@command.command()
@click.argument("name")
def validate(name: str) -> None:
    """Validate scoring policies.

    Exits with 0 if they are valid. Otherwise prints the file, line and field of the error, and exits with 2.

    \b
    muster-sim policy validate mine.yaml
    """
    for made in proposals.load(name):
        click.echo(f"{name}: valid, policy {made.name}")


@command.command()
@click.argument("trace", type=click.Path(path_type=Path))
@click.option(
    "--policy",
    "name",
    default="muster",
    show_default=True,
    help="Policy to start from: a built-in name, preset:NAME or a ScoringPolicy file.",
)
def expect(trace: Path, name: str) -> None:
    """Print a ScoringPolicy whose expectedPods are the most frequent pods of TRACE.

    \b
    muster-sim policy expect jobs.csv --policy preset:packing > policy.yaml
    """
    read = traces.read(trace)
    console.note(read.notes)
    expected = expected_pods.expected_pods_from_requests(pods.recorded(read).requests())
    made = (
        replace(each, policy=scoring_policies.with_expected_pods(each.policy, expected))
        for each in proposals.load(name)
    )
    click.echo(yaml.safe_dump_all(map(proposals.as_object, made), sort_keys=False, default_flow_style=None), nl=False)


def _defaults(made: scoring_policies.ScoringPolicy) -> str:
    """Write all weights that a policy has, also those that its document leaves out, as a comment."""
    weights = {
        "pods": scoring_policies.effective_pod_weights(made),
        "gangs": scoring_policies.effective_gang_weights(made.spec.gangs),
    }
    lines = [
        f"#   {kind}: {{{', '.join(f'{name}: {weight}' for name, weight in own.items())}}}\n"
        for kind, own in weights.items()
        if own
    ]
    return "".join(["# All weights, per mille:\n", *lines]) if lines else ""


def _weights(made: scoring_policies.ScoringPolicy) -> str:
    """Write the weights that differ from the rule's own."""
    given = {**made.spec.pods.weights, **made.spec.gangs.weights}
    return ", ".join(f"{name} {weight}" for name, weight in given.items()) or "-"
