"""``muster-gateway api-key``."""

import json

import click

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    import pydantic

    from muster_gateway.principals import api_keys, trust_documents


@click.command(name="api-key")
@click.argument("name")
@click.option("--json", "as_json", is_flag=True, help="Print key, principal and the policy's entry as JSON.")
def command(name: str, as_json: bool) -> None:
    """Generate an API key, and print it with its entry for the policy. The key is stored nowhere."""
    key = api_keys.new()
    entry = {"name": name, "sha256": api_keys.digest(key)}
    try:
        trust_documents.ApiKey.model_validate(entry)
    except pydantic.ValidationError:
        raise click.BadParameter("use up to 63 lower-case letters, digits, - and .", param_hint="NAME") from None
    if as_json:
        click.echo(json.dumps({"key": key, "principal": f"{api_keys.PREFIX}{name}", "entry": entry}))
        return
    click.echo(f"Key of principal {api_keys.PREFIX}{name}; it is shown only now:\n\n  {key}\n")
    click.echo(f"Add to spec.trust.apiKeys of the policy:\n\n  - {json.dumps(entry)}")
