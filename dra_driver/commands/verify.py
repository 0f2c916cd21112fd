"""The command ``verify``: proves the driver on a machine's GPUs without a cluster, and writes a recording of it."""

import json
import sys
import tempfile
import zlib
from collections.abc import Iterable, Sequence
from pathlib import Path

import click
import msgspec

from dra_driver import config
from dra_driver.commands import doctor
from dra_driver.commands.diagnosis import assumptions, cuda_starts, hardware, link_matrices, proofs, recordings, trials
from dra_driver.device_sharing import mig_hardware
from dra_driver.findings import Finding, Verdict
from scheduler.core.model import reasons

STDOUT = Path("-")


def run(config: config.Config, output: Path, as_json: bool, change_gpu: str = "", *, may_move: bool = False) -> None:
    """Print the findings and the verdict; ends the process with 1 unless the machine is proved.

    With `may_move`, a recording that can't be written to `output` goes to the temporary folder, as in the driver's pod,
    whose root is read-only. If `output` is `STDOUT`, the report goes to standard error.
    """
    if config.simulate:
        raise click.UsageError("--simulate: simulated GPUs prove nothing; run this on a machine that has real ones")
    _progress("discovering the GPUs")
    survey = hardware.survey(config)
    findings, written = list(hardware.check(config, survey)), None
    if isinstance(survey, hardware.Survey) and survey.discovered.topology.gpus:
        _progress("comparing the links, and starting CUDA on each GPU")
        matrix = proofs.matrix(config)
        findings += proofs.check(config, matrix)
        if change_gpu:
            _progress(f"changing the settings of {change_gpu}, and restoring them")
            findings += trials.run(config, change_gpu)
        _progress("recording")
        recorded, written = _record(config, matrix, findings, output, may_move)
        findings.append(recorded)
    problem = _problem(findings)
    verdict = f"Not proved: {problem}." if problem else _proved(config, findings)
    stderr = output == STDOUT
    if as_json:
        recording = str(written) if written else None
        report = {"proved": not problem, "verdict": verdict, "recording": recording, "findings": doctor.rows(findings)}
        click.echo(json.dumps(report, indent=1), err=stderr)
    else:
        doctor.print_table(findings, stderr=stderr)
        click.echo(f"\n{verdict}", err=stderr)
    if problem:
        sys.exit(1)


def _progress(step: str) -> None:
    click.echo(f"{step} ...", err=True)


def _record(
    config: config.Config, matrix: str, findings: Iterable[Finding], output: Path, may_move: bool
) -> tuple[Finding, Path | None]:
    """Return the finding about the recording, and where it was written."""
    verdicts = [f"{finding.verdict.value} {finding.what}" for finding in findings]
    try:
        recording = recordings.take(config, matrix, verdicts)
        _, summary = recordings.replay(recording)
    except (mig_hardware.HardwareError, OSError, ValueError) as error:
        return Finding("recording", Verdict.FAIL, str(error), assumptions.REPORT), None
    try:
        written = _write(recording, output, may_move)
    except OSError as error:  # says nothing about the GPUs
        remedy = "name a file that you can write with --output, or print the recording with --output -"
        return Finding("recording", Verdict.WARN, f"not written: {error}", remedy), None
    place = "on standard output" if written == STDOUT else f"{written}, {written.stat().st_size / 1000:.0f} kB"
    state = f"{place}, without serial numbers, UUIDs or host names"
    if summary != recording.summary:
        state += "; its replay finds another machine"
        return Finding("recording", Verdict.WARN, state, assumptions.REPORT), written
    return Finding("recording", Verdict.OK, state), written


def _write(recording: recordings.Recording, output: Path, may_move: bool) -> Path:
    if output == STDOUT:
        click.echo(recordings.encode(recording), nl=False)
        return output
    if not may_move or _is_free(output):
        try:
            recordings.write(recording, output)
            return output
        except OSError:
            if not may_move:
                raise
    # In a new folder, because another user could have put a link at a fixed name in /tmp.
    output = Path(tempfile.mkdtemp(prefix="muster-")) / output.name
    recordings.write(recording, output)
    return output


def _is_free(path: Path) -> bool:
    """Return whether a name that the user did not choose is unused, or holds an earlier recording."""
    if path.is_symlink():
        return False
    try:
        recordings.read(path)
    except (OSError, EOFError, zlib.error, msgspec.MsgspecError) as error:
        return isinstance(error, FileNotFoundError)
    return True


def _problem(findings: Sequence[Finding]) -> str:
    if hardware.ON_WSL in findings:
        return "WSL is not supported"
    if failed := list(dict.fromkeys(finding.what for finding in findings if finding.verdict is Verdict.FAIL)):
        return f"see the failures of {', '.join(failed)}"
    return "" if _started(findings) else "there is no idle NVIDIA GPU outside of MIG mode on which to start CUDA"


def _started(findings: Sequence[Finding]) -> int:
    return sum(finding.what == cuda_starts.WHAT and finding.verdict is Verdict.OK for finding in findings)


def _proved(config: config.Config, findings: Sequence[Finding]) -> str:
    where = "a mock, which says nothing about real GPUs" if recordings.is_mock(config.root) else "this machine"
    warnings = reasons.format_count(sum(finding.verdict is Verdict.WARN for finding in findings), "warning")
    started, gpus = _started(findings), sum(finding.what == cuda_starts.WHAT for finding in findings)
    some = f"{started} of " if started < gpus else ""
    uncompared = " The links were not compared." if link_matrices.NOT_COMPARED in findings else ""
    return f"Proved on {where}: CUDA starts on {some}{reasons.format_count(gpus, 'GPU')}, with {warnings}.{uncompared}"
