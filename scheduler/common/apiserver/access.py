"""Load API server connection settings from kubeconfig files or a pod's service account.

The official `kubernetes` package parses kubeconfigs. Importing it costs 0.2 s and 19 MiB, so it is imported lazily.
This module handles the cases that the package gets wrong; see `tests/common/apiserver/test_library_faults.py`.
"""

import base64
import binascii
import contextlib
import importlib
import os
import re
import ssl
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from types import ModuleType
from typing import Any
from urllib.parse import quote

import aiohttp
import yaml

from scheduler.common import bad_input, saved_files
from scheduler.common.apiserver import credentials, proxies

ACCOUNT = Path("/var/run/secrets/kubernetes.io/serviceaccount")
MAX_FILE = 4 * 1024 * 1024

CERTIFICATE = re.compile(r"-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----")
"""Matches one certificate of a bundle. Comments between certificates may be non-ASCII, which OpenSSL rejects."""

type Entry = Mapping[str, Any]

EXEC = "client.authentication.k8s.io/exec"
"""The name of the kubeconfig cluster extension that is passed to the credential plugin."""

_PEM_FIELDS = ("certificate-authority", "client-certificate", "client-key")
_OWN_FIELDS = frozenset({"exec", "tokenFile", "password", *_PEM_FIELDS, *(f"{field}-data" for field in _PEM_FIELDS)})
"""Hidden from the library's loader, which leaves keys in temporary files, only logs a failed plugin, and reads a token once."""


class KubeconfigError(ValueError):
    """A kubeconfig cannot be used; the message names file and field."""


class ProxyError(KubeconfigError, aiohttp.ClientError):
    """The configured proxy is not an HTTP or HTTPS proxy."""


@dataclass(frozen=True, slots=True)
class Access:
    """Connection settings for an API server.

    Attributes
    ----------
    authority : str
        The CA bundle (PEM), or "" for the system's trust store.
    certificate, key : str
        The client certificate and key (PEM), or "".
    server_name : str
        The TLS server name, if it differs from the host in `server`.
    proxy : str
        The proxy URL, or "" to use the proxy environment variables.
    acting : tuple of (str, str)
        Impersonation headers.
    """

    server: str
    credentials: credentials.Credentials = credentials.FixedHeader()
    authority: str = ""
    certificate: str = ""
    key: str = ""
    verify: bool = True
    server_name: str = ""
    proxy: str = ""
    acting: tuple[tuple[str, str], ...] = ()

    def proxy_url(self) -> str | None:
        """Return the proxy to go through, None for none.

        Raises
        ------
        ProxyError
        """
        url = self.proxy or proxies.of(self.server, os.environ)
        if url and not url.startswith(("http://", "https://")):
            scheme = url.partition("://")[0]
            raise ProxyError(
                f"API server {self.server}: proxy {scheme}://... is not an HTTP proxy; use an address that begins "
                "with http://"
            )
        return url or None

    async def current(self) -> Access:
        """Return these settings with the credential plugin's latest client certificate, or `self` if it is unchanged."""
        certificate, key = await credentials.pair(self.credentials)
        if not certificate or (certificate, key) == (self.certificate, self.key):
            return self
        return replace(self, certificate=certificate, key=key)

    def tls(self) -> ssl.SSLContext | bool:
        """Build the SSL context, or return False for plain HTTP. Raises `KubeconfigError` for invalid PEM data."""
        if not self.server.startswith("https"):
            return False
        try:
            context = ssl.create_default_context(cadata="\n".join(CERTIFICATE.findall(self.authority)) or None)
            # Python 3.13 refuses certificates without an Authority Key Identifier, which many API servers have; Go does not.
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
            if self.certificate:
                # mode 0600, deleted right after use
                with tempfile.NamedTemporaryFile("w", prefix="muster-client-") as file:
                    file.write(f"{self.certificate}\n{self.key}\n")
                    file.flush()
                    context.load_cert_chain(file.name)
        except ssl.SSLError as error:
            raise KubeconfigError(f"API server {self.server}: its CA or the client certificate: {error}") from error
        if self.authority and not CERTIFICATE.search(self.authority):
            raise KubeconfigError(f"API server {self.server}: its CA file contains no certificate")
        if not self.verify:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context


