"""Encrypts the hashes that stand for other teams' gangs on pods, so that nobody can test a guessed name against them."""

import hashlib

from cryptography import exceptions
from cryptography.hazmat.primitives.ciphers import aead

from scheduler.controller.lifecycle import context

PREFIX = "sealed-"


class EncryptingSeal(context.Seal):
    """A seal that every leader with the same `secret` can open. Equal texts give equal tokens, so plans stay equal."""

    def __init__(self, secret: str) -> None:
        self._cipher = aead.AESSIV(hashlib.sha256(secret.encode()).digest())

    def close(self, text: str) -> str:
        return text if text.startswith(PREFIX) else PREFIX + self._cipher.encrypt(text.encode(), None).hex()

    def open(self, token: str) -> str:
        """Return the text of a token. A token of another secret, or a text that is no token, is returned as it is."""
        if not token.startswith(PREFIX):
            return token
        try:
            return self._cipher.decrypt(bytes.fromhex(token.removeprefix(PREFIX)), None).decode()
        except ValueError, exceptions.InvalidTag:
            return token
