"""Checkpoints: the size and root of a log, signed with Ed25519.

The form is that of https://c2sp.org/tlog-checkpoint and https://c2sp.org/signed-note, which other tools read.
"""

import base64
import binascii
import contextlib
import hashlib
import os
from dataclasses import dataclass
from pathlib import Path

from cryptography import exceptions
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ed25519

from scheduler.common import bad_input, files

ED25519 = b"\x01"
"""The kind of signature, as signed notes number them."""


class CheckpointError(bad_input.BadInput):
    """Something that is no checkpoint, or whose signature is wrong."""


@dataclass(frozen=True, slots=True)
class Checkpoint:
    """A log's name, number of entries and root hash at one moment.

    Attributes
    ----------
    origin : str
        The log's name, which no other log has.
    """

    origin: str
    size: int
    root: bytes

    @property
    def text(self) -> str:
        """The part that is signed."""
        return f"{self.origin}\n{self.size}\n{base64.b64encode(self.root).decode()}\n"


def sign(checkpoint: Checkpoint, key: ed25519.Ed25519PrivateKey) -> str:
    """Return a checkpoint with its signature."""
    signature = _key_id(checkpoint.origin, key.public_key()) + key.sign(checkpoint.text.encode())
    return f"{checkpoint.text}\n— {checkpoint.origin} {base64.b64encode(signature).decode()}\n"


def read(note: str) -> Checkpoint:
    """Return what a checkpoint says, whoever signed it."""
    lines = note.partition("\n\n")[0].split("\n")
    try:
        origin, size, root = lines[:3]
        checkpoint = Checkpoint(origin, int(size), base64.b64decode(root, validate=True))
    except ValueError:
        raise CheckpointError("this is no checkpoint of a log", value=note) from None
    if not origin or str(checkpoint.size) != size or checkpoint.size < 0 or len(checkpoint.root) != 32:
        raise CheckpointError("this is no checkpoint of a log", value=note)
    return checkpoint


def verify(note: str, key: ed25519.Ed25519PublicKey) -> Checkpoint:
    """Return what a checkpoint says, if the key has signed it.

    Raises
    ------
    CheckpointError
        It has not.
    """
    checkpoint = read(note)
    text, _, signatures = note.partition("\n\n")
    for line in signatures.splitlines():
        dash, _, rest = line.partition(" ")
        name, _, encoded = rest.rpartition(" ")
        if dash != "—" or name != checkpoint.origin:
            continue
        with contextlib.suppress(binascii.Error, exceptions.InvalidSignature):
            signature = base64.b64decode(encoded, validate=True)
            if signature[:4] == _key_id(name, key):
                key.verify(signature[4:], f"{text}\n".encode())
                return checkpoint
    raise CheckpointError(f"the key has not signed this checkpoint of {checkpoint.origin}")


def is_signed(note: str, key: ed25519.Ed25519PublicKey) -> bool:
    """Return whether a key has signed a checkpoint."""
    try:
        verify(note, key)
    except CheckpointError:
        return False
    return True


def verifier_key(origin: str, key: ed25519.Ed25519PublicKey) -> str:
    """Return a log's key as readers of signed notes take it: name, ID and key, joined by ``+``."""
    return f"{origin}+{_key_id(origin, key).hex()}+{base64.b64encode(ED25519 + key.public_bytes_raw()).decode()}"


def _key_id(name: str, key: ed25519.Ed25519PublicKey) -> bytes:
    return hashlib.sha256(name.encode() + b"\n" + ED25519 + key.public_bytes_raw()).digest()[:4]


def signing_key(path: Path) -> ed25519.Ed25519PrivateKey:
    """Return the key of a PEM file, which is made if it is missing."""
    with contextlib.suppress(FileNotFoundError):
        return _private_key(path)
    files.make_folder(path.parent)
    text = write_private_key(ed25519.Ed25519PrivateKey.generate())
    own = path.with_name(f".{path.name}.{os.getpid()}")
    files.replace(own, text)
    try:
        with contextlib.suppress(FileExistsError):  # of two processes that begin at once, the first makes the key
            os.link(own, path)
    finally:
        own.unlink()
    files.sync_folder(path.parent)
    return _private_key(path)


def _private_key(path: Path) -> ed25519.Ed25519PrivateKey:
    return read_private_key(path.read_bytes(), str(path))


def read_private_key(data: bytes, name: str) -> ed25519.Ed25519PrivateKey:
    """Return a private key in PEM form; `name` is for errors."""
    try:
        key = serialization.load_pem_private_key(data, None)
    except ValueError, TypeError, exceptions.UnsupportedAlgorithm:
        raise CheckpointError("no private key in PEM form without a password", file=name) from None
    if not isinstance(key, ed25519.Ed25519PrivateKey):
        raise CheckpointError("the log is signed with an Ed25519 key", file=name)
    return key


def write_private_key(key: ed25519.Ed25519PrivateKey) -> bytes:
    """Return a private key in PEM form."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def public_key(path: Path) -> ed25519.Ed25519PublicKey:
    """Return the public key of a PEM file, which may also hold the private one."""
    data = path.read_bytes()
    if b"PRIVATE KEY" in data:
        return _private_key(path).public_key()
    return read_public_key(data, str(path))


def read_public_key(data: bytes, name: str) -> ed25519.Ed25519PublicKey:
    """Return a public key in PEM form; `name` is for errors."""
    try:
        key = serialization.load_pem_public_key(data)
    except ValueError, exceptions.UnsupportedAlgorithm:
        raise CheckpointError("no public key in PEM form", file=name) from None
    if not isinstance(key, ed25519.Ed25519PublicKey):
        raise CheckpointError("the log is signed with an Ed25519 key", file=name)
    return key


def write_public_key(key: ed25519.Ed25519PublicKey) -> bytes:
    """Return a public key in PEM form."""
    return key.public_bytes(serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
