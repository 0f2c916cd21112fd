"""``muster-gateway policy``: a policy is checked before it is installed."""

import json
from pathlib import Path

import click

from muster_gateway.commands import policy_manifests
from scheduler.common import lazy_imports

with lazy_imports.deferred():
    from muster_gateway.policies import compiled_policies, policy_checks, policy_examples

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


@click.group(name="policy", no_args_is_help=True)
def command() -> None:
    """Validate a GatewayPolicy, or test it against examples."""


@command.command()
@click.argument("policy", type=FILE)
def check(policy: Path) -> int:
    """Validate a policy, and report rules that can't work as written."""
    compiled = compiled_policies.read(policy)
    for note in policy_checks.notes(str(policy), compiled):
        click.echo(f"note: {note}")
    if faults := policy_checks.faults(str(policy), compiled):
        click.echo("\n".join(f"muster-gateway: {fault}" for fault in faults), err=True)
        return 2
    spec = compiled.document.spec
    click.echo(f"{policy}: {len(spec.rules)} rules, {len(spec.tenants)} tenants, {len(spec.pools)} pools")
    return 0


@command.command()
@click.argument("policy", type=FILE)
@click.argument("examples", type=FILE, nargs=-1, required=True)
@click.option("--json", "as_json", is_flag=True, help="Print the results as JSON.")
def test(policy: Path, examples: tuple[Path, ...], as_json: bool) -> int:
    """Test a policy against a GatewayPolicyExamples file.

    Exits with 1 if a result differs from the expected one. Rate limits, budgets and approvals are ignored, because they
    depend on earlier requests.
    """
    compiled = compiled_policies.read(policy)
    results = [result for path in examples for result in policy_examples.run(compiled, policy_examples.read(path))]
    failed = [result for result in results if result.problem]
    unused = policy_examples.unused(compiled, results)
    if as_json:
        rows = [
            {"example": result.example.name, "rule": result.verdict.rule.name, "problem": result.problem}
            for result in results
        ]
        click.echo(json.dumps({"examples": rows, "failed": len(failed), "unusedRules": unused}, indent=2))
        return int(bool(failed))
    for result in results:
        problem = f": {result.problem}" if result.problem else ""
        click.echo(f"{'FAILED' if problem else 'ok':6}  {result.example.name}{problem}")
    click.echo(f"{len(results)} examples, {len(failed)} failed")
    if unused:
        click.echo(f"no example reaches the rules {', '.join(unused)}")
    return int(bool(failed))


command.add_command(policy_manifests.manifests)
