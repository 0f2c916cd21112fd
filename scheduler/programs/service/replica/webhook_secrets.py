"""Appends a secret to the path of each of the scheduler's webhooks, so that only the API server can call them.

The secrets are stored only in the webhook configuration, so no manifest has one, and all replicas agree. The manifests have
the plain paths. Applying them, as an upgrade or a rollback does, therefore leaves paths that every release answers.

The API server shows the URL to the user if a call fails and the webhook's `failurePolicy` is `Fail`. Muster's is `Ignore`.
"""

import asyncio
import re
import secrets
from collections.abc import Iterator
from dataclasses import dataclass, field

import structlog

from scheduler.common.apiserver import client, errors, paths
from scheduler.common.apiserver.json_objects import JsonDict, JsonObject
from scheduler.common.http import registered_paths
from scheduler.core.model import names

LOOK_S = 5.0
MANAGER = "muster-webhook-secrets"
SUFFIX = re.compile(r"/[0-9a-f]{32}$")

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class WebhookSecrets:
    """Keeps the secrets in the configuration `service`, whose replicas run in `namespace`. Every replica does this."""

    api: client.Client
    namespace: str
    service: str
    registered: registered_paths.RegisteredPaths = field(init=False)
    _configuration: JsonDict | None = field(default=None, init=False, repr=False)
    _lacked_secrets: bool = field(default=False, init=False)
    _problem: str = field(default="", init=False)

    def __post_init__(self) -> None:
        self.registered = registered_paths.RegisteredPaths(self._read)

    async def keep(self) -> None:
        """Reconcile every `LOOK_S`, until cancelled."""
        while True:
            try:
                await self.reconcile()
                self._problem = ""
            except errors.FAILED as error:
                self._warn(error)
            await asyncio.sleep(LOOK_S)

    async def reconcile(self) -> None:
        """Add the missing secrets, or remove all while a replica runs that would answer them with 404."""
        await self.registered.refresh()
        if (configuration := self._configuration) is None:
            return
        wants_secrets = _has_annotation(configuration) and await self._all_replicas_expect_secrets()
        changes = list(_path_changes(configuration, wants_secrets))
        # Waiting for one round lets every replica see the plain paths, which a lagging API server may still call. It also
        # lets a terminating replica leave the Service.
        is_due = not wants_secrets or self._lacked_secrets
        self._lacked_secrets = wants_secrets and bool(changes)
        if changes and is_due:
            configuration = await self._patch(configuration, changes)
            self._lacked_secrets = False
            log.info("the webhooks' paths have changed", answer_only_api_server=wants_secrets)
        await self._disown(configuration)

    async def _read(self) -> list[JsonObject]:
        self._configuration = await errors.ignore_not_found(self.api.get(self._path))
        return (self._configuration or {}).get("webhooks") or []

    async def _all_replicas_expect_secrets(self) -> bool:
        pods, _ = await self.api.list(
            paths.of("v1", "pods", self.namespace), labelSelector=f"app.kubernetes.io/name={self.service}"
        )
        return all(_has_annotation(pod) for pod in pods if _may_serve(pod))

    async def _disown(self, configuration: JsonObject) -> None:
        """Give up the ownership of the paths. Otherwise Helm's server-side apply would stop at a conflict over them."""
        managers = [entry.get("manager") for entry in configuration["metadata"].get("managedFields") or ()]
        if MANAGER in managers:
            removal = {"op": "remove", "path": f"/metadata/managedFields/{managers.index(MANAGER)}"}
            await self._patch(configuration, [removal])

    async def _patch(self, configuration: JsonObject, changes: list[JsonDict]) -> JsonDict:
        """Apply changes to a version of the configuration. The API server answers 409 if there is a newer one."""
        version = configuration["metadata"]["resourceVersion"]
        patch = [{"op": "replace", "path": "/metadata/resourceVersion", "value": version}, *changes]
        patched: JsonDict = await self.api.patch(self._path, patch, client.JSON_PATCH, fieldManager=MANAGER)
        return patched

    def _warn(self, error: Exception) -> None:
        if isinstance(error, errors.Conflict):  # another replica was first, or the next round retries
            return
        # The API server's message may quote the patch.
        problem = f"HTTP {error.status}" if isinstance(error, errors.ApiError) else type(error).__name__
        if problem != self._problem:
            self._problem = problem
            remedy = f"permit the scheduler to list pods, and to patch the MutatingWebhookConfiguration {self.service}"
            log.warning("the secrets in the webhooks' paths can't be updated", problem=problem, remedy=remedy)

    @property
    def _path(self) -> str:
        return paths.of(paths.ADMISSION, "mutatingwebhookconfigurations", name=self.service)


def _has_annotation(item: JsonObject) -> bool:
    """Return whether a webhook configuration or a replica's pod comes from a release that uses secrets."""
    return bool((item["metadata"].get("annotations") or {}).get(names.SECRET_PATHS) == "true")


def _may_serve(pod: JsonObject) -> bool:
    has_ended = (pod.get("status") or {}).get("phase") in ("Succeeded", "Failed")
    return not (has_ended or pod["metadata"].get("deletionTimestamp"))


def _path_changes(configuration: JsonObject, wants_secrets: bool) -> Iterator[JsonDict]:
    for place, webhook in enumerate(configuration.get("webhooks") or ()):
        config = webhook["clientConfig"]
        key, old = ("service/path", config["service"].get("path")) if config.get("service") else ("url", config["url"])
        if old and bool(SUFFIX.search(old)) != wants_secrets:
            new = f"{old}/{secrets.token_hex(16)}" if wants_secrets else SUFFIX.sub("", old)
            yield {"op": "replace", "path": f"/webhooks/{place}/clientConfig/{key}", "value": new}
