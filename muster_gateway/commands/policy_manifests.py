"""``muster-gateway policy manifests``: the policy for pods as objects that the API server applies."""

from pathlib import Path
from typing import Any

import click
import yaml

from scheduler.common import lazy_imports

with lazy_imports.deferred():
    from muster_gateway.admission import api_server_policies
    from muster_gateway.policies import compiled_policies

HEADS = {
    "policies": "# Admission policies need Kubernetes 1.36 or later; for older servers write --by webhooks.\n",
    "webhooks": (
        "# The API server has to trust the certificate of the gateway's service: put its CA certificate into "
        "caBundle.\n"
    ),
}


class _Dumper(yaml.SafeDumper):
    """Writes expressions as people do: line by line, and nothing by reference."""

    def ignore_aliases(self, data: Any) -> bool:
        return True


def _written(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style="|" if "\n" in text or "'" in text else None)


_Dumper.add_representer(str, _written)


@click.command()
@click.argument("policy", type=click.Path(exists=True, dir_okay=False, path_type=Path))
@click.option(
    "--by",
    type=click.Choice(["policies", "webhooks"]),
    default="policies",
    show_default=True,
    help=(
        "What enforces the rules: admission policies in the API server, except for signatures; or the gateway's "
        "webhooks, which keep an audit record."
    ),
)
@click.option(
    "-n", "--namespace", default="muster-system", show_default=True, help="Namespace in which muster-gateway runs."
)
def manifests(policy: Path, by: str, namespace: str) -> None:
    """Print a policy's rules about pods as manifests for `kubectl apply -f -`."""
    document = compiled_policies.read(policy).document
    if by == "policies":
        objects = api_server_policies.policies(document, namespace)
        objects += api_server_policies.webhooks(document, namespace, signatures_only=True)
    else:
        objects = api_server_policies.webhooks(document, namespace)
    if not document.spec.pools and not document.spec.requirements:
        click.echo(f"muster-gateway: {policy} says nothing of pods: it has no pools and no requirements", err=True)
    click.echo(HEADS[by] + yaml.dump_all(objects, Dumper=_Dumper, sort_keys=False, width=10_000), nl=False)
