"""The private keys are outside the audit log's folder, outlast restarts, and never sign a log of somebody else."""

import asyncio
import shutil
from pathlib import Path
from unittest import mock

import pytest

from muster_gateway import cli
from muster_gateway.audit import checkpoints, integrations, journals
from muster_gateway.config import Config
from muster_gateway.workers import private_keys, state_files
from scheduler.common import bad_input
from scheduler.common.apiserver import client
from tests import patience
from tests.testbed import embedded

SECRET = "/api/v1/namespaces/default/secrets/keys"


@pytest.fixture
async def api(tmp_path):
    async with embedded.Server() as server, await client.Client.connect(server.kubeconfig(tmp_path / "config")) as api:
        yield api


@pytest.fixture(params=["folder", "secret"])
def place(request, api) -> dict:
    return {"api": api, "keys_secret": "keys"} if request.param == "secret" else {}


def replica(folder: Path, api=None, **settings) -> private_keys.PrivateKeys:
    (folder / "run").mkdir(parents=True, exist_ok=True)
    paths = {"audit": str(folder / "audit"), "run_folder": str(folder / "run")}
    return private_keys.PrivateKeys(Config(policy="", namespace="default", **paths, **settings), api)


async def append(log: Path, key) -> None:
    integrator, journal = integrations.Integrator(log, key), journals.Journal.open(log, "test", durable=False)
    await journal.append({"time": 1.0, "decision": "d", "hook": "test"})
    journal.close()
    integrator.step(1.0)
    integrator.close()


def verifies(log: Path, key) -> bool:
    (log.parent / "public.pem").write_bytes(checkpoints.write_public_key(key.public_key()))
    return cli.main(["audit", "verify", str(log), "--key", str(log.parent / "public.pem")]) == 0


def receipts_key(folder: Path) -> bytes:
    return private_keys.receipts_key(state_files.read(folder / "run", "keys"))


@pytest.mark.parametrize("is_upgraded", [False, True])
async def test_the_log_keeps_its_key_and_its_folder_has_none(tmp_path, place, is_upgraded) -> None:
    log = tmp_path / "audit"
    first = checkpoints.signing_key(log / "key.pem") if is_upgraded else await replica(tmp_path, **place).load()
    await append(log, first)
    seen = set()
    for _ in range(2):
        shutil.rmtree(tmp_path / "run", ignore_errors=True)
        await append(log, await replica(tmp_path, **place).load())
        seen.add(receipts_key(tmp_path))
    assert verifies(log, first) and len(seen) == 1
    assert not [path for path in log.rglob("*") if path.is_file() and b"PRIVATE KEY" in path.read_bytes()]
    assert (tmp_path / "audit.keys").exists() == (not place)


@pytest.mark.parametrize("brings_key", [False, True])
async def test_a_replaced_log_does_not_get_the_signature_of_the_real_one(tmp_path, place, brings_key) -> None:
    log, real = tmp_path / "audit", await replica(tmp_path, **place).load()
    await append(log, real)
    shutil.rmtree(log)
    await append(log, checkpoints.signing_key(log / "key.pem" if brings_key else tmp_path / "other.pem"))
    (log / integrations.PUBLIC_KEY).write_bytes(checkpoints.write_public_key(real.public_key()))
    await append(log, await replica(tmp_path, **place).load())
    assert not verifies(log, real)


async def test_a_log_that_is_replaced_while_it_is_open_is_not_signed(tmp_path) -> None:
    integrator = integrations.Integrator(tmp_path / "audit", await replica(tmp_path).load())
    await append(tmp_path / "other", checkpoints.signing_key(tmp_path / "other.pem"))
    shutil.copytree(tmp_path / "other", tmp_path / "audit", dirs_exist_ok=True)
    with mock.patch.object(integrator, "_read_journals", side_effect=OSError), pytest.raises(OSError):
        integrator.step(1.0)
    with pytest.raises(integrations.LogError, match="replaced"):
        integrator.step(2.0)
    integrator.close()


@pytest.mark.parametrize("settings", [{"keys_secret": "keys"}, {}, {"cluster_file": "cluster.yaml"}], ids=str)
async def test_replicas_that_start_at_once_share_the_key_for_receipts(tmp_path, api, settings, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    folders, server = [tmp_path / name for name in "abc"], None if "cluster_file" in settings else api
    keys = await asyncio.gather(*(replica(folder, server, replicas=3, **settings).load() for folder in folders))
    assert len(set(map(receipts_key, folders))) == 1
    for folder, key in zip(folders, keys, strict=True):
        await append(folder / "audit", key)
        assert (await replica(folder, server, replicas=3, **settings).load()).public_key() == key.public_key()


async def test_the_key_leaves_the_log_only_when_the_secret_has_it(tmp_path, api, monkeypatch) -> None:
    monkeypatch.setattr(private_keys, "RETRY_S", 0.01)
    key = checkpoints.signing_key(tmp_path / "audit/key.pem")
    await append(tmp_path / "audit", key)
    with mock.patch.object(client.Client, "replace", side_effect=TimeoutError) as failing:
        loading = asyncio.create_task(replica(tmp_path, api, keys_secret="keys").load())
        await patience.until(lambda: failing.call_count > 1)
        assert (tmp_path / "audit/key.pem").exists()
    assert (await loading).public_key() == key.public_key()


async def test_a_restart_needs_no_api_server_and_restores_a_lost_secret(tmp_path, api, monkeypatch) -> None:
    monkeypatch.setattr(private_keys, "CHECK_S", 0.01)
    key = await replica(tmp_path, api, keys_secret="keys").load()
    await append(tmp_path / "audit", key)
    secret, restarted = await api.get(SECRET), replica(tmp_path, api, keys_secret="keys")
    await api.replace(SECRET, secret | {"data": {}})
    with mock.patch.object(client.Client, "get", side_effect=TimeoutError):
        assert (await restarted.load()).public_key() == key.public_key()
    running = asyncio.create_task(restarted.run())
    async with asyncio.timeout(patience.patient(10)):
        while (await api.get(SECRET)).get("data") != secret["data"]:
            await asyncio.sleep(0.01)
    running.cancel()


async def test_keys_are_kept_neither_in_the_log_nor_beside_its_volume(tmp_path, monkeypatch) -> None:
    with pytest.raises(bad_input.BadInput, match="--keys-folder"):
        await replica(tmp_path, keys_folder=str(tmp_path / "audit/keys")).load()
    monkeypatch.setattr(Path, "is_mount", lambda path: path.name == "audit")
    checkpoints.signing_key(tmp_path / "audit/key.pem")
    with pytest.raises(bad_input.BadInput, match="--keys-folder"):
        await replica(tmp_path).load()
    assert (tmp_path / "audit/key.pem").exists()
