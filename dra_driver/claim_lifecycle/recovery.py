"""Reconciles the checkpoint, the CDI files and the hardware, at start-up and then periodically.

Nothing in here ends the driver: what cannot be done now is recorded and tried again.

A missing or corrupt checkpoint is rebuilt, and nothing is removed until that has succeeded. The partitions and sharing
settings of a GPU that is lost or hangs remain until the GPU responds again.
"""

import asyncio
import functools
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import replace

import structlog

from dra_driver import event_reasons
from dra_driver.claim_lifecycle import claim_owner, lasting_conditions, pod_claims
from dra_driver.claims import allocated_claims, checkpoints, prepared_claims
from dra_driver.claims.allocated_claims import ClaimUid
from dra_driver.containers import cdi_hooks
from dra_driver.device_sharing import driver_programs, mig_instances
from scheduler.common.apiserver.json_objects import JsonObject
from scheduler.core.model import devices

log = structlog.get_logger()


class Recovery:
    """Restores the prepared claims of a `ClaimOwner`, and removes what deleted claims left behind."""

    def __init__(
        self,
        own: claim_owner.ClaimOwner,
        boot_id: str,
        record: lasting_conditions.RecordEvent,
        prepared_claim: Callable[[prepared_claims.Claim], None] = lambda entry: None,
    ) -> None:
        self.state = own
        self.boot_id = boot_id
        self._record = record
        self.troubles = lasting_conditions.LastingConditions(record)
        self._prepared = prepared_claim
        self._left: set[ClaimUid] | None = None  # claims that are not restored yet; None: not known
        self._missing: set[ClaimUid] = set()  # claims that had no CDI file at the last look
        self._hooks: tuple[cdi_hooks.Program | None, ...] = ()  # what the files of the prepared claims name
        self._in_user_namespace: frozenset[tuple[str, str]] = frozenset()
        self._naming_nics = asyncio.Lock()  # the last claim of a pod to be taken over must also be the last to write
        self._installed = False
        self._stood_by = False  # when the claims were restored last, so that their settings were not applied
        self._read_before = False
        self._failures = self._pause = 0  # of rebuilding
        self._deleted_claims: set[ClaimUid] = (
            set()
        )  # prepared claims that the API server did not have at the last sweep

    async def start(self) -> bool:
        """Read the checkpoint, or set it aside, and make all prepared claims so again, as far as it is possible now.

        Returns whether the checkpoint can be used.
        """
        return await self.troubles.attempt("checkpoint", event_reasons.CHECKPOINT_UNUSABLE, self._bring_up())

    async def mend(self) -> bool:
        """Do what is left of a start, or has become necessary since; return whether all records are there."""
        return await self.start() and await self._rebuilt()

    async def _rebuilt(self) -> bool:
        """Rebuild what is lost; after failures only at every 2nd to 16th call, since it lists the claims of the cluster."""
        if self._pause:
            self._pause -= 1
            return False
        done = await self.troubles.attempt("rebuild", event_reasons.NOT_REBUILT, self.rebuild()) and self._complete()
        self._failures = 0 if done else min(4, self._failures + 1)
        self._pause = 0 if done else 2**self._failures - 1
        return done

    def _complete(self) -> bool:
        try:
            return not self.state.parts.store.read().rebuilding
        except checkpoints.CheckpointError, OSError:
            return False

    async def _bring_up(self) -> None:
        await self.troubles.attempt("hook", event_reasons.HOOK_NOT_INSTALLED, self._install_hook())
        await self._read()
        await self._restore()

    async def _install_hook(self) -> None:
        """Replace another release's copy only once, because two instances run at once during an upgrade."""
        bundled = self.state.parts.container.files.bundled
        if bundled is not None:
            await asyncio.to_thread(bundled.install, replace=not self._installed)
            self._installed = True

    async def _read(self) -> None:
        """Set a file that is damaged or gone aside.

        Raises
        ------
        CheckpointError
            It cannot be replaced, so claims are neither prepared nor given back until it can.
        OSError
            It cannot be read at all.
        """
        store = self.state.parts.store
        if not store.expected and not store.path.exists() and self.state.parts.cdi.claims():
            store.expected = True  # there are files of prepared claims
        try:
            store.read()
            self._read_before = True
            return
        except checkpoints.CheckpointError as error:
            if self._read_before and isinstance(error, checkpoints.VersionError):
                raise  # a newer instance took over, and its file is as it should be
            problem = error
        log.error("the checkpoint is lost", error=str(problem))
        try:
            kept = await asyncio.to_thread(store.set_aside, prepared_claims.Checkpoint(self.boot_id, rebuilding=True))
        except OSError as error:
            text = f"{problem}; it cannot be rewritten: {error}; until then no claim is prepared or unprepared"
            raise checkpoints.CheckpointError(text) from error
        self._left = None
        if kept is not None:
            self._record(
                event_reasons.CHECKPOINT_CORRUPT,
                f"{problem}; saved as {kept.name}; rebuilt from claims and MIG instances",
            )
        else:
            self._record(event_reasons.CHECKPOINT_LOST, f"{problem}; rebuilt from claims and MIG instances")

    async def _restore(self) -> None:
        """Make the claims that are recorded as prepared so again; those that fail are tried again with the next call."""
        if not await self._hardware():
            return
        checkpoint = self.state.parts.store.read()
        files = self.state.parts.container.files
        hooks = await self.state.run_in_hardware_thread(lambda: (files.hook(), replace(files, bundled=None).hook()))
        stands_by = bool(checkpoint.claims) and (await self.state.parts.decision()).stands_by
        # No container can restart while it refers to a hook program that is gone.
        if self._left is None or hooks != self._hooks or (self._stood_by and not stands_by):
            self._left = set(checkpoint.claims)
        self._hooks, self._stood_by = hooks, stands_by
        self._left |= self._without_files(checkpoint) | self._newly_in_user_namespace(checkpoint)
        done = await asyncio.gather(*(self._restored(uid) for uid in self._left))
        self._left = {uid for uid, restored in zip(self._left, done, strict=True) if not restored}
        if checkpoint.boot_id != self.boot_id and not self._left:
            log.info(
                "another boot of the node", before=checkpoint.boot_id, now=self.boot_id, claims=len(checkpoint.claims)
            )
            noted = self.state.parts.store.change(lambda c: replace(c, boot_id=self.boot_id))
            text = "{}; claims cannot be prepared until it can be written"
            await self.troubles.attempt("boot", event_reasons.CHECKPOINT_NOT_WRITTEN, noted, text)

    def _newly_in_user_namespace(self, checkpoint: prepared_claims.Checkpoint) -> set[ClaimUid]:
        """Return the prepared claims that may need another hook: the kubelet can ask before the driver has seen the pod."""
        before, self._in_user_namespace = self._in_user_namespace, self.state.parts.user_namespace_claims()
        new = self._in_user_namespace - before
        return {uid for uid, entry in checkpoint.claims.items() if (entry.namespace, entry.name) in new}

    def _without_files(self, checkpoint: prepared_claims.Checkpoint) -> set[ClaimUid]:
        """Return the prepared claims whose CDI files were removed: missing twice, since a call may be at work on them."""
        before, self._missing = self._missing, set(checkpoint.claims) - self.state.parts.cdi.claims()
        return before & self._missing

    async def _hardware(self) -> bool:
        """Return whether the devices of the node are known; that they are not is a failure only on Muster's own node."""
        if self._hardware_problem() is not None and (await self.state.parts.decision()).stands_by:
            return False
        if (error := self._hardware_problem()) is not None:  # the decision waits for the discovery after a takeover
            self.troubles.begin("hardware", event_reasons.HARDWARE_FAILED, str(error))
            return False
        self.troubles.end("hardware")
        return True

    def _hardware_problem(self) -> mig_instances.HardwareError | None:
        try:
            self.state.parts.machine.current()
        except mig_instances.HardwareError as error:
            return error
        return None

    async def _restored(self, uid: ClaimUid) -> bool:
        async def restore() -> None:
            entry = await self.state.restore_prepared_claim(uid)
            if entry is not None:
                self._prepared(entry)

        return await self.troubles.attempt(
            f"claim {uid}", event_reasons.RESTORE_FAILED, restore(), f"claim {uid}: {{}}"
        )

    async def rebuild(self) -> None:
        """Take over the claims that the API server says are in use here, if the checkpoint was lost.

        Raises
        ------
        Exception
            One of `claim_owner.EXPECTED_ERRORS`; to be called again.
        """
        if not self.state.parts.store.read().rebuilding:
            return
        objects = await self.state.parts.claims.list_allocated_claims()
        # If two claims name one device, the one with a CDI file had it before.
        had = self.state.parts.cdi.claims()
        ours = self._ours(objects)
        first = await asyncio.gather(*(self._taken_over(reference) for reference in ours if reference.uid in had))
        await asyncio.gather(*(self._taken_over(reference) for reference in ours if reference.uid not in had))
        if not all(first):  # a pod may be using their devices: nothing must be swept away, nor be taken for complete
            return
        await self.state.parts.store.change(lambda c: replace(c, rebuilding=False))
        log.info("the checkpoint is rebuilt", claims=len(self.state.parts.store.read().claims))

    def _ours(self, objects: Iterable[JsonObject]) -> list[allocated_claims.Reference]:
        """Return the claims that have a device of this node."""
        pool = self.state.parts.machine.current().name
        references = []
        try:
            for obj in objects:
                metadata = obj["metadata"]
                results = obj["status"]["allocation"].get("devices", {}).get("results") or ()
                if any((row["driver"], row["pool"]) == (self.state.parts.driver, pool) for row in results):
                    references.append(
                        allocated_claims.reference(metadata["namespace"], metadata["name"], metadata["uid"])
                    )
        except (KeyError, TypeError, AttributeError) as error:
            raise claim_owner.UnreachableError(f"list of claims: not as the API has it: {error!r}") from error
        return references

    async def _taken_over(self, reference: allocated_claims.Reference) -> bool:
        async def take_over() -> None:
            wanted = await self.state.fetch_claim(reference)
            self._prepared(await self.state.prepare(reference, wanted, rebuilt=True))
            async with self._naming_nics:
                await pod_claims.PodClaims(self.state).update_nic_variables([wanted] if wanted else [])

        text = f"{reference}: {{}}"
        return await self.troubles.attempt(f"claim {reference.uid}", event_reasons.REBUILD_FAILED, take_over(), text)

    async def sweep(self) -> None:
        """Remove the driver's own leftovers: files, MIG instances, and records whose claims are gone."""
        if (await self.state.parts.decision()).stands_by:
            return
        await self._part("sweep of claims", self._sweep_claims)
        if not self._complete():
            return  # claims that are not known yet may have what seems to be left over
        await self._part("sweep of files", self._sweep_files)
        await self._part("sweep of MPS control daemons", self._sweep_daemons)
        if await self._hardware() and not self.state.parts.released():
            parts = self.state.parts
            unfinished = parts.gpus_needing_cleanup.gpus()
            for gpu in parts.machine.current().gpus:
                if (gpu.mig_enabled and parts.dynamic_mig) or gpu.uuid in unfinished:
                    await self._part(f"sweep of GPU {gpu.uuid}", functools.partial(self._sweep_gpu, gpu))

    async def _part(self, what: str, work: Callable[[], Awaitable[None]]) -> None:
        await self.troubles.attempt(what, event_reasons.SWEEP_FAILED, work(), f"{what}: {{}}")

    async def _sweep_claims(self) -> None:
        """Unprepare claims that the kubelet may not know of, if the API server does not know them either."""
        entries = list(self.state.parts.store.read().claims.values())
        await self._sweep_forgotten([entry for entry in entries if _is_for_the_kubelet(entry)])
        for entry in entries:
            if _is_for_the_kubelet(entry):
                continue
            try:
                allocated_claims.read(
                    await self.state.parts.claims.get(entry.reference), entry.reference, self.state.parts.driver
                )
            except allocated_claims.ClaimError as claim_error:
                log.info("a half prepared claim is gone", claim=str(entry.reference), why=str(claim_error))
                text = f"claim {entry.uid}: {{}}"
                await self.troubles.attempt(
                    f"claim {entry.uid}", event_reasons.SWEEP_FAILED, self.state.unprepare(entry.uid), text
                )
            except claim_owner.UnreachableError as error:
                log.info("claims are not swept: the API server does not answer", error=str(error))
                return

    async def _sweep_forgotten(self, entries: Sequence[prepared_claims.Claim]) -> None:
        """Unprepare claims for which the kubelet will never ask, as after it lost its own records.

        A pod that was deleted by force may still run. So a claim has to be gone at two sweeps, and no container may use it.
        """
        before, self._deleted_claims = self._deleted_claims, set()
        for entry in entries:
            try:
                obj = await self.state.parts.claims.get(entry.reference)
                if (obj.get("metadata") or {}).get("uid") != entry.uid:
                    self._deleted_claims.add(entry.uid)
            except allocated_claims.ClaimError:
                self._deleted_claims.add(entry.uid)
            except claim_owner.UnreachableError as error:
                log.info("prepared claims are not swept: the API server does not answer", error=str(error))
                return
        forgotten = [entry for entry in entries if entry.uid in self._deleted_claims & before]
        used = await self.state.parts.in_use() if forgotten else ()
        for entry in forgotten:
            if used is not None and (entry.namespace, entry.name) not in used:
                log.warning(
                    "a deleted claim is unprepared; the kubelet never asked for that", claim=str(entry.reference)
                )
                text = f"claim {entry.uid}: {{}}"
                await self.troubles.attempt(
                    f"claim {entry.uid}", event_reasons.SWEEP_FAILED, self.state.unprepare(entry.uid), text
                )

    async def _sweep_files(self) -> None:
        """Remove files of claims without a record; one that cannot be removed holds up no other."""
        parts, failed = self.state.parts, []
        for uid in sorted(parts.cdi.claims() | parts.metadata.claims()):
            async with parts.locks.claim(uid):  # a prepare may be about to write them
                if uid in parts.store.read().claims:
                    continue
                log.info("files of no prepared claim are removed", claim=uid)
                try:
                    await asyncio.to_thread(self.state.remove_claim_files, uid)
                except OSError as error:
                    failed.append(error)
        if failed:
            raise failed[0]
        await asyncio.to_thread(parts.cdi.remove_abandoned)
        await asyncio.to_thread(parts.store.remove_abandoned)
        await asyncio.to_thread(self.state.mig.records.remove_earlier_boots)

    async def _sweep_daemons(self) -> None:
        """End MPS control daemons that no record asks for, which also lets all processes use their GPUs again."""
        parts = self.state.parts
        entries = parts.store.read().claims.values()
        for name in parts.daemons.left({entry.mps.daemon for entry in entries if entry.mps is not None}):
            async with parts.locks.claim(name), parts.locks.devices([name]):  # named after a claim or a shared GPU
                if any(
                    entry.mps is not None and entry.mps.daemon == name for entry in parts.store.read().claims.values()
                ):
                    continue
                log.warning("an MPS control daemon of no claim is ended", daemon=name)
                try:
                    await parts.daemons.stop(name)
                except driver_programs.SharingError as error:
                    log.error("an MPS control daemon of no claim stays", daemon=name, error=str(error))

    async def _sweep_gpu(self, gpu: devices.Gpu) -> None:
        """Undo what no record asks for; with the GPU's lock held no record can be about to be written."""
        async with self.state.parts.locks.devices([gpu.uuid]):
            await self.state.clean_up_gpu(gpu.uuid)
            await self.state.disable_mig_if_idle(gpu)


def _is_for_the_kubelet(entry: prepared_claims.Claim) -> bool:
    """Return whether the kubelet asked for a claim and got it, so that it will also give it back."""
    return entry.phase is prepared_claims.Phase.COMPLETED and not entry.rebuilt
