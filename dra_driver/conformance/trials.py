"""Runs the conformance rules against a driver, and reports the results."""

import inspect
import time
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Literal
from xml.etree import ElementTree

import grpc

from dra_driver.conformance import behaviours
from scheduler.common.apiserver import access, errors

STOPPING = (LookupError, access.KubeconfigError, errors.ApiError, OSError)
"""What keeps the trials from starting, and ends in a sentence."""

type Verdict = Literal["passed", "failed", "skipped"]


@dataclass(frozen=True, slots=True)
class Trial:
    """The result of one rule. `rule` describes it, and `detail` says what the driver did or why it was skipped."""

    name: str
    rule: str
    verdict: Verdict
    detail: str
    seconds: float


async def run(bench: behaviours.Bench) -> AsyncIterator[Trial]:
    """Yield the rules in turn; each begins with free devices."""
    for behaviour in behaviours.ALL:
        verdict: Verdict = "passed"
        began, detail = time.monotonic(), ""
        try:
            await behaviour(bench)
        except behaviours.Broken as problem:
            verdict, detail = "failed", str(problem)
        except behaviours.NotTried as problem:
            verdict, detail = "skipped", str(problem)
        except grpc.aio.AioRpcError as error:
            verdict, detail = "failed", f"the whole call failed: {error.code().name} {error.details()}"
        seconds = time.monotonic() - began
        try:
            await bench.tidy()
        except grpc.aio.AioRpcError as error:
            verdict, detail = "failed", f"{detail or 'it'}; then it gave nothing back: {error.details()}"
        rule = inspect.getdoc(behaviour) or ""
        yield Trial(behaviour.__name__, " ".join(rule.split()), verdict, detail, seconds)


def junit(driver: str, trials: Sequence[Trial]) -> bytes:
    """Return the trials as JUnit XML."""
    counts = {verdict: str(sum(trial.verdict == verdict for trial in trials)) for verdict in ("failed", "skipped")}
    attributes = {"name": f"dra-conformance {driver}", "tests": str(len(trials))}
    suite = ElementTree.Element("testsuite", attributes | {"failures": counts["failed"], "skipped": counts["skipped"]})
    for trial in trials:
        place = {"classname": f"dra.{driver}", "name": trial.name, "time": f"{trial.seconds:.3f}"}
        case = ElementTree.SubElement(suite, "testcase", place)
        if trial.verdict != "passed":
            kind = "failure" if trial.verdict == "failed" else "skipped"
            ElementTree.SubElement(case, kind, {"message": f"{trial.rule} {trial.detail}"})
    body: bytes = ElementTree.tostring(suite, encoding="utf-8", xml_declaration=True)
    return body
