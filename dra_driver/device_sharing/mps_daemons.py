"""Starts, adopts, configures, supervises and stops MPS control daemons.

A daemon is a unit of the host's systemd, so that it outlives the driver's container: with it, all processes that
compute through it would fail. The instance of the driver that needs a daemon takes over one that answers on its pipes,
so that an upgrade starts no second one. On a host without systemd a daemon ends with the container that started it;
then the instance that supervises it restarts it, and pods have to start their processes again.
"""

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import threading
from collections.abc import Collection, Sequence
from dataclasses import replace
from pathlib import Path

import structlog

from dra_driver import selinux_labels
from dra_driver.claims import container_edits, prepared_claims
from dra_driver.device_sharing.driver_programs import (
    DEFAULT,
    EXCLUSIVE,
    TOP,
    Programs,
    SharingError,
    missing,
    run,
    set_compute_mode,
)
from scheduler.common.tasks import wait_for_event

START_S = 10.0  # until the control daemon answers
STOP_S = 10.0  # until it ends by itself
LOOKS = 20  # for a daemon that was killed, a tenth of a second apart
WATCH_S = 1.0
RESTART_S = (1.0, 2.0, 5.0, 10.0, 30.0)  # pauses before restarts; the last one repeats

CONTAINER_PIPES = "/tmp/nvidia-mps"
MAX_PIPES = 107 - len("/control_privileged")
"""The longest path of a folder in which the daemon can bind its sockets."""

# Everything is mounted in a namespace of the program's own. A root that is not ours may be read-only, but has a /tmp.
# The server looks itself up in /proc/self: the host's /proc knows it by another process id than it has itself.
ENTER = """
root=$1 pipes=$2 logs=$3 memory=$4; shift 4
if [ -n "$memory" ]; then mount --bind "$memory" "$root/dev/shm"; fi
if [ -z "$pipes" ]; then exec "$@"; fi
mount -t proc muster-mps "$root/proc"
mount -t tmpfs -o size=1m,mode=755 muster-mps "$root/tmp"
mkdir "$root/tmp/nvidia-mps" "$root/tmp/nvidia-mps-log"
mount --bind "$pipes" "$root/tmp/nvidia-mps"
mount --bind "$logs" "$root/tmp/nvidia-mps-log"
exec chroot "$root" "$@"
"""

LOGGED = 'log=$1; shift; exec "$@" >>"$log" 2>&1'
"""In the foreground the daemon logs to its standard output, and writes no file itself."""
LOG = "control.log"
MAX_LOG = 1 << 20

STAY = "-f"
MANY_USERS = "-M"
"""One server for the processes of all users. Otherwise those of a second user wait until the first user's have ended.

Control daemons accept it for GPUs before Volta too, and then refuse every process that is not root's.
"""

UNIT = "muster-mps"
"""Start of the names of the units."""

log = structlog.get_logger()


class _EndedAtStart(SharingError):
    """The daemon did not stay, perhaps since it doesn't know an option."""


