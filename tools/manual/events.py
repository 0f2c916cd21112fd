"""The Kubernetes Events of scheduler and driver, from the docstrings of their reasons."""

from collections.abc import Iterator

from tools.manual import markdown, sources

SCHEDULER = "scheduler/controller/writer/kubernetes_events.py"
DRIVER = "dra_driver/event_reasons.py"
SOURCE = "the docstrings in kubernetes_events.py and event_reasons.py"
RECORDING = {"attempt", "begin", "note", "_note", "warn", "_warn", "_record"}
"""The driver's functions that take a reason. The scheduler's recorder takes only members of its enumeration."""

INTRODUCTION = """
This page lists the Kubernetes Events that Muster records, by their reason. The message of an Event often contains a
further code, such as `InsufficientGPUs`; see [Reasons](reasons.md) for those.
"""
OF_SCHEDULER = """
Unless an entry names another object, the Event is about a gang. It is recorded on the workload, which is the object that
owns the pods, such as a Job, and on the first few pods. The workload's controller, such as the TrainJob of a JobSet,
gets the Event too, and so does an InferencePool that the pods serve.
"""
OF_DRIVER = """
The driver records its Events on its Node, in the namespace `default`. While a problem lasts, the driver keeps serving the
claims that it can serve, retries, and repeats the Event every half hour.
"""
USUAL_OBJECTS = ("workload and pods", "")
"""What the introduction of a section says already."""


def _entry(entry: sources.Entry, kind: str, subject: str) -> Iterator[str]:
    remedy = entry.field("Remedy") if kind == "Warning" else entry.fields.get("Remedy", "")
    yield f"### {entry.name}"
    where = "" if subject in USUAL_OBJECTS else f", on {markdown.inline(subject)}"
    yield markdown.paragraph(f"*{kind}{where}.* {markdown.inline(entry.meaning)}")
    if remedy:
        yield markdown.paragraph(f"**What to do:** {markdown.inline(remedy)}")


def blocks() -> Iterator[str]:
    of_driver = sources.codes(DRIVER)
    sources.check_calls(sources.files("dra_driver/**/*.py"), RECORDING, of_driver, DRIVER)
    yield markdown.paragraph(INTRODUCTION)
    yield "## Scheduler"
    yield markdown.paragraph(OF_SCHEDULER)
    yield markdown.block("kubectl events -n NAMESPACE --for job/NAME", "sh")
    for entry in sources.codes(SCHEDULER, "Reason"):
        yield from _entry(entry, entry.values[1], entry.field("Object"))
    yield "## Driver"
    yield markdown.paragraph(OF_DRIVER)
    yield markdown.block("kubectl get events -n default --field-selector involvedObject.kind=Node", "sh")
    for entry in of_driver:
        yield from _entry(entry, entry.field("Type"), "")
