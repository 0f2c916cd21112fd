"""The command ``muster-dra-driver``."""

import importlib
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, ClassVar

import click
from click import core

from dra_driver.config import Config
from scheduler.common import duration_flags, help_sections, lazy_imports, options

with lazy_imports.deferred():
    import asyncio

    import structlog

    from dra_driver import app, backends, leaving
    from dra_driver.claims import checkpoints
    from dra_driver.commands import doctor, health
    from dra_driver.commands import verify as verification
    from dra_driver.device_sharing import driver_programs
    from dra_driver.probe import late, pci, probes, roots, sysfs


def settings(command: Callable[..., Any]) -> Callable[..., Any]:
    """Give a command an option for each setting."""
    return options.options(Config, command)


def configured(values: dict[str, Any], here: str = "") -> Config:
    """Check the settings; `here` names the node if nothing is published under its name."""
    if values["node_name"] is None:
        if not here:
            raise click.UsageError("--node-name is missing: give the name of the Node object of this machine")
        values = {**values, "node_name": here}
    return options.validated(Config, values)


class _Command(help_sections.Command):
    """A command that takes the driver's settings."""

    sections: ClassVar = {
        "Devices": (
            "--dynamic-mig --memory-errors --imex-channel --imex-isolation --accelerators --own-devices --numa-lists"
        ),
        "Monitoring": "--http --metrics-tls-port --protect-metrics --health",
        "Paths on the node": "--root --host-root --cdi --library --hook-folder --plugins --registry --pod-resources",
        "Registration in the cluster": "--driver --namespace --pod-uid --v1 --v1beta1",
        help_sections.TIMERS: "--discover-s --health-s --sweep-s",
        help_sections.RESEARCH: "--simulate --simulate-mig-gpus",
    }


class _Group(help_sections.Group, _Command):
    """A group of commands that take the driver's settings."""

    command_class = _Command


class Commands(click.Group):
    """A command group that imports some commands lazily, so that `run` does not load their libraries into memory."""

    LATER = ("conformance", "discover", "slices")
    command_class = _Command
    group_class = _Group

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted([*super().list_commands(ctx), *self.LATER])

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self.LATER:
            return super().get_command(ctx, cmd_name)
        command: click.Command = importlib.import_module(f"dra_driver.commands.{cmd_name}").command
        return command


@click.group(cls=Commands, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 120})
@click.version_option(package_name="muster-scheduler")
def main() -> None:
    """Muster's DRA driver for the GPUs, MIG devices, NICs and other accelerators of a node."""


@main.command()
@settings
def run(**values: Any) -> None:
    """Run the driver on this node until SIGTERM."""
    config = configured(values)
    app.set_up_logs(config.log_level)
    with leaving.whatever_hangs():
        _serve(config)


def _serve(config: Config) -> None:
    try:
        _ = (
            config.sockets,
            pci.mapping(config.accelerators or pci.MAPPING),
        )  # errors in them come before anything is started
        backends.of(config).set_up()
        asyncio.run(app.run(config, late.LateProbe(lambda: open_probe(config), mig_on_demand=config.mig_on_demand)))
    except (*app.STOPPING, ValueError) as error:
        raise click.ClickException(str(error)) from error
    except BaseExceptionGroup as group:
        known, others = group.split(app.STOPPING)
        if known is None or others is not None:
            raise
        raise click.ClickException("; ".join(str(error) for error in _leaves(known))) from group


def open_probe(config: Config) -> probes.Probe:
    """Return the probe for the hardware, once the GPU driver's modules are loaded: after a boot nothing may have done so.

    Raises
    ------
    HardwareError, OSError, ValueError
        As `host.probe`.
    """
    backend = backends.of(config)
    if sysfs.gpus(roots.Root(config.root)) and backend.files().missing_nodes():
        programs = driver_programs.of_host(config.root, config.host_root, config.driver_root)
        try:
            asyncio.run(driver_programs.make_nodes(programs, ()))
        except driver_programs.SharingError as error:
            # NVML gives the reason that counts.
            structlog.get_logger().debug("the GPU driver's modules can't be loaded", error=str(error))
    return backend.probe()


def _leaves(group: BaseExceptionGroup[Any]) -> Iterator[BaseException]:
    """Yield the errors of a group and of the groups in it."""
    for error in group.exceptions:
        if isinstance(error, BaseExceptionGroup):
            yield from _leaves(error)
        else:
            yield error