class Daemon:
    """One MPS control daemon and the folders through which processes reach it.

    Attributes
    ----------
    memory : Path
        Memory that the daemon's servers and their clients share: a file system of its own, as large as `memory_mib`, so
        that no client can fill the driver's disk. Without a size, or if nothing can be mounted, there is none.
    on_host : Path
        What the host calls the daemon's folder.
    """

    def __init__(
        self, name: str, folder: Path, programs: Programs, memory_mib: int | None = None, on_host: Path | None = None
    ) -> None:
        self.name = name
        self.programs = programs
        self._memory_mib = half_of_memory() if memory_mib is None else memory_mib
        self.on_host = on_host or folder
        self.pipes = folder / "pipe"
        self.logs = folder / "log"
        self.memory = folder / "shm"
        self._gpus_file = folder / "gpus"
        self._settings = prepared_claims.Mps(name)
        self._uuids = tuple[str, ...]()
        self._many_users = True
        self._child: subprocess.Popen[bytes] | None = None  # not the loop's kind, which is killed when the loop ends
        self._watcher: asyncio.Task[None] | None = None
        self._changing = asyncio.Lock()
        self._leaving = asyncio.Event()

    @property
    def address(self) -> Path:
        """The path by which programs outside of a container reach `pipes`: a link, if that saves a socket's last bytes."""
        return self.pipes if len(bytes(self.pipes)) <= MAX_PIPES else self.pipes.with_name("p")

    def _environment(self, programs: Programs) -> dict[str, str]:
        pipes, logs = str(self.address), str(self.logs)
        if programs.root != TOP:
            pipes, logs = CONTAINER_PIPES, f"{CONTAINER_PIPES}-log"
        return {**programs.environment, "CUDA_MPS_PIPE_DIRECTORY": pipes, "CUDA_MPS_LOG_DIRECTORY": logs}

    def _control(self, programs: Programs, *args: str) -> tuple[str, ...]:
        """Return the command that runs the control program where it sees the daemon's folders."""
        program = (str(programs.mps_control), *args)
        if programs.root == TOP:
            return self.client(*program)
        return self._entered(str(programs.root), self.pipes.parent, *program)

    def client(self, *program: str) -> tuple[str, ...]:
        """Return the command that runs one of our own programs with the daemon's shared memory."""
        return self._entered("/", None, *program) if self.memory.is_mount() else program

    def _entered(self, root: str, folder: Path | None, *program: str) -> tuple[str, ...]:
        """Return the command that runs a program below a root; without a folder it finds the pipes where they are."""
        pipes, logs = (str(folder / "pipe"), str(folder / "log")) if folder else ("", "")
        memory = str((folder or self.memory.parent) / "shm") if self.memory.is_mount() else ""
        enter = ("unshare", "--mount", "--propagation", "slave", "sh", "-ec", ENTER, "mps")
        return (*enter, root, pipes, logs, memory, *program)

    async def ensure(self, settings: prepared_claims.Mps, uuids: Sequence[str], many_users: bool = True) -> None:
        """Make a daemon answer with these settings, and keep it so until `stop` or `leave`; after a failure too.

        Parameters
        ----------
        many_users : bool
            The GPUs can serve processes of different users at once.

        Raises
        ------
        SharingError
        """
        self._settings, self._uuids, self._many_users = settings, tuple(uuids), many_users
        try:
            await self._bring_up()
        finally:
            self.keep(settings, uuids, many_users)

    def keep(self, settings: prepared_claims.Mps, uuids: Sequence[str], many_users: bool) -> None:
        """Supervise a daemon that was set up earlier; nothing is changed as long as it runs."""
        self._settings, self._uuids, self._many_users = settings, tuple(uuids), many_users
        if self._watcher is None or self._watcher.done():
            self._leaving = asyncio.Event()
            self._watcher = asyncio.create_task(self._supervise(self._leaving))

    async def _supervise(self, leaving: asyncio.Event) -> None:
        """Start the daemon whenever it does not run; never cancelled, which may lose a program that is just started."""
        failures = 0
        while not await self._ended(leaving):
            pause = RESTART_S[min(failures, len(RESTART_S) - 1)]
            log.warning("MPS control daemon does not run; it is started", daemon=self.name, pause_s=pause)
            if await wait_for_event(leaving, pause):
                return
            try:
                await self._bring_up()
            except (SharingError, OSError) as error:
                failures += 1
                log.error("MPS control daemon does not start", daemon=self.name, error=str(error))
            else:
                failures = 0

    async def _ended(self, leaving: asyncio.Event) -> bool:
        """Wait until the daemon does not run; return whether it is to be left alone."""
        while not leaving.is_set() and (self._child.poll() is None if self._child else await self._answers()):
            await wait_for_event(leaving, WATCH_S)
            self._rotate_log()
        return leaving.is_set()

    def _rotate_log(self) -> None:
        """Bound the log, in which the daemon notes every command. It keeps the file open, so that is copied."""
        with contextlib.suppress(OSError):
            if (self.logs / LOG).stat().st_size > MAX_LOG:
                shutil.copyfile(self.logs / LOG, self.logs / f"{LOG}.1")
                os.truncate(self.logs / LOG, 0)

    async def _bring_up(self) -> None:
        """Take over the daemon that answers, or start one; give it its settings in either case."""
        async with self._changing:
            for folder in (self.pipes, self.logs, self.memory):
                folder.mkdir(parents=True, exist_ok=True)
            await self._share_memory()
            if not self.address.exists():
                self.address.symlink_to(self.pipes.name)
            selinux_labels.open_to_containers(self.pipes, self.memory)
            running = await self._answers()
            if self._child is not None and self._child.poll() is not None:
                self._child = None  # a unit goes on where the program that waits for it ends
            if running and self._named() != list(self._uuids):
                await self._quit()  # it serves devices that are gone
                running = False
            # Before the first mode: `stop` gives back what is named here.
            self._gpus_file.write_text("\n".join(self._uuids))
            for uuid in self._uuids:
                await set_compute_mode(self.programs, uuid, EXCLUSIVE)
            if not running:
                await self._start()
            for command in commands(self._settings, self._uuids):
                await self._command(command)

    async def _share_memory(self) -> None:
        """Mount the memory, or give it its size if an earlier release gave it another one."""
        if not self._memory_mib:
            return
        options = f"size={self._memory_mib}m,mode=1777,nosuid,nodev,noexec"
        if self.memory.is_mount():
            now = os.statvfs(self.memory)
            if now.f_blocks * now.f_frsize == self._memory_mib << 20:
                return
            options = f"remount,{options}"
        try:
            await run(("mount", "-t", "tmpfs", "-o", options, "muster-mps", str(self.memory)))
        except SharingError as error:
            log.warning("MPS and its clients share no memory", daemon=self.name, error=str(error))

    async def _start(self) -> None:
        """Start a daemon for the processes of all users, or of one user at a time where it or the GPUs know nothing else."""
        programs = self.programs.now()
        within = replace(programs, units=None)  # our container; for a host whose systemd does not take the unit
        last: _EndedAtStart | None = None
        for options in ((STAY, MANY_USERS), (STAY,)) if self._many_users else ((STAY,),):
            for place in (programs, within) if programs.units else (within,):
                try:
                    await self._started(place, *options)
                except _EndedAtStart as error:
                    last = error
                    continue
                self._warn(place, options, last)
                return
        if last is not None:
            raise last

    def _warn(self, programs: Programs, options: Sequence[str], error: _EndedAtStart | None) -> None:
        """Log what users miss with the daemon that was started."""
        if MANY_USERS not in options:
            log.warning(
                "this MPS control daemon serves one user at a time: processes of other users wait for their turn",
                daemon=self.name,
                error=str(error),
            )
        if programs.units is None and programs.root != TOP:
            log.warning(
                "this MPS control daemon ends with the driver's container, and so do the processes that use it",
                daemon=self.name,
                error=str(error or "the host has no systemd"),
            )

    async def _started(self, programs: Programs, *args: str) -> None:
        """Start a daemon and wait until it answers."""
        child = self._child = self._spawn(programs, *args)
        try:
            async with asyncio.timeout(START_S):
                while not await self._answers():  # another instance's daemon may answer: ours ends then
                    if child.poll() is not None:
                        raise _EndedAtStart(
                            f"{programs.mps_control}: exit status {child.returncode} at start; see {self.logs / LOG}"
                        )
                    await asyncio.sleep(0.05)
        except TimeoutError:
            await self._kill(child)
            kind = SharingError if programs.units is None else _EndedAtStart  # it may be systemd that does not answer
            raise kind(f"{programs.mps_control}: no answer after {START_S:.0f} s; see {self.logs / LOG}") from None
        if child.poll() is not None:
            self._child = None

    def _spawn(self, programs: Programs, *args: str) -> subprocess.Popen[bytes]:
        """Start a daemon as a unit of the host, or in our container."""
        command = _logged(self.logs, self._control(programs, *args))
        environment = self._environment(programs) | {"CUDA_VISIBLE_DEVICES": ",".join(self._uuids)}
        if programs.units is not None:
            command = self._entered(programs.units.driver_root, self.on_host, str(programs.mps_control), *args)
            environment |= {
                "CUDA_MPS_PIPE_DIRECTORY": CONTAINER_PIPES,
                "CUDA_MPS_LOG_DIRECTORY": f"{CONTAINER_PIPES}-log",
            }
            command = programs.units.start(f"{UNIT}-{self.name}", environment, _logged(self.on_host / "log", command))
        try:
            child = subprocess.Popen(
                command,
                env={**os.environ, **environment},
                stdin=subprocess.DEVNULL,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )
        except OSError as error:
            raise SharingError(
                f"{programs.mps_control}: {error.strerror}; is the GPU driver installed there?"
            ) from error
        threading.Thread(target=child.wait, name=f"mps {self.name}", daemon=True).start()  # so that it is no zombie
        return child

    async def _answers(self) -> bool:
        try:
            await self._command("get_server_list")
        except SharingError:
            return False
        return True

    async def _command(self, text: str) -> str:
        programs = self.programs.now()
        return await run(self._control(programs), f"{text}\n", self._environment(programs))

    def _named(self) -> list[str]:
        """Return the devices that the daemon serves, or that may still have its mode."""
        return self._gpus_file.read_text().split() if self._gpus_file.exists() else []

    async def stop(self, unusable: Collection[str] = ()) -> None:
        """End the daemon, let all processes use its GPUs again but the `unusable` ones, and forget its files.

        Raises
        ------
        SharingError
            The daemon stays, or a GPU keeps its mode; to be called again.
        """
        await self.leave()
        async with self._changing:
            await self._quit()
            for uuid in self._named():
                if uuid not in unusable:
                    await set_compute_mode(self.programs, uuid, DEFAULT)
            if self.memory.is_mount():
                await run(("umount", "--lazy", str(self.memory)))
            shutil.rmtree(self.pipes.parent, ignore_errors=True)

    async def _quit(self) -> None:
        """End the daemon.

        Raises
        ------
        SharingError
            It was started in the container of another instance, and goes on.
        """
        try:
            await self._command("quit")
        except SharingError as error:
            log.info("no MPS control daemon takes a quit", daemon=self.name, answer=str(error))
            if missing(self.programs, mps=True):  # it may run on without its program, and hold the GPUs
                await self._kill(self._child)
        child, self._child = self._child, None
        try:
            async with asyncio.timeout(STOP_S):
                while child.poll() is None if child is not None else await self._answers():
                    await asyncio.sleep(0.05)
        except TimeoutError:
            log.warning("MPS control daemon does not quit; it is killed", daemon=self.name)
            await self._kill(child)
            if child is None and not await self._has_stopped_answering():
                raise SharingError(f"{self.programs.now().mps_control}: the daemon {self.name} does not quit") from None

    async def _has_stopped_answering(self) -> bool:
        """Return whether a daemon that was killed has stopped answering; on a busy machine it takes a moment to end."""
        for _ in range(LOOKS):
            if not await self._answers():
                return True
            await asyncio.sleep(0.1)
        return False

    async def _kill(self, child: subprocess.Popen[bytes] | None) -> None:
        """End a daemon that does not end by itself, with the units that it may be in."""
        units = self.programs.now().units
        if units is not None:
            with contextlib.suppress(SharingError):  # it may be in none
                await run(units.kill(f"{UNIT}-{self.name}"))
        if child is not None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(child.pid, signal.SIGKILL)
            await asyncio.to_thread(child.wait)

    async def leave(self) -> None:
        """Stop watching; the daemon goes on for the pods that use it."""
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            self._leaving.set()
            await asyncio.wait([watcher])


