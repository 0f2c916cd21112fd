"""A replica's parent process. It watches policy, keys, pods and approvals for the workers, and writes the audit log."""

import asyncio
import contextlib
import functools
import os
import time
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import prometheus_client
import structlog

from muster_gateway.audit import records
from muster_gateway.config import Config
from muster_gateway.costs import gpu_accounts, ledger_stores
from muster_gateway.endpoints import pool_pods, pool_watches
from muster_gateway.policies import compiled_policies, policy_checks
from muster_gateway.principals import trust_sources
from muster_gateway.workers import (
    admission_objects,
    approval_files,
    approval_objects,
    audit_logs,
    certificates,
    key_requests,
    operations,
    policy_files,
    private_keys,
    state_files,
    supervisors,
    tickets,
)
from muster_gateway.workers.spans import startup
from scheduler.common.apiserver import client

FILE_S = 0.5

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class Keeper:
    """The parent process.

    Attributes
    ----------
    api : Client or None
        None where a file stands for the API server.
    """

    config: Config
    api: client.Client | None
    run_folder: Path = field(init=False)
    policy: compiled_policies.CompiledPolicy | None = None
    audit: audit_logs.AuditLog = field(init=False)
    supervisor: supervisors.Supervisor = field(init=False)
    accounts: gpu_accounts.GpuAccounts = field(init=False)
    registry: prometheus_client.CollectorRegistry = field(default_factory=prometheus_client.CollectorRegistry)
    _has_policy: asyncio.Event = field(default_factory=asyncio.Event)
    _trust: asyncio.Task[None] | None = None
    _keys: Mapping[str, Any] | None = None
    _published_tenants: list[str] | None = None
    _faults: prometheus_client.Gauge = field(init=False)

    def __post_init__(self) -> None:
        self.run_folder = Path(self.config.run_folder)
        metrics = self.run_folder / "metrics"
        self.run_folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        for kind in ("counter", "gauge_*", "histogram", "summary"):
            for path in metrics.glob(f"{kind}_[0-9]*.db"):  # prometheus_client's files of processes that are gone
                path.unlink(missing_ok=True)
        for folder in (metrics, self.run_folder / tickets.FOLDER):
            folder.mkdir(mode=0o700, exist_ok=True)
        self.supervisor = supervisors.Supervisor(self.config, metrics)
        self._faults = policy_files.fault_gauge(self.registry)

    async def run(self) -> None:
        """Keep the gateway's side of Muster running until cancelled."""
        keys = private_keys.PrivateKeys(self.config, self.api)
        audit_key = await keys.load()
        spans = startup.begin(self.config.otlp_endpoint, self.registry, os.environ)
        self.audit = audit_logs.AuditLog(self.config, audit_key, None if spans is None else spans.add_entries)
        self.accounts = gpu_accounts.GpuAccounts(
            self.registry,
            self.audit.folder / "budgets.json",
            self._publish_accounts,
            self.config.replicas,
            delay_s=self.config.accounts_delay_s,
            writer=self.audit.integrator.checkpoint.origin,  # outlasts a restart, as the disk does
            store=self._ledger_store(),
            may_charge=False,
        )
        audit_logs.watch_disk(self.registry, self.audit.folder)
        self.registry.register(trust_sources.FAILING)
        operations.ready_gauge(self.registry).set_function(lambda: self.supervisor.is_ready)
        webs = operations.servers(self.config, self.api, self.supervisor, self.registry)
        try:
            async with asyncio.TaskGroup() as group:
                for web in webs:
                    group.create_task(web.serve())
                group.create_task(self.audit.run(self.api))
                rejected = policy_files.rejected_gauge(self.registry)
                group.create_task(policy_files.follow(Path(self.config.policy), self._take_policy, rejected.set))
                group.create_task(keys.run())
                await self._has_policy.wait()
                await self.accounts.exchange(
                    time.time(), self._present().document.spec
                )  # workers need the ledger's facts
                group.create_task(self._follow_endpoints())
                group.create_task(self._follow_approvals())
                group.create_task(self._follow_admission())
                workers = group.create_task(self.supervisor.run())
                group.create_task(self.accounts.run(self.run_folder, lambda: self._present().document.spec, workers))
                group.create_task(certificates.publish_ca(self.config, self.api))
        finally:
            for web in webs:
                for server in getattr(web, "servers", ()):  # its task was cancelled before it could close them
                    server.close()
            if self._trust is not None:
                self._trust.cancel()
            self.audit.close()
            if spans is not None:
                await asyncio.to_thread(spans.close)

    def _ledger_store(self) -> ledger_stores.Store | None:
        """Return where all replicas find the accounts; None for this replica's own disk."""
        if self.api is not None:
            return ledger_stores.ConfigMap(self.api, self.config.namespace, f"{self.config.service}-accounts")
        if self.config.cluster_file and self.config.replicas > 1:
            return ledger_stores.File(Path(f"{self.config.cluster_file}.accounts"))
        return None

    def publish(self, topic: str, value: Any, now: float) -> None:
        """Hand a state to the workers."""
        if topic == "endpoints":
            self.accounts.endpoints, self.accounts.may_charge = value, True
        state_files.publish(self.run_folder, topic, value, now)

    def _present(self) -> compiled_policies.CompiledPolicy:
        assert self.policy is not None
        return self.policy

    async def _take_policy(self, policy: compiled_policies.CompiledPolicy) -> None:
        """Keep a policy in the log, where decisions name it by its digest, and hand it to the workers."""
        now = time.time()
        await self.audit.journal.append(records.policy(policy.digest, policy.text, now))
        self.accounts.tenants.update(tenant.name for tenant in policy.document.spec.tenants)
        self._publish_tenants(now)
        self.publish("policy", {"file": self.config.policy, "text": policy.text}, now)
        faults = await asyncio.to_thread(policy_checks.faults, self.config.policy, policy)
        self._faults.set(len(faults))
        for fault in faults:
            log.error("the policy is in force, but `policy check` refuses it", problem=str(fault))
        former, self.policy = self.policy, policy
        if former is None or former.document.spec.trust != policy.document.spec.trust:
            if self._trust is not None:
                self._trust.cancel()
            self._keys = (
                self._keys or state_files.read(self.run_folder, "trust") or state_files.read(self.audit.folder, "trust")
            )
            self._trust = asyncio.create_task(self._follow_keys(policy), name="keys")
        self._has_policy.set()

    def _publish_accounts(self, budgets: Mapping[str, Any], now: float) -> None:
        self.publish("budgets", budgets, now)
        self._publish_tenants(now)

    def _publish_tenants(self, now: float) -> None:
        """Publish the tenants of this policy and of all earlier ones, so that removing one opens none of its pods.

        The copy on the disk is for a start without the API server. With neither, nothing is published yet.
        """
        if self._published_tenants is None:
            stored = state_files.read(self.audit.folder, "tenants")
            if isinstance(stored, list):
                self.accounts.tenants.update(map(str, stored))
            elif not self.accounts.has_read_ledger:
                return
        tenants = sorted(self.accounts.tenants)
        if tenants != self._published_tenants:
            self.publish("tenants", tenants, now)
            self._published_tenants = tenants
            try:
                state_files.publish(self.audit.folder, "tenants", tenants, now)
            except OSError as error:
                log.warning("the names of the tenants can't be stored for the next start", problem=str(error))

    async def _follow_keys(self, policy: compiled_policies.CompiledPolicy) -> None:
        spec = policy.document.spec

        def publish(keys: Mapping[str, Any]) -> None:
            self._keys = keys
            self.publish("trust", keys, time.time())
            try:  # a new pod has a new run folder, but the same disk
                state_files.publish(self.audit.folder, "trust", keys, time.time())
            except OSError as error:
                log.warning("the keys can't be stored for the next start", problem=str(error))

        hold_s, is_requested = (
            spec.degradation.identity_provider_s,
            functools.partial(key_requests.take, self.run_folder),
        )
        await trust_sources.follow(spec.trust, self.api, publish, hold_s, self._keys, is_requested)

    async def _follow_endpoints(self) -> None:
        if self.api is not None:
            ended = state_files.read(self.run_folder, "pods")
            await pool_watches.PoolWatches(self.api, self.publish, ended, self._devices_s).run()
        if not self.config.cluster_file:
            return
        path, read, history = Path(self.config.cluster_file), None, pool_pods.History()
        pool_watches.publish_file(path, self.publish, time.time(), history)
        while True:  # a file does not go away as an API server does
            version = path.stat().st_mtime_ns, time.monotonic() // pool_watches.CONFIRM_S
            # A file that has only just changed may still be half written.
            if version != read and abs(time.time() - version[0] / 1e9) > FILE_S:
                read = version
                pool_watches.publish_file(path, self.publish, time.time(), history)
            await asyncio.sleep(FILE_S)

    def _devices_s(self) -> float:
        """Return for how long old facts about devices count."""
        return self._present().document.spec.degradation.scheduler_s

    async def _follow_admission(self) -> None:
        drift = admission_objects.drift_gauge(self.registry)
        if self.api is not None:
            objects = admission_objects.AdmissionObjects(self.api, self.config.namespace)
            await objects.run(lambda: self._present().document, drift.set)

    async def _follow_approvals(self) -> None:
        if self.api is None:
            await approval_files.follow(self.run_folder, self.publish, self.audit.journal)
        else:
            await approval_objects.follow(
                self.api, self.config.namespace, self.run_folder, self.publish, self.audit.journal
            )


async def main(config: Config) -> None:
    """Run the keeper with the API server that the settings name."""
    compiled_policies.read(Path(config.policy))  # an invalid policy ends the program before anything has started
    async with contextlib.AsyncExitStack() as stack:
        api = None
        if not config.cluster_file:
            path = Path(config.kubeconfig) if config.kubeconfig else None
            api = await stack.enter_async_context(await client.Client.connect(path))
        supplied = await stack.enter_async_context(certificates.supplied(config, api))
        await Keeper(supplied, api).run()
