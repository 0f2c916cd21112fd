"""``muster-gateway envoy``: configurations of Envoy, examined and made."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

import click

from muster_gateway.authorisation import bodies
from muster_gateway.endpoints import envoy_configs
from scheduler.common import bad_input, lazy_imports

with lazy_imports.deferred():
    import yaml

    from muster_gateway.endpoints import envoy_faults, envoy_limits
    from muster_gateway.policies import compiled_policies
    from scheduler.common import document, options

WORKERS = (("127.0.0.1", 9460), ("127.0.0.1", 9461))
"""Where `muster-gateway run` answers beside Envoy by default."""

SERVICE = "muster-gateway.muster-system.svc"

FILE = click.Path(exists=True, dir_okay=False, path_type=Path)


class ConfigError(bad_input.BadInput):
    """A file that is no configuration of Envoy."""


class AddressType(click.ParamType[envoy_configs.Address]):
    """An address with a port."""

    name = "address"

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> envoy_configs.Address:
        """Return host and port."""
        if isinstance(value, tuple):
            return value
        host, _, port = str(value).rpartition(":")
        if not host or not port.isascii() or not port.isdigit() or not 0 < int(port) < 65536:
            self.fail(f"{value!r} is not HOST:PORT", param, ctx)
        return host.removeprefix("[").removesuffix("]"), int(port)


@click.group(name="envoy", no_args_is_help=True)
def command() -> None:
    """Examine a configuration of Envoy, or print a right one."""


@command.command()
@click.argument("file", type=FILE)
@click.option("--policy", type=FILE, help="GatewayPolicy; finds out whether Envoy shows all that its rules read.")
def check(file: Path, policy: Path | None) -> int:
    """Find settings that silently lose a hint, an identity or the accounts, or that do not suit inference.

    FILE is YAML or JSON: what Envoy starts with, or a dump of its admin interface (/config_dump). The exit code is 1 where
    there is a fault.
    """
    source = document.read(file, ConfigError)
    compiled = None if policy is None else compiled_policies.read(policy)
    faults = envoy_faults.faults(source.value, compiled is not None and compiled.reads_body)
    faults += envoy_limits.faults(source.value, None if compiled is None else compiled.document.spec)
    for fault in faults:
        click.echo(str(source.fault(fault.place, fault.problem, remedy=fault.remedy)))
    if not faults:
        click.echo(f"{file}: no fault")
    return 1 if faults else 0


@command.command()
@click.option("--listener", type=AddressType(), default=("0.0.0.0", 8080), help="Where clients connect.")
@click.option(
    "--worker",
    "workers",
    type=AddressType(),
    multiple=True,
    help="Port of a worker; give each. [9460 and 9461, of 127.0.0.1 or with --muster-ca of --muster-name]",
)
@click.option(
    "--muster-ca", default="", metavar="FILE", help="PEM file of Muster's CA, as Envoy sees it; turns TLS on."
)
@click.option("--muster-name", default=SERVICE, show_default=True, help="Name in Muster's certificate.")
@click.option("--muster-client", nargs=2, metavar="CERT KEY", help="Envoy's PEM files, if Muster has --client-ca.")
@click.option("--tls", nargs=2, metavar="CERT KEY", help="PEM files with which Envoy serves TLS to clients.")
@click.option(
    "--client-ca", default="", metavar="FILE", help="With --tls: clients have to show a certificate of this CA."
)
@click.option("--server", "servers", type=AddressType(), multiple=True, required=True, help="Server; give each.")
@click.option("--pool", default="", metavar="NAMESPACE/NAME", help="InferencePool of the servers, if they are in one.")
@click.option("--picker", type=AddressType(), help="Endpoint picker of the pool; without one, no hint is followed.")
@click.option("--picker-tls", is_flag=True, help="The picker serves TLS; its certificate is not verified.")
@click.option("--mcp-server", "mcp_servers", type=AddressType(), multiple=True, help="Gets the path /mcp; give each.")
@click.option(
    "--hint", type=click.Choice(["header", "ext_proc"]), default="header", help="ext_proc: over 300 endpoints."
)
@click.option(
    "--over-http",
    type=AddressType(),
    multiple=True,
    help="Muster's HTTP port; Envoy then asks there, which costs half of the processor time.",
)
@click.option(
    "--body-bytes",
    type=click.IntRange(1024, bodies.LONGEST),
    default=envoy_configs.BODY_BYTES,
    show_default=True,
    help="As much of a body Envoy shows to Muster. Rules about models and tools refuse longer ones.",
)
@click.option("--collector", type=AddressType(), help="Where Envoy sends spans (OTLP over HTTP).")
@click.option("--admin-port", type=click.IntRange(0, 65535), default=9901, help="On 127.0.0.1; 0 for none.")
def example(workers: tuple[envoy_configs.Address, ...], **given: Any) -> None:
    """Print a whole configuration with Muster's hooks."""
    _check_options(given)
    ca, name, own, tls, client_ca = map(given.pop, ("muster_ca", "muster_name", "muster_client", "tls", "client_ca"))
    gateway = envoy_configs.Gateway(
        workers=workers or tuple((name if ca else host, port) for host, port in WORKERS),
        log_file="/dev/stdout",
        tls=envoy_configs.ClientCertificates(tls[0], tls[1], client_ca) if tls else None,
        muster_tls=envoy_configs.MusterTls(ca, name, *own or ()) if ca else None,
        **given,
    )
    if gateway.pool and gateway.picker is None:
        click.echo("muster-gateway: without --picker, Envoy ignores the hint and uses all servers in turn", err=True)
    click.echo(yaml.safe_dump(envoy_configs.bootstrap(gateway), sort_keys=False), nl=False)


def _check_options(given: dict[str, Any]) -> None:
    for option, needed in (
        ("picker", "pool"),
        ("picker_tls", "picker"),
        ("client_ca", "tls"),
        ("muster_client", "muster_ca"),
    ):
        if given[option] and not given[needed]:
            raise click.UsageError(f"{options.flag(option)} needs {options.flag(needed)}")
    if given["pool"] and not re.fullmatch("[^/]+/[^/]+", given["pool"]):
        raise click.BadParameter("write NAMESPACE/NAME", param_hint="--pool")
    if given["over_http"] and given["hint"] == "ext_proc":
        raise click.UsageError("--hint ext_proc needs the decision over gRPC; leave --over-http out")
