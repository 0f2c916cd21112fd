"""By default, the scaler answers only KEDA's certificate and a scraper's token, and only over TLS."""

import asyncio
import base64

import aiohttp
import grpc
import pydantic
import pytest
import yaml

from muster_gateway.protocols.external_scaler import external_scaler_pb2, external_scaler_pb2_grpc
from muster_gateway.scaling import scaler_servers, scaler_settings
from scheduler.common.apiserver import paths
from tests.support import live
from tests.testbed.machine import ports
from tools import manifests


async def test_keda_gets_the_only_certificate_that_the_scaler_accepts(tmp_path):
    files = (manifests.DEPLOY / "scaler" / name for name in ("scaler.yaml", "keda.yaml"))
    objects = [item for file in files for item in yaml.safe_load_all(file.read_text())]
    port, metrics_port = ports.free(2)

    async def ask(credentials):
        address = f"127.0.0.1:{port}"
        name = [("grpc.ssl_target_name_override", "muster-scaler.muster-system")]
        opened = (
            grpc.aio.secure_channel(address, credentials, name) if credentials else grpc.aio.insecure_channel(address)
        )
        async with opened as channel:
            stub = external_scaler_pb2_grpc.ExternalScalerStub(channel)
            return await stub.GetMetricSpec(external_scaler_pb2.ScaledObjectRef(), timeout=live.WAIT_S)

    async with live.cluster(tmp_path, "hgx-h100=1") as home:
        for secret in (item for item in objects if item["kind"] == "Secret"):
            await home.api.create(paths.of("v1", "namespaces"), {"metadata": {"name": secret["metadata"]["namespace"]}})
            await home.api.create(paths.of("v1", "secrets", secret["metadata"]["namespace"]), secret)
        settings = scaler_settings.ScalerSettings(
            kubeconfig=str(home.kubeconfig), host="127.0.0.1", port=port, metrics_port=metrics_port
        )

        async def copied():
            data = (await home.api.get(paths.of("v1", "secrets", "keda", "muster-scaler-client"))).get("data")
            return ports.listens(metrics_port) and data

        running = asyncio.create_task(scaler_servers.run(settings))
        try:
            data = await home.until(copied)
            references = objects[-1]["spec"]["secretTargetRef"]
            given = {each["parameter"]: base64.b64decode(data.pop(each["key"])) for each in references}
            assert not data, "KEDA gets no other key"
            keda = grpc.ssl_channel_credentials(given["caCert"], given["tlsClientKey"], given["tlsClientCert"])
            assert (await ask(keda)).metricSpecs
            for stranger in (None, grpc.ssl_channel_credentials(given["caCert"])):
                with pytest.raises(grpc.aio.AioRpcError):
                    await ask(stranger)
            url = f"https://127.0.0.1:{metrics_port}/replicas?workload=Deployment/chat"
            async with aiohttp.ClientSession() as session, session.get(url, ssl=False) as answer:
                assert answer.status == 401
        finally:
            running.cancel()
            await asyncio.gather(running, return_exceptions=True)


def test_an_own_certificate_needs_a_ca_for_clients():
    with pytest.raises(pydantic.ValidationError, match="--client-ca"):
        scaler_settings.ScalerSettings(tls_certificate="tls.crt", tls_key="tls.key")
