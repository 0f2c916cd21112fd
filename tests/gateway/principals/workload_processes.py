"""The Workload API of `workload_api` in a process of its own: its protocol can't be loaded beside that of the library."""

import base64
import json
import subprocess
import sys
from pathlib import Path

from cryptography.hazmat.primitives import serialization

from tests.gateway.principals import authorities
from tests.gateway.principals.setups import PLANNER


class WorkloadApi:
    """A Workload API in a process of its own, which serves the bundle that it was last told."""

    def __init__(self, folder: Path) -> None:
        self.address = f"unix:{folder / 'api.sock'}"
        command = [sys.executable, "-m", "tests.gateway.principals.workload_api", self.address]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def tell(self, domain: authorities.Domain) -> None:
        workload = PLANNER.replace("example.org", domain.name)
        key, chain = domain.workload(authorities.Form([workload]))
        der = serialization.Encoding.DER
        secret = key.private_bytes(der, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        parts = {
            "id": workload,
            "chain": b"".join(part.public_bytes(der) for part in chain),
            "key": secret,
            "root": domain.root.public_bytes(der),
            "tokens": json.dumps({"keys": [domain.signer.published("jwt-svid")]}).encode(),
        }
        texts = {
            name: base64.b64encode(part).decode() if isinstance(part, bytes) else part for name, part in parts.items()
        }
        assert self.process.stdin and self.process.stdout
        self.process.stdin.write(json.dumps(texts) + "\n")
        self.process.stdin.flush()
        assert self.process.stdout.readline() == "ready\n"

    def end(self) -> None:
        self.process.terminate()
        self.process.communicate()