async def find(path: Path | None = None, context: str | None = None) -> Access:
    """Load connection settings from `path`, else the user's kubeconfig, else the pod's service account.

    Raises `KubeconfigError` or `CredentialError`.
    """
    paths = files(path, context)
    return await read(paths, context) if paths else in_cluster(ACCOUNT, os.environ)


def files(path: Path | None = None, context: str | None = None) -> list[Path]:
    """Return the kubeconfig files to read, or an empty list if the pod's service account should be used.

    As in kubectl, a current context or an explicit `context` takes precedence over the service account.
    """
    if path is not None:
        return [path]
    own = own_files()
    if context or not (ACCOUNT / "token").exists():
        return own
    present = [file for file in own if _is_there(file)]
    return present if present and _Merged(present).current else []


def own_files() -> list[Path]:
    """Return the user's kubeconfig files, as kubectl finds them."""
    named = [Path(file) for file in os.environ.get("KUBECONFIG", "").split(os.pathsep) if file]
    return named or [Path(os.environ.get("HOME") or "/") / ".kube/config"]


def _is_there(file: Path) -> bool:
    try:
        return file.exists()
    except OSError:  # in a folder that may not be read
        return False


def current_namespace(path: Path | None = None, context: str | None = None) -> str:
    """Return the namespace of the selected kubeconfig context, else the pod's namespace, else `default`.

    Raises `KubeconfigError` for an unusable kubeconfig.
    """
    paths = files(path, context)
    if not paths:
        return _text(ACCOUNT / "namespace", "namespace of the pod").strip() or "default"
    if path is None and not context and not any(map(_is_there, paths)):
        return "default"
    return namespace(paths, context)


def namespace(paths: Sequence[Path], context: str | None = None) -> str:
    """Return the namespace of the current context, or of a named one; ``default`` where it has none.

    Raises
    ------
    KubeconfigError
    """
    merged = _Merged(paths)
    return merged.entry("contexts", "context", context or merged.current).text("namespace") or "default"


def in_cluster(account: Path, variables: Mapping[str, str]) -> Access:
    """Return in-cluster connection settings. The service account token is re-read from its file as it rotates."""
    host, port = variables.get("KUBERNETES_SERVICE_HOST", ""), variables.get("KUBERNETES_SERVICE_PORT", "")
    if not host or not port:
        raise KubeconfigError(
            "KUBERNETES_SERVICE_HOST or KUBERNETES_SERVICE_PORT is not set although a service account is mounted;"
            " name a kubeconfig with --kubeconfig"
        )
    address = f"[{host}]" if ":" in host else host
    token = credentials.TokenFile(account / "token")
    return Access(f"https://{address}:{port}", token, _text(account / "ca.crt", "certificate of the API server"))


async def read(paths: Sequence[Path], context: str | None = None) -> Access:
    """Load connection settings for `context` or the current context. For duplicate names, the first file wins."""
    merged = _Merged(paths)
    chosen = merged.entry("contexts", "context", context or merged.current)
    cluster = merged.entry("clusters", "cluster", chosen.text("cluster"))
    user = merged.entry("users", "user", chosen.text("user")) if chosen.text("user") else _Named({}, "user", paths[0])
    if not (server := cluster.text("server")).startswith(("https://", "http://")):
        raise cluster.error("server", f"{server!r} is not an address; it must begin with https://")
    if "auth-provider" in user.fields:
        raise user.error("auth-provider", "not supported, as in kubectl since 1.26; use exec, a token or a certificate")
    settings = _load(cluster, user)
    access = Access(
        settings.host,
        user.own_credentials(cluster) or credentials.FixedHeader(next(iter(settings.api_key.values()), "")),
        authority=cluster.pem("certificate-authority"),
        certificate=user.pem("client-certificate"),
        key=user.pem("client-key"),
        verify=settings.verify_ssl,
        server_name=settings.tls_server_name or "",
        proxy=cluster.text("proxy-url"),  # the library's falls back on the environment, by other rules than kubectl's
        acting=user.acting(),
    )
    return await access.current()


