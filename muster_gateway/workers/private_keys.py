"""A replica's private keys: one signs its audit log, and one signs the receipts of all replicas.

Neither is stored in the log's folder, so that a person who can read or change the log can't sign another one.
"""

import asyncio
import hashlib
import secrets
import time
from dataclasses import dataclass, field
from pathlib import Path

import structlog
from cryptography.hazmat.primitives.asymmetric import ed25519

from muster_gateway.audit import checkpoints, integrations
from muster_gateway.config import Config
from muster_gateway.workers import key_stores, state_files
from scheduler.common import bad_input, files
from scheduler.common.apiserver import client, errors

RECEIPTS, AUDIT_PREFIX = "receipts.key", "audit-"
KEY_IN_LOG = "key.pem"
"""Where releases up to 0.7.0 stored the log's private key."""

RETRY_S, CHECK_S, ANSWER_S = 2.0, 10.0, 10.0

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class PrivateKeys:
    """Loads or generates the keys, and publishes them in the run folder."""

    config: Config
    api: client.Client | None
    _audit: dict[str, bytes] = field(default_factory=dict, repr=False)  # this log's key, by its name in the store
    _receipts: bytes = field(default_factory=lambda: secrets.token_hex(32).encode(), repr=False)
    _problem: str = ""

    async def load(self) -> ed25519.Ed25519PrivateKey:
        """Wait until both keys are stored, and return the audit log's key.

        A process that restarts while the API server is unreachable continues with the keys in its run folder.

        Raises
        ------
        BadInput
        """
        key = None
        while True:
            try:
                async with asyncio.timeout(ANSWER_S):
                    key = key or await self._load_audit_key()
                    await self._store_and_publish()
                return key
            except errors.FAILED as error:
                if not self._shared_secret():
                    raise bad_input.BadInput(
                        f"the private keys can't be stored: {error}",
                        remedy="set --keys-folder to a persistent, writable folder outside the audit log",
                    ) from error
                self._warn(error)
            if key_before_restart := self._load_published():
                return key_before_restart
            await asyncio.sleep(RETRY_S)

    async def run(self) -> None:
        """Until cancelled, restore keys that the store has lost, and follow a changed key for receipts."""
        while True:
            await asyncio.sleep(CHECK_S)
            try:
                await self._store_and_publish()
            except errors.FAILED as error:
                self._warn(error)

    async def _load_audit_key(self) -> ed25519.Ed25519PrivateKey:
        folder, given = Path(self.config.audit), self.config.audit_key
        if (in_log := folder / KEY_IN_LOG).exists() and not (given and Path(given).resolve() == in_log.resolve()):
            await self._own_store().add(_named(checkpoints.read_private_key(in_log.read_bytes(), str(in_log))))
            in_log.unlink()
            files.sync_folder(folder)
            log.info("the audit log's private key was moved out of the log's folder", file=str(in_log))
        if given:
            return checkpoints.signing_key(Path(given))
        key = self._key_of_log(await self._own_store().add({}))
        if key is None:
            # A stored key must never sign a log that it has not signed before, because that log may be forged.
            if integrations.committed_note(folder):
                log.error("no stored key has signed the audit log, so it continues with a new key", folder=str(folder))
            key = ed25519.Ed25519PrivateKey.generate()
        self._audit = _named(key)
        return key

    def _key_of_log(self, stored: dict[str, bytes]) -> ed25519.Ed25519PrivateKey | None:
        """Return the key that has signed the log, if it is among these."""
        note = integrations.committed_note(Path(self.config.audit))
        keys = (
            checkpoints.read_private_key(pem, name) for name, pem in stored.items() if name.startswith(AUDIT_PREFIX)
        )
        return next((key for key in keys if note and checkpoints.is_signed(note, key.public_key())), None)

    async def _store_and_publish(self) -> None:
        if self._audit:
            await self._own_store().add(self._audit)
        self._receipts = (await self._shared_store().add({RECEIPTS: self._receipts}))[RECEIPTS]
        value = {name: key.hex() for name, key in (self._audit | {RECEIPTS: self._receipts}).items()}
        if value != state_files.read(Path(self.config.run_folder), "keys"):
            state_files.publish(Path(self.config.run_folder), "keys", value, time.time())
        self._problem = ""

    def _load_published(self) -> ed25519.Ed25519PrivateKey | None:
        """Take over the keys of the previous process, and return the audit log's key if they include it."""
        published = state_files.read(Path(self.config.run_folder), "keys")
        if not published:
            return None
        keys = {name: bytes.fromhex(text) for name, text in published.items()}
        self._receipts, self._audit = keys.pop(RECEIPTS), keys
        return checkpoints.signing_key(Path(self.config.audit_key)) if self.config.audit_key else self._key_of_log(keys)

    def _own_store(self) -> key_stores.Store:
        """Return the store of the audit log's key."""
        if self.config.keys_secret and self.api is not None:
            return key_stores.Secret(self.api, self.config.namespace, self.config.keys_secret)
        audit = Path(self.config.audit).resolve()
        if self.config.keys_folder:
            folder = Path(self.config.keys_folder).resolve()
        elif audit.is_mount():  # a key beside a container's volume would be lost with the container
            folder = audit
        else:
            folder = Path(f"{audit}.keys")
        if folder.is_relative_to(audit):
            raise bad_input.BadInput(
                "the private keys need a place outside the audit log's folder",
                file=str(audit),
                remedy="set --keys-folder to another persistent folder, or set --keys-secret",
            )
        return key_stores.Folder(folder)

    def _shared_store(self) -> key_stores.Store:
        """Return the store of the key for receipts. Replicas that share their accounts also share this store."""
        if self.api is not None and (name := self._shared_secret()):
            return key_stores.Secret(self.api, self.config.namespace, name)
        if self.config.cluster_file and self.config.replicas > 1:
            return key_stores.Folder(Path(f"{self.config.cluster_file}.keys"))
        return self._own_store()

    def _shared_secret(self) -> str:
        """Return the name of the Secret that the replicas share, or "" if they use none."""
        if self.api is None:
            return ""
        return self.config.keys_secret or (f"{self.config.service}-keys" if self.config.replicas > 1 else "")

    def _warn(self, error: Exception) -> None:
        if (problem := str(error) or type(error).__name__) != self._problem:
            self._problem, secret = problem, self._shared_secret()
            remedy = f"create the Secret {self.config.namespace}/{secret}, and permit get and update on it"
            log.warning("the private keys can't be read or stored", problem=problem, remedy=remedy if secret else "")


def receipts_key(published: dict[str, str]) -> bytes:
    """Return the key for receipts from the topic ``keys``. It is hashed, because the stored text may have any length."""
    return hashlib.sha256(bytes.fromhex(published[RECEIPTS])).digest()


def _named(key: ed25519.Ed25519PrivateKey) -> dict[str, bytes]:
    """Return the entry of an audit key in a store, which may hold the keys of several logs."""
    fingerprint = hashlib.sha256(key.public_key().public_bytes_raw()).hexdigest()[:16]
    return {f"{AUDIT_PREFIX}{fingerprint}.pem": checkpoints.write_private_key(key)}