@main.group("checkpoint")
def checkpoint_group() -> None:
    """Inspect the claims that are prepared on this node."""


@checkpoint_group.command("show")
@settings
def show(**values: Any) -> None:
    """Print and validate the checkpoint file."""
    store = checkpoints.Store(configured(values, "this-node").folder)
    if not store.path.exists():
        raise click.ClickException(f"{store.path} does not exist; nothing was ever prepared")
    try:
        click.echo(checkpoints.show(store.path))
        store.read()
    except (ValueError, OSError) as error:
        raise click.ClickException(str(error)) from error


@main.group("health", invoke_without_command=True)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@settings
@click.pass_context
def health_group(context: click.Context, /, as_json: bool, **values: Any) -> None:
    """Show each GPU's faults, with severity, age and remedy."""
    if context.invoked_subcommand is None:
        health.show(configured(values, "this-node"), as_json)
        return
    for option in context.command.params:
        if context.get_parameter_source(str(option.name)) is core.ParameterSource.COMMANDLINE:
            raise click.UsageError(f"{option.opts[0]} belongs after {context.invoked_subcommand}")


@health_group.command("clear")
@click.argument("gpu")
@click.option(
    "--wait",
    "wait_s",
    type=duration_flags.Duration(3600),
    default=60,
    show_default=True,
    help="Time in seconds to wait for the running driver to clear the faults.",
)
@settings
def clear(gpu: str, wait_s: float, **values: Any) -> None:
    """Clear the faults of GPU (name or UUID) that only events reported.

    Use this after a reset that the driver could not detect.
    """
    health.clear(configured(values, "this-node"), gpu, wait_s)


@health_group.command("release")
@click.argument("gpu")
@click.option(
    "--minutes",
    type=duration_flags.Duration(1440, unit="m"),
    default=10,
    show_default=True,
    help="Time in minutes for which the driver keeps the GPUs closed; 0 ends a release.",
)
@settings
def release(gpu: str, minutes: float, **values: Any) -> None:
    """Close the driver's handles to GPU (name or UUID), so that you can reset it or change its MIG mode."""
    health.release(configured(values, "this-node"), gpu, minutes)


@main.command("doctor")
@click.option("--json", "as_json", is_flag=True, help="Print the findings as JSON.")
@click.option(
    "--verify",
    is_flag=True,
    help="Also run the checks of the command verify, without a recording. Changes no setting.",
)
@click.option(
    "--change-gpu",
    metavar="GPU",
    default="",
    help="As --verify, and also try MIG mode, a partition, time slices and MPS on this GPU (name or UUID), and undo them. "
    "The node must be idle, and the driver must not stand by on it.",
)
@settings
def doctor_command(as_json: bool, verify: bool, change_gpu: str, **values: Any) -> None:
    """Check that the driver can work on this node. Exits with 1 if it can't."""
    if change_gpu:
        app.set_up_logs("error")  # away from the report
    doctor.run(configured(values, "this-node"), as_json, verify=verify, change_gpu=change_gpu)


@main.command("verify")
@click.option(
    "--output",
    "-o",
    type=click.Path(dir_okay=False, allow_dash=True, path_type=Path),
    default=Path("muster-recording.json.gz"),
    show_default=True,
    help="File for the recording, as JSON. It is compressed if the name ends in .gz. With -, the recording goes to "
    "standard output and the report to standard error. If the default file can't be written, or holds something else, a "
    "temporary directory is used.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the verdict and the findings as JSON.")
@click.option(
    "--change-gpu",
    metavar="GPU",
    default="",
    help="Also try MIG mode, a partition, time slices and MPS on this GPU (name or UUID), and undo them. Needs root and "
    "an idle machine that no device plugin or other driver serves.",
)
@settings
def verify_command(output: Path, as_json: bool, change_gpu: str, **values: Any) -> None:
    """Prove the driver on this machine's GPUs, without a cluster.

    It discovers the GPUs, compares their links with nvidia-smi, and starts CUDA with a claim's libraries. It changes no
    setting, writes a recording without serial numbers or host names, and exits with 1 unless the machine is proved.
    """
    app.set_up_logs("error")  # away from the report
    is_default = click.get_current_context().get_parameter_source("output") is core.ParameterSource.DEFAULT
    verification.run(configured(values, "this-node"), output, as_json, change_gpu, may_move=is_default)