def _library() -> ModuleType:
    """Import the official client's kubeconfig module."""
    try:
        return importlib.import_module("kubernetes.config.kube_config")
    except ModuleNotFoundError as error:
        raise KubeconfigError(f"a kubeconfig cannot be read: {error}; run: pip install kubernetes") from error


def _load(cluster: _Named, user: _Named) -> Any:
    """Build the official Kubernetes client's ``Configuration`` from a kubeconfig's cluster and user entries."""
    cluster.text("tls-server-name"), user.text("token")  # the library does not check types
    config: dict[str, Any] = {"contexts": [{"name": "chosen", "context": {"cluster": "chosen", "user": "chosen"}}]}
    for kind, entry in (("cluster", cluster), ("user", user)):
        fields = {field: value for field, value in entry.fields.items() if value and field not in _OWN_FIELDS}
        config[f"{kind}s"] = [{"name": "chosen", kind: fields}]
    settings = _library().Configuration()
    _library().load_kube_config_from_dict(config, "chosen", settings)
    return settings


@dataclass(frozen=True, slots=True)
class _Named:
    """A context, cluster or user entry of a kubeconfig. Relative paths are resolved against its file's directory."""

    fields: Entry
    name: str
    file: Path

    def error(self, field: str, problem: str) -> KubeconfigError:
        return KubeconfigError(f"kubeconfig {self.file}: {self.name}.{field}: {problem}")

    def text(self, field: str) -> str:
        value = self.fields.get(field) or ""
        if not isinstance(value, str):
            raise self.error(field, f"must be a string, not {type(value).__name__}")
        return value

    def path(self, named: str) -> Path:
        return self.file.parent / Path(named).expanduser()

    def pem(self, field: str) -> str:
        """Return certificates or a key, from the field with ``-data`` or from the file that the field names."""
        data = self.text(f"{field}-data")
        if not data:
            return _text(self.path(self.text(field)), f"{self.name}.{field}") if self.text(field) else ""
        try:
            return base64.b64decode(data, validate=True).decode("ascii")
        except (binascii.Error, UnicodeDecodeError) as error:
            raise self.error(f"{field}-data", "is not base64-encoded PEM") from error

    def acting(self) -> tuple[tuple[str, str], ...]:
        """Return the impersonation headers for the user's ``as``, ``as-uid``, ``as-groups`` and ``as-user-extra``."""
        groups, extra = self.fields.get("as-groups") or (), self.fields.get("as-user-extra") or {}
        if not isinstance(groups, list | tuple) or not isinstance(extra, dict):
            raise self.error("as-groups" if isinstance(extra, dict) else "as-user-extra", "must be a list of strings")
        name, uid = self.text("as"), self.text("as-uid")
        if not name and (uid or groups or extra):
            raise self.error("as", "missing beside as-uid, as-groups or as-user-extra; write the name of the user")
        rows = [("Impersonate-User", name)] if name else []
        rows += [("Impersonate-Uid", uid)] if uid else []
        rows += [("Impersonate-Group", str(group)) for group in groups]
        for key, values in extra.items():
            rows += [(f"Impersonate-Extra-{quote(str(key).lower(), safe='')}", str(value)) for value in values]
        return tuple(rows)

    def own_credentials(self, cluster: _Named) -> credentials.Credentials | None:
        """Return this kubeconfig user's exec plugin, token file or basic auth credentials, or None if it has none of them.

        The official Kubernetes client handles static tokens.
        """
        if "exec" in self.fields:
            return self.program(cluster)
        if self.text("tokenFile"):
            return credentials.TokenFile(self.path(self.text("tokenFile")))
        if self.text("username") and not self.text("token"):
            pair = f"{self.text('username')}:{self.text('password')}".encode()
            return credentials.FixedHeader(f"Basic {base64.b64encode(pair).decode()}")
        return None

    def program(self, cluster: _Named) -> credentials.Program:
        """Return the credential plugin; a name with a slash starts at the file's folder, others are looked for in PATH."""
        asked = self.fields["exec"]
        if not isinstance(asked, dict) or not isinstance(asked.get("command"), str):
            raise self.error("exec.command", "missing")
        if (version := asked.get("apiVersion")) not in credentials.VERSIONS:
            raise self.error("exec.apiVersion", f"{version!r}; one of {', '.join(credentials.VERSIONS)}")
        try:
            env = [each | {"value": ""} if dict(each).get("value") is None else each for each in asked.get("env") or ()]
            asked = asked | {"env": env}  # an empty value is empty text in kubectl, and an error in the library
            plugin = _library().ExecProvider(_library().ConfigNode("exec", asked), None)
        except (_library().ConfigException, TypeError, ValueError) as error:
            raise self.error("exec", "args must be a list of strings, and env a list of names with values") from error
        command, *args = map(str, plugin.args)
        argv = [str(self.path(command)) if "/" in command else command, *args]
        variables = {str(name): str(value) for name, value in plugin.env.items() if os.environ.get(str(name)) != value}
        about = cluster.for_plugin() if asked.get("provideClusterInfo") else None
        return credentials.Program(argv, version, variables, about)

    def for_plugin(self) -> Entry:
        """Return this cluster entry as `ExecCredential.spec.cluster`, for plugins with `provideClusterInfo`."""
        authority = self.pem("certificate-authority")
        about = {
            "server": self.text("server"),
            "tls-server-name": self.text("tls-server-name"),
            "insecure-skip-tls-verify": bool(self.fields.get("insecure-skip-tls-verify")),
            "certificate-authority-data": base64.b64encode(authority.encode()).decode(),
            "proxy-url": self.text("proxy-url"),
            "config": next(
                (entry.get("extension") for entry in self.fields.get("extensions") or () if entry.get("name") == EXEC),
                None,
            ),
        }
        return {name: value for name, value in about.items() if value}


