"""``muster-gateway envoy``: configurations of Envoy, examined and made."""

from pathlib import Path

import click
import yaml

from muster_gateway.authorisation import bodies
from muster_gateway.endpoints import envoy_configs, envoy_faults
from muster_gateway.policies import compiled_policies
from scheduler.common import bad_input, document

WORKERS = (("127.0.0.1", 9460), ("127.0.0.1", 9461))
"""Where `muster-gateway run` answers beside Envoy by default."""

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
    """Find how a hint or an identity is lost without a word.

    FILE is YAML or JSON: what Envoy starts with, or a dump of its admin interface (/config_dump). The exit code is 1 where
    there is a fault.
    """
    source = document.read(file, ConfigError)
    faults = envoy_faults.faults(source.value, policy is not None and compiled_policies.read(policy).reads_body)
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
    help="Port of a worker; give each. [127.0.0.1:9460, :9461]",
)
@click.option("--server", "servers", type=AddressType(), multiple=True, required=True, help="Model server; give each.")
@click.option("--picker", type=AddressType(), required=True, help="Endpoint picker of the pool.")
@click.option("--pool", required=True, metavar="NAMESPACE/NAME", help="InferencePool of the model servers.")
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
    default=envoy_configs.BUFFER_BYTES,
    show_default=True,
    help="As much of a body Envoy shows to Muster. Rules about models and tools refuse longer ones.",
)
@click.option("--collector", type=AddressType(), help="Where Envoy sends spans (OTLP over HTTP).")
@click.option("--admin-port", type=click.IntRange(0, 65535), default=9901, help="On 127.0.0.1; 0 for none.")
def example(workers: tuple[envoy_configs.Address, ...], **addresses: object) -> None:
    """Print a whole configuration with Muster's hooks."""
    gateway = envoy_configs.Gateway(
        workers=workers or WORKERS,
        log_file="/dev/stdout",
        **addresses,  # type: ignore[arg-type]
    )
    click.echo(yaml.safe_dump(envoy_configs.bootstrap(gateway), sort_keys=False), nl=False)
