"""Starts the driver: builds its parts, connects them, and runs them in one event loop until a signal arrives."""

import asyncio
import contextlib
import functools
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import orjson
import structlog

from dra_driver import backends, config, event_reasons, hardware_access, offers, ownership, ownership_observer, threads
from dra_driver.claim_lifecycle import claim_owner, claims_api, imex_channels, lasting_conditions, node_events
from dra_driver.claims import allocated_claims, checkpoints, locks
from dra_driver.containers import cdi_files, contents, device_metadata
from dra_driver.device_sharing import mig_instances
from dra_driver.devices import inventories, known_devices, known_rails
from dra_driver.health import clearing, fault_events, kept, source, taints, watcher
from dra_driver.kubelet import health_stream, instances, plugin, sockets
from dra_driver.metrics import driver_metrics, users, work
from dra_driver.probe import on_demand, probes, roots, sysfs
from dra_driver.publish import publish_locks
from scheduler.common.apiserver import access, client
from scheduler.common.telemetry import logs
from scheduler.core.model import nodes

log = structlog.get_logger()

STOPPING = (
    mig_instances.HardwareError,
    sockets.SocketError,
    checkpoints.CheckpointError,
    access.KubeconfigError,
    OSError,
)
"""What keeps the driver from working and ends in a sentence; anything else is a defect and keeps its traceback."""

type Service = Callable[[], Coroutine[Any, Any, None]]


@dataclass(frozen=True, slots=True)
class Node:
    """The node's hardware, and the services that report on it, as `serve` needs them.

    Attributes
    ----------
    services : sequence of functions
        Run beside the plugin until it ends: publishing, discovery, health, metrics.
    add_stream_listener : function
        Takes what is to be called when the health changed.
    decision : function or None
        Returns who owns the node; without one the node is Muster's.
    offering : Offers or None
        Is run with the services, and told of foreign MIG instances.
    publishers : function
        Returns the drivers that publish devices of the node.
    released : function
        Returns whether an administrator needs the GPUs closed.
    user_namespace_claims : function
        Returns namespace and name of the claims of pods with their own user namespace.
    """

    machine: claim_owner.TopologySource
    hardware: mig_instances.Hardware
    driver_version: Callable[[], str]
    events: node_events.NodeEvents
    health: health_stream.Source | None = None
    services: Sequence[Service] = ()
    hooks: instances.Hooks = instances.Hooks()
    add_stream_listener: Callable[[Callable[[], None]], None] = lambda changed: None
    work: work.WorkMetrics = field(default_factory=work.WorkMetrics)
    decision: Callable[[], Awaitable[ownership.Ownership]] | None = None
    offering: offers.Offers | None = None
    publishers: Callable[[], frozenset[str]] = frozenset
    released: Callable[[], bool] = lambda: False
    user_namespace_claims: Callable[[], frozenset[tuple[str, str]]] = frozenset


def parts(config: config.Config, node: Node, claims: claim_owner.ClaimReader) -> claim_owner.Collaborators:
    """Return what a state works with; an instance makes the folders."""
    folder, backend = config.folder, backends.of(config)
    files, daemons = backend.files(), backend.daemons()
    conditions = lasting_conditions.LastingConditions(lambda reason, message: node.events.warn(reason, message))
    made = claim_owner.Collaborators(
        config.driver,
        checkpoints.Store(folder),
        locks.Locks(folder / "locks"),
        cdi_files.CdiFolder(config.cdi, config.driver),
        device_metadata.MetadataFolder(folder / "metadata", str(folder / "metadata"), config.driver),
        contents.Source(
            files, node.hardware, daemons, node.driver_version, lambda: config.gives_imex_channel(node.publishers())
        ),
        node.hardware,
        daemons,
        daemons.programs,
        node.machine,
        claims,
        config.dynamic_mig,
        users.Kubelet(config.pod_resources, config.driver).claims,
        released=node.released,
        warn=lambda reason, message: conditions.begin(reason, reason, message),
        checks=lambda gpus, modprobe_failed: backend.checks(gpus, node.driver_version(), modprobe_failed),
        user_namespace_claims=node.user_namespace_claims,
        find_rdma_nic=lambda pci_bus_id: sysfs.find_rdma_nic(roots.Root(config.root), pci_bus_id),
    )
    if isinstance(node.machine, inventories.Inventory):
        made = replace(made, rediscover=node.machine.refresh)
    return made if node.decision is None else replace(made, decision=node.decision)


