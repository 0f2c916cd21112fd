"""``muster-gateway envoy``: checks an Envoy configuration, or prints one."""

import re
from pathlib import Path
from typing import Any, ClassVar

import click

from muster_gateway.authorisation import bodies
from muster_gateway.endpoints import envoy_configs
from scheduler.common import bad_input, help_sections, lazy_imports

with lazy_imports.deferred():
    import yaml

    from muster_gateway.endpoints import envoy_faults, envoy_limits
    from muster_gateway.policies import compiled_policies
    from scheduler.common import document, options

WORKERS = (("127.0.0.1", 9460), ("127.0.0.1", 9461))
"""Where `muster-gateway run` answers beside Envoy by default."""

GRPC_PORT, HTTP_PORT = 9450, 9451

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
    """Check an Envoy configuration, or print a working one."""


@command.command()
@click.argument("file", type=FILE)
@click.option(
    "--policy", type=FILE, help="GatewayPolicy file. Also checks that Envoy forwards everything that its rules read."
)
def check(file: Path, policy: Path | None) -> int:
    """Find Envoy settings that break hints, identities, accounting or inference.

    FILE is Envoy's bootstrap configuration or a dump from its admin interface (/config_dump), in YAML or JSON. Exits with
    1 if there is a problem. Notes about weighted backends do not count as problems.
    """
    source = document.read(file, ConfigError)
    compiled = None if policy is None else compiled_policies.read(policy)
    faults = envoy_faults.faults(source.value, compiled is not None and compiled.reads_body)
    faults += envoy_limits.faults(source.value, None if compiled is None else compiled.document.spec)
    for fault in (*faults, *envoy_limits.notes(source.value)):
        click.echo(str(source.fault(fault.place, fault.problem, remedy=fault.remedy)))
    if not faults:
        click.echo(f"{file}: no fault")
    return 1 if faults else 0


class _Example(help_sections.Command):
    """The sections of ``example --help``."""

    sections: ClassVar = {
        "Clients": "--tls --client-ca --cors-origin",
        "Connection to Muster": "--over-http --muster-ca --muster-name --muster-client --hint --body-bytes",
        "Connections to model servers": "--new-connections --picker-tls",
        "Monitoring": "--collector --admin-port",
    }


@command.command(cls=_Example)
@click.option(
    "--listener", type=AddressType(), default=("0.0.0.0", 8080), help="Address on which Envoy listens for clients."
)
@click.option(
    "--worker",
    "workers",
    type=AddressType(),
    multiple=True,
    help=(
        "gRPC address of a muster-gateway worker. Repeat it for each worker of each replica. Without --over-http, "
        "Envoy then authorises over gRPC, which takes twice the CPU time."
    ),
)
@click.option(
    "--muster-ca",
    default="",
    metavar="FILE",
    help="Path at which Envoy finds Muster's CA certificate. Enables TLS to Muster.",
)
@click.option(
    "--muster-name", default=SERVICE, show_default=True, help="Server name to expect in Muster's certificate."
)
@click.option(
    "--muster-client",
    nargs=2,
    metavar="CERT KEY",
    help="Envoy's client certificate and key (PEM), if Muster runs with --client-ca.",
)
@click.option(
    "--tls", nargs=2, metavar="CERT KEY", help="Certificate and key (PEM) with which Envoy serves TLS to clients."
)
@click.option(
    "--client-ca",
    default="",
    metavar="FILE",
    help=(
        "With --tls: a CA certificate. Clients must present a certificate that it signed. Envoy then needs its API key "
        f"in the environment variable {envoy_configs.KEY_VARIABLE}."
    ),
)
@click.option(
    "--server",
    "servers",
    type=AddressType(),
    multiple=True,
    required=True,
    help="Address of a model server. Repeat it for each server.",
)
@click.option(
    "--new-connections",
    is_flag=True,
    help="Open a new connection for each request to a model server. Set it for llama.cpp, to avoid occasional 503s.",
)
@click.option("--pool", default="", metavar="NAMESPACE/NAME", help="InferencePool that the servers belong to, if any.")
@click.option(
    "--picker",
    type=AddressType(),
    help="Address of the pool's endpoint picker. Without one, endpoint hints are ignored.",
)
@click.option(
    "--picker-tls", is_flag=True, help="Connect to the endpoint picker with TLS. Its certificate is not verified."
)
@click.option(
    "--mcp-server",
    "mcp_servers",
    type=AddressType(),
    multiple=True,
    help="Address of an MCP server for the path /mcp. Repeat it for each server.",
)
@click.option(
    "--cors-origin",
    "cors_origins",
    multiple=True,
    metavar="ORIGIN",
    help="Origin whose pages may call the gateway, such as https://chat.example.org. Repeat it for each origin.",
)
@click.option(
    "--hint",
    type=click.Choice(["header", "ext_proc"]),
    default="header",
    help="How the endpoint hint reaches Envoy. Use ext_proc for more than 300 endpoints.",
)
@click.option(
    "--over-http",
    type=AddressType(),
    multiple=True,
    help=(
        "Address of a replica's HTTP port. Repeat it for each replica. Defaults to port 9451 on 127.0.0.1, or on the "
        "chart's headless Service if --muster-ca is set."
    ),
)
@click.option(
    "--body-bytes",
    type=click.IntRange(1024, bodies.LONGEST),
    default=envoy_configs.BODY_BYTES,
    show_default=True,
    help=(
        "Maximum number of request body bytes that Envoy sends to Muster. Rules about models and tools deny longer "
        "bodies."
    ),
)
@click.option("--collector", type=AddressType(), help="Address of an OTLP/HTTP collector for Envoy's spans.")
@click.option(
    "--admin-port",
    type=click.IntRange(0, 65535),
    default=9901,
    help="Port of Envoy's admin interface on 127.0.0.1. 0 disables it.",
)
def example(workers: tuple[envoy_configs.Address, ...], **given: Any) -> None:
    """Print a complete Envoy configuration that calls Muster."""
    _check_options(given)
    ca, name, own, tls, client_ca = map(given.pop, ("muster_ca", "muster_name", "muster_client", "tls", "client_ca"))
    host = re.sub(r"^muster-gateway\.", "muster-gateway-replicas.", name) if ca else WORKERS[0][0]
    # Under a name that is not the chart's, the HTTP port is not known.
    if not (workers or given["over_http"] or given["hint"] == "ext_proc" or host == name):
        workers, given["over_http"] = ((host, GRPC_PORT),), ((host, HTTP_PORT),)
    gateway = envoy_configs.Gateway(
        workers=workers or tuple((host, port) for _, port in WORKERS),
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
    for origin in given["cors_origins"]:
        if not re.fullmatch(r"[a-z][a-z+-]*://[a-z0-9.:\[\]-]+", origin):
            problem = f"{origin!r} is not SCHEME://HOST[:PORT] in lower case and without a path"
            raise click.BadParameter(problem, param_hint="--cors-origin")
    if given["over_http"] and given["hint"] == "ext_proc":
        raise click.UsageError("--hint ext_proc needs the decision over gRPC; leave --over-http out")