def _logged(folder: Path, command: Sequence[str]) -> tuple[str, ...]:
    return ("sh", "-c", LOGGED, "mps", str(folder / LOG), *command)


def half_of_memory() -> int:
    """Return the MiB that all containers of a daemon share as /dev/shm: a limit, of which only what is written is taken."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // 2 >> 20


def commands(settings: prepared_claims.Mps, uuids: Sequence[str]) -> list[str]:
    """Return the settings as commands of the control daemon, which counts devices as it sees them."""
    texts = []
    if settings.active_thread_percentage:
        texts.append(f"set_default_active_thread_percentage {settings.active_thread_percentage}")
    for i, uuid in enumerate(uuids):
        limit = settings.limit_mib(uuid, i)
        if limit:
            texts.append(f"set_default_device_pinned_mem_limit {i} {limit}M")
    return texts


class Daemons:
    """All MPS control daemons of the node, by name."""

    def __init__(self, folder: Path, on_host: str, programs: Programs, memory_mib: int | None = None) -> None:
        self.folder = folder
        self.on_host = on_host
        self.programs = programs
        self._memory_mib = memory_mib
        self._running: dict[str, Daemon] = {}

    def _daemon(self, name: str) -> Daemon:
        if name not in self._running:
            place = Path(self.on_host) / name
            self._running[name] = Daemon(name, self.folder / name, self.programs, self._memory_mib, place)
        return self._running[name]

    async def ensure(self, settings: prepared_claims.Mps, uuids: Sequence[str], many_users: bool = True) -> None:
        """Make a daemon serve devices, and processes of different users at once if the GPUs can do that."""
        await self._daemon(settings.daemon).ensure(settings, uuids, many_users)

    def keep(self, settings: prepared_claims.Mps, uuids: Sequence[str], many_users: bool) -> None:
        """Supervise the daemon of a prepared claim."""
        self._daemon(settings.daemon).keep(settings, uuids, many_users)

    async def stop(self, name: str, unusable: Collection[str] = ()) -> None:
        """End a daemon; GPUs that are `unusable` keep their mode."""
        await self._daemon(name).stop(unusable)
        del self._running[name]

    def left(self, known: Collection[str]) -> list[str]:
        """Return the daemons of which there are files, without those that are known."""
        if not self.folder.is_dir():
            return []
        return sorted({path.name for path in self.folder.iterdir() if path.is_dir()} - set(known))

    async def leave(self) -> None:
        """Stop watching all daemons."""
        for daemon in self._running.values():
            await daemon.leave()

    def edits(self, settings: prepared_claims.Mps, milli: int, memory_mib: int = 0) -> container_edits.Edits:
        """Return what a container needs to reach its daemon, limited to its part of a shared GPU."""
        env = [f"CUDA_MPS_PIPE_DIRECTORY={CONTAINER_PIPES}"]
        if milli < 1000:
            percentage = min(max(1, milli // 10), settings.active_thread_percentage or 100)
            env.append(f"CUDA_MPS_ACTIVE_THREAD_PERCENTAGE={percentage}")
        if memory_mib:
            env.append(f"CUDA_MPS_PINNED_DEVICE_MEM_LIMIT=0={memory_mib}M")  # the daemon of a share has one GPU
        folder = f"{self.on_host}/{settings.daemon}"
        mounts = [container_edits.Mount(f"{folder}/pipe", CONTAINER_PIPES, container_edits.READ_WRITE)]
        if (self.folder / settings.daemon / "shm").is_mount():
            mounts.append(container_edits.Mount(f"{folder}/shm", "/dev/shm", container_edits.READ_WRITE))
        return container_edits.Edits(tuple(env), (), tuple(mounts))
