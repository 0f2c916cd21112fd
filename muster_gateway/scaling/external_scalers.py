"""KEDA's protocol: the metric is the number of replicas to ask for, and its target is 1 for each."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import grpc
import structlog

from muster_gateway.protocols.external_scaler import external_scaler_pb2, external_scaler_pb2_grpc
from muster_gateway.scaling import replica_limits, scaled_workloads
from scheduler.common import bad_input, scheduler_client
from scheduler.common.apiserver import errors

METRIC = "muster-replicas"

STREAM_S = 5.0
"""Between two looks for a client that wants to hear of changes."""

ANSWER_S = 25.0
"""For how long a call may take; KEDA sets no limit of its own."""

UNANSWERED = (*errors.FAILED, scheduler_client.Unreachable, scheduler_client.Refused)
"""What it means that nobody knows how many replicas can run."""

type Context = grpc.aio.ServicerContext[Any, Any]

log = structlog.get_logger()


@dataclass(slots=True, eq=False)
class ExternalScaler(external_scaler_pb2_grpc.ExternalScalerServicer):
    """Answers KEDA; without an answer of the scheduler it says so, and KEDA leaves the replicas as they are."""

    limits: replica_limits.ReplicaLimits

    async def IsActive(  # noqa: N802
        self, request: external_scaler_pb2.ScaledObjectRef, context: Context
    ) -> external_scaler_pb2.IsActiveResponse:
        """Return whether the workload should have any replica."""
        limit = await self._limit(request, context)
        return external_scaler_pb2.IsActiveResponse(result=limit.replicas > 0)

    async def StreamIsActive(  # noqa: N802
        self, request: external_scaler_pb2.ScaledObjectRef, context: Context
    ) -> AsyncIterator[external_scaler_pb2.IsActiveResponse]:
        """Yield whenever the load begins or ceases to call for replicas for which there is capacity.

        KEDA starts a replica at once for each yes, whatever its formula makes of the load. So a workload that does not
        say what its load calls for is never called active here. While the scheduler does not answer, nothing is sent:
        KEDA would wait for longer and longer before it listens again.
        """
        said: bool | None = None
        while True:
            try:
                limit = await self._known(request)
            except UNANSWERED as problem:
                log.warning("no news for an autoscaler", asked_by=_name(request), problem=_text(problem))
            except bad_input.BadInput as problem:
                await self._end(request, context, grpc.StatusCode.INVALID_ARGUMENT, problem)
            else:
                active = limit.wanted is not None and limit.replicas > 0
                if active != said:
                    said = active
                    yield external_scaler_pb2.IsActiveResponse(result=active)
            await asyncio.sleep(STREAM_S)

    async def GetMetricSpec(  # noqa: N802
        self, request: external_scaler_pb2.ScaledObjectRef, context: Context
    ) -> external_scaler_pb2.GetMetricSpecResponse:
        """Return name and target of the metric."""
        spec = external_scaler_pb2.MetricSpec(metricName=METRIC, targetSize=1, targetSizeFloat=1.0)
        return external_scaler_pb2.GetMetricSpecResponse(metricSpecs=[spec])

    async def GetMetrics(  # noqa: N802
        self, request: external_scaler_pb2.GetMetricsRequest, context: Context
    ) -> external_scaler_pb2.GetMetricsResponse:
        """Return how many replicas to ask for."""
        replicas = (await self._limit(request.scaledObjectRef, context)).replicas
        value = external_scaler_pb2.MetricValue(
            metricName=request.metricName or METRIC, metricValue=replicas, metricValueFloat=float(replicas)
        )
        return external_scaler_pb2.GetMetricsResponse(metricValues=[value])

    async def _limit(self, asked: external_scaler_pb2.ScaledObjectRef, context: Context) -> replica_limits.Limit:
        """Return the answer, or end the call with what is wrong."""
        try:
            return await self._known(asked)
        except bad_input.BadInput as problem:
            await self._end(asked, context, grpc.StatusCode.INVALID_ARGUMENT, problem)
        except UNANSWERED as problem:
            await self._end(asked, context, grpc.StatusCode.UNAVAILABLE, problem)
        raise AssertionError("the call has ended")

    async def _known(self, asked: external_scaler_pb2.ScaledObjectRef) -> replica_limits.Limit:
        """Return the answer in time: until KEDA has one, it leaves the workload alone."""
        async with asyncio.timeout(ANSWER_S):
            return await self.limits.of(scaled_workloads.Reference.read(asked.namespace, asked.scalerMetadata))

    async def _end(
        self, asked: external_scaler_pb2.ScaledObjectRef, context: Context, code: grpc.StatusCode, problem: Exception
    ) -> None:
        log.warning("no answer for an autoscaler", asked_by=_name(asked), problem=_text(problem))
        await context.abort(code, f"{_name(asked)}: {_text(problem)}")


def _name(asked: external_scaler_pb2.ScaledObjectRef) -> str:
    return f"ScaledObject {asked.namespace}/{asked.name}"


def _text(problem: Exception) -> str:
    return str(problem) or (
        f"no answer within {ANSWER_S:.0f} s" if isinstance(problem, TimeoutError) else repr(problem)
    )