class _Merged:
    """Merged kubeconfig files. The official client's errors are suppressed because they quote tokens and keys."""

    def __init__(self, paths: Sequence[Path]) -> None:
        self._paths, self._merger = paths, _library().KubeConfigMerger("")
        for path in (path for path in paths if path.exists() or len(paths) == 1):
            self._add(path)
        # The first file that names a context decides, as in kubectl; the library takes the last.
        contexts = (content.get("current-context") for content in self._merger.config_files.values())
        self.current = str(next(filter(None, contexts), ""))

    def _add(self, path: Path) -> None:
        try:
            if path.stat().st_size > MAX_FILE:
                raise KubeconfigError(f"kubeconfig: {path} has more than {MAX_FILE} bytes")
            self._merger.load_config(path)
        except (OSError, UnicodeDecodeError) as error:
            raise KubeconfigError(f"kubeconfig: {path} cannot be read: {error}") from error
        except yaml.YAMLError as error:
            raise KubeconfigError(f"kubeconfig {path}: {error}") from error
        except _library().ConfigException, TypeError, KeyError, AttributeError:
            if path.stat().st_size and yaml.safe_load(_text(path, "kubeconfig")):  # kubectl accepts an empty file
                problem = "the top level is not a mapping, or a cluster, context or user has no name"
                raise KubeconfigError(f"kubeconfig {path}: {problem}; see kubectl config view") from None

    def entry(self, group: str, kind: str, name: str) -> _Named:
        """Return the context, cluster or user called `name`, or raise `KubeconfigError`."""
        with contextlib.suppress(_library().ConfigException, TypeError):
            found = self._merger.config[group].get_with_name(name)
            if isinstance(fields := found.safe_get(kind) or {}, dict):
                return _Named(fields, f"{kind} {name!r}", found.path)
        files = ", ".join(map(str, self._paths))
        if group == "contexts" and not name:
            raise KubeconfigError(
                f"kubeconfig {files}: current-context: missing; set it with kubectl config use-context"
            )
        raise KubeconfigError(f"kubeconfig {files}: {group}: there is no entry named {name!r}")


def _text(path: Path, what: str) -> str:
    """Return the contents of a small file."""
    try:
        with path.open("rb") as file:
            data = file.read(MAX_FILE + 1)
        if len(data) > MAX_FILE:
            raise KubeconfigError(f"{what}: {path} has more than {MAX_FILE} bytes")
        return saved_files.decode(data, "")
    except (OSError, bad_input.BadInput) as error:
        raise KubeconfigError(f"{what}: {path} cannot be read: {error}") from error