async def serve(
    config: config.Config, api: client.Client, node: Node, ready: Callable[[], None] = lambda: None
) -> None:
    """Run one instance until SIGTERM or SIGINT, and leave cleanly."""
    status = claims_api.StatusWriter(api, config.driver, node.machine)

    def prepared_claim(entry: Any) -> None:
        status.update(entry)
        node.hooks.prepared_claim(entry)

    def event(reason: str, message: str) -> None:
        node.events.warn(reason, message)
        node.hooks.event(reason, message)

    def note(reason: str, message: str) -> None:
        node.events.note(reason, message)
        node.hooks.note(reason, message)

    def refused(wanted: allocated_claims.ResourceClaim, error: BaseException) -> None:
        status.update(claims_api.refusal(wanted, error))
        if node.offering is not None:
            node.offering.refresh()

    def call_ended(call: plugin.Call) -> None:
        if call.method == "unprepare":
            _forget(status, running.state.parts.store)
        node.work.ended(call)
        node.hooks.call_ended(call)

    hooks = replace(node.hooks, prepared_claim=prepared_claim, event=event, call_ended=call_ended, note=note)
    collaborators = parts(config, node, claims_api.ApiClaims(api, config.node_name))
    if config.imex_isolation == "namespace":
        collaborators = replace(collaborators, imex_channel=imex_channels.ImexChannels(api, config.namespace).of)
    running = instances.DriverInstance(
        collaborators,
        config.sockets,
        checkpoints.boot_id(config.root),
        node.health if config.health else None,
        hooks,
        instances.Settings(config.sweep_s, versions=config.versions),
    )
    running.plugin = work.Plugin(running.state, node.work, prepared_claim=prepared_claim, ended=call_ended)
    running.plugin.refused = refused
    if running.stream is not None:
        node.add_stream_listener(running.stream.changed)
    with _signals() as stopped:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(work()) for work in (status.run, node.events.run, *node.services)]
            if node.offering is not None:
                owner = running.state
                listing = owner.list_foreign_mig_instances if config.dynamic_mig else owner.list_static_mig_instances
                offering = node.offering.run(
                    listing, owner.modes.unreachable, owner.check_for_missing_programs, owner.unusable.check
                )
                tasks.append(group.create_task(offering))
            if await _started(running, stopped):
                tasks.append(group.create_task(running.run()))
                ready()
                await stopped.wait()
                log.info("stopping")
                await running.stop()
            for task in tasks:
                task.cancel()


async def _started(running: instances.DriverInstance, stopped: asyncio.Event) -> bool:
    """Start an instance, which may have to wait for the disk or the API server; return False if a signal was first."""
    starting, signalled = asyncio.create_task(running.start()), asyncio.create_task(stopped.wait())
    try:
        await asyncio.wait((starting, signalled), return_when=asyncio.FIRST_COMPLETED)
        if starting.done():
            await starting
            return True
        log.info("stopping before startup finished")
        starting.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await starting
        return False
    finally:
        starting.cancel()
        signalled.cancel()


def _forget(status: claims_api.StatusWriter, store: checkpoints.Store) -> None:
    """Drop the claims that are not prepared any more; what cannot be read now is dropped after the next call."""
    try:
        status.keep(store.read().claims)
    except (checkpoints.CheckpointError, OSError) as error:
        log.warning("unprepared claims stay in memory", error=str(error))


