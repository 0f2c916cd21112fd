"""A folder of an S3-compatible bucket, ``s3://BUCKET/PREFIX``.

Credentials, region and endpoint come from where all programs of that kind look for them: ``AWS_ACCESS_KEY_ID``,
``AWS_REGION``, ``AWS_ENDPOINT_URL`` and their like, a web identity token, or the machine's role.
"""

import os
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import timedelta

import obstore
from obstore import exceptions, store

from scheduler.common import bad_input

SCHEME = "s3://"
MODE = "x-amz-object-lock-mode"
UNTIL = "x-amz-object-lock-retain-until-date"
TIMEOUT_S = 30.0


@dataclass(frozen=True, slots=True)
class Lock:
    """How a bucket keeps an object: ``COMPLIANCE`` binds all users, ``GOVERNANCE`` those without a special right."""

    mode: str
    until: str


class Bucket:
    """Files of a bucket below a prefix."""

    parallel = 16
    """Requests that make sense at once."""

    def __init__(self, address: str) -> None:
        name, _, prefix = address.removeprefix(SCHEME).partition("/")
        if not address.startswith(SCHEME) or not name:
            raise bad_input.BadInput("no place in a bucket", value=address, remedy="write s3://BUCKET/PREFIX")
        self.name = address.rstrip("/")
        endpoint = next(
            filter(None, map(os.environ.get, ("AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"))), ""
        )
        # A checksum is what buckets with object locks want of each upload.
        self._store = store.S3Store(
            name,
            prefix=prefix.strip("/") or None,
            config={"checksum_algorithm": "SHA256"},
            client_options={"allow_http": endpoint.startswith("http://"), "timeout": timedelta(seconds=TIMEOUT_S)},
            retry_config={"max_retries": 5, "retry_timeout": timedelta(seconds=2 * TIMEOUT_S)},
        )

    def below(self, folder: str) -> Bucket:
        """Return a folder in this one."""
        return Bucket(f"{self.name}/{folder}")

    def read(self, path: str) -> bytes:
        """Return a file.

        Raises
        ------
        FileNotFoundError
            There is none.
        """
        with self._errors(path):
            return bytes(obstore.get(self._store, path).bytes())

    def write(self, path: str, data: bytes) -> None:
        """Write a file whole."""
        with self._errors(path):
            obstore.put(self._store, path, data, use_multipart=False)

    def remove(self, path: str) -> None:
        """Remove a file; a bucket with object locks keeps it as an old version."""
        with self._errors(path):
            obstore.delete(self._store, path)

    def paths(self, folder: str) -> list[str]:
        """Return the files of a folder."""
        with self._errors(folder):
            return [entry["path"] for entry in obstore.list_with_delimiter(self._store, folder)["objects"]]

    def folders(self) -> list[str]:
        """Return the names of the folders."""
        with self._errors(""):
            paths = obstore.list_with_delimiter(self._store)["common_prefixes"]
        return [path.rstrip("/").rpartition("/")[2] for path in paths]

    def lock(self, path: str) -> Lock | None:
        """Return how long a file can't be removed or changed, None where it can."""
        with self._errors(path):
            address = obstore.sign(self._store, "HEAD", path, timedelta(seconds=TIMEOUT_S))
        with urllib.request.urlopen(urllib.request.Request(address, method="HEAD"), timeout=TIMEOUT_S) as answer:
            mode, until = answer.headers.get(MODE), answer.headers.get(UNTIL)
        return Lock(mode, until or "") if mode else None

    @contextmanager
    def _errors(self, path: str) -> Iterator[None]:
        """Turn the library's errors into the system's, with a line that says what could not be reached."""
        try:
            yield
        except exceptions.NotFoundError:
            raise FileNotFoundError(2, "no such object", f"{self.name}/{path}") from None
        except exceptions.BaseError as error:
            raise OSError(5, str(error).partition("\n")[0], f"{self.name}/{path}") from error
