"""The two servers of ``muster-gateway scaler``: gRPC for KEDA, HTTP for Prometheus."""

import asyncio
from dataclasses import replace

import grpc
import structlog

from muster_gateway.protocols.external_scaler import external_scaler_pb2_grpc
from muster_gateway.scaling import external_scalers, replica_limits, room_metrics, scaler_certificates, scaler_settings
from muster_gateway.workers import certificates
from scheduler.common import scheduler_client
from scheduler.common.http import listeners
from scheduler.common.telemetry import metric_access

GRACE_S = 5.0

log = structlog.get_logger()


async def run(settings: scaler_settings.ScalerSettings) -> None:
    """Answer until cancelled."""
    where = settings.where()
    async with (
        scheduler_client.api_server(where) as api,
        scheduler_client.scheduler(where) as scheduler,
        scaler_certificates.supplied(settings, api) as files,
    ):
        limits = replica_limits.ReplicaLimits(api, scheduler, settings.steady_s)
        server = grpc.aio.server()
        external_scaler_pb2_grpc.add_ExternalScalerServicer_to_server(external_scalers.ExternalScaler(limits), server)
        certificates.listen(server, settings.host, settings.port, files)
        # Probes and Prometheus have no certificate to show.
        seen = replace(files, client_ca=None) if files else None
        scrapers = metric_access.MetricAccess(api, None if settings.protect else metric_access.View.ALL)
        web = listeners.new(
            room_metrics.RoomMetrics(limits, scrapers).app(), settings.host, settings.metrics_port, seen
        )
        await server.start()
        serving = asyncio.create_task(web.serve(), name="metrics")
        log.info("answering autoscalers", port=settings.port, metrics_port=settings.metrics_port)
        try:
            await asyncio.wait(
                (serving,)
            )  # a server that is cancelled leaves its port open: it is asked to end instead
            serving.result()
        finally:
            web.should_exit = True
            await asyncio.gather(serving, server.stop(GRACE_S), return_exceptions=True)