async def run(config: config.Config, probe: probes.Probe) -> None:
    """Serve until a signal; the hardware is not touched before the node is known to be Muster's or to have its claims."""
    reading = threads.Threads(nodes.MAX_GPUS + 2, "reading")  # each GPU's calls, the events, and discovery
    try:
        with contextlib.suppress(OSError):  # the instance records it and tries again
            config.folder.mkdir(parents=True, exist_ok=True)
        store, backend = checkpoints.Store(config.folder), backends.of(config)
        names = known_devices.File(backend.names_folder, lambda: known_devices.prepared_device_names(store))
        cdi = cdi_files.CdiFolder(config.cdi, config.driver)
        has_claims = functools.partial(hardware_access.may_have_claims, checkpoints.Store(config.folder), cdi)
        async with contextlib.AsyncExitStack() as stack:
            api = await client.Client.connect(config.kubeconfig, user_agent="muster-dra-driver")
            await stack.enter_async_context(api)
            events = node_events.NodeEvents(api, config.driver, config.node_name)
            backend.announce(events.warn)
            observer = ownership_observer.Observer(api, config.node_name, config.driver, events.note)
            observing = await stack.enter_async_context(_started_early(observer.run))
            is_open = has_claims() or not (await observer.decision()).stands_by
            report_lost_modes = _lost_modes(backend, events)
            if is_open:
                inventory = await inventories.Inventory.begin(
                    probe, config.node_name, names, reading, rail_patterns=observer.rail_patterns
                )
            else:
                inventory = inventories.Inventory.undiscovered(
                    probe, config.node_name, names, reading, observer.rail_patterns
                )
            report_lost_modes(inventory.published)
            inventory.add_listener(report_lost_modes)

            def report_unmatched_rails(machine: nodes.NodeTopology) -> None:
                facts, patterns = inventory.discovered.nics, observer.rail_patterns()
                if warning := known_rails.describe_unmatched(machine, facts, patterns):
                    events.warn(event_reasons.RAILS_NOT_FOUND, warning)

            report_unmatched_rails(inventory.published)
            inventory.add_listener(report_unmatched_rails)
            measured = work.WorkMetrics()
            publishing = work.Publisher(
                api,
                config.node_name,
                config.driver,
                measured,
                config.own_devices,
                lists=config.numa_lists,
                lock=publish_locks.PublishLock(config.folder),
            )
            watching = _watcher(config, probe, inventory.published, reading)
            access = hardware_access.HardwareAccess(inventory, watching, observer, has_claims, reading, is_open=is_open)
            offering = offers.Offers(
                publishing.want, access.current, events.warn, config.discover_s, not config.dynamic_mig
            )
            observer.add_listener(offering.refresh)
            # Devices reach the publisher through the watcher, which adds the taints: no slice goes out without them.
            watching.add_listener(offering.update)
            faults = fault_events.FaultEvents(watching, events.warn, events.note)
            watching.add_listener(faults.update)
            inventory.add_listener(watching.update_devices)
            watching.add_cleared_listener(
                lambda request, name: events.note(event_reasons.FAULTS_CLEARED, request.event_message(name))
            )
            await watching.start()
            metrics = driver_metrics.Service(config, api, inventory, watching, publishing, measured)
            metrics.follow_ownership(lambda: observer.current)
            using: Service = functools.partial(access.run, config.discover_s, offering.refresh)
            services = (observing, using, publishing.run, faults.run, *metrics.services)
            node = Node(
                inventory,
                probe,
                lambda: inventory.discovered.driver_release,
                events,
                watching.source,
                services,
                instances.Hooks(registered=metrics.registration, note=lambda *_: offering.refresh()),
                watching.add_stream_listener,
                measured,
                access.decision,
                offering,
                observer.publishers,
                lambda: bool(watching.released),
                observer.user_namespace_claims,
            )
            # Stop as the kubelet would: claims in progress finish, and the restarted container reopens the library.
            watching.add_end_listener(lambda: signal.raise_signal(signal.SIGTERM))
            await serve(config, api, node, metrics.started)
            if watching.ended:
                raise probes.SessionEnded(watching.ended)
    finally:
        await _let_go(probe, reading)


def _lost_modes(backend: backends.Backend, events: node_events.NodeEvents) -> Callable[[nodes.NodeTopology], None]:
    """Return a function that compares the first GPUs that are found with those of the driver's last run."""
    before = None
    with contextlib.suppress(OSError, ValueError):  # the inventory reports a damaged file
        before = known_devices.published(backend.names_folder)

    def report(machine: nodes.NodeTopology) -> None:
        nonlocal before
        if before is None or not machine.gpus:
            return
        lost, before = on_demand.lost_modes(before, machine), None
        if lost:
            events.warn(
                event_reasons.MIG_MODE_LOST,
                f"MIG mode has ended on {', '.join(lost)}, as it does with every reboot, and is restored only for"
                " prepared claims; set --mig-on-demand, or enable it at each boot with nvidia-smi -mig 1",
            )

    return report


@contextlib.asynccontextmanager
async def _started_early(service: Service) -> AsyncIterator[Service]:
    """Run a service from now on, and yield one that stands for it among the others, so that its errors end the driver."""
    task = asyncio.create_task(service())

    async def joined() -> None:
        await task

    try:
        yield joined
    finally:
        task.cancel()
        await asyncio.wait((task,))


async def _let_go(probe: probes.Probe, reading: threads.Threads) -> None:
    """End the session with the library, but not below calls that are still in it; nor wait for those that hang."""
    if await reading.close() and not threads.calls_in_progress():
        closing = asyncio.get_running_loop().run_in_executor(threads.Threads(1, "closing"), probe.close)
        for closed in (await asyncio.wait((closing,), timeout=threads.LEAVE_S))[0]:
            closed.result()


def _watcher(
    config: config.Config, probe: probes.Probe, machine: nodes.NodeTopology, reading: threads.Threads
) -> watcher.HealthWatcher:
    requests = clearing.Clearing(clearing.RequestFolder(config.folder / clearing.FOLDER))
    faults = kept.Faults(config.folder / kept.FILE, checkpoints.boot_id(config.root))
    times = taints.Times(config.folder / taints.FILE)
    files = watcher.HealthFiles(faults, times, requests)
    watching = watcher.HealthWatcher(probe, machine, source.Source(machine.name), files, config.health_s, reading)
    if config.memory_errors == "reset":
        watching.distrust_memory()
    return watching


@contextlib.contextmanager
def _signals() -> Iterator[asyncio.Event]:
    """Yield an event that SIGTERM and SIGINT set."""
    loop, stopped = asyncio.get_running_loop(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stopped.set)
    try:
        yield stopped
    finally:
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.remove_signal_handler(number)


def set_up_logs(level: str) -> None:
    """Write one JSON object for each record to the standard error."""
    logs.to_stderr(level, lambda record, **_: orjson.dumps(record, default=str).decode())
