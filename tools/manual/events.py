"""The Kubernetes Events of scheduler and driver, from the docstrings of their reasons."""

from collections.abc import Iterator

from tools.manual import markdown, sources

SCHEDULER = "scheduler/writer/kubernetes_events.py"
DRIVER = "dra_driver/event_reasons.py"
SOURCE = "the docstrings in kubernetes_events.py and event_reasons.py"
RECORDING = {"attempt", "begin", "note", "_note", "warn", "_warn", "_record"}
"""The driver's functions that take a reason. The scheduler's recorder takes only members of its enumeration."""

INTRODUCTION = """
This page lists the Kubernetes Events that Muster records, by their reason. The message of an Event often contains a
further code, such as `InsufficientGPUs`; see [Reasons](reasons.md) for those.
"""
OF_SCHEDULER = """
Most of these Events are about a gang. They are recorded on its *workload and pods*: on the object that owns the pods,
such as a Job, and on the first few pods. If the pods serve an InferencePool, the pool gets the Event too.
"""
OF_DRIVER = """
The driver records its Events on its Node, in the namespace `default`. While a problem lasts, the driver keeps serving the
claims that it can serve, retries, and repeats the Event every half hour.
"""


def _entry(entry: sources.Entry, kind: str, subject: str) -> Iterator[str]:
    remedy = entry.field("Remedy") if kind == "Warning" else entry.fields.get("Remedy", "")
    yield f"### {entry.name}"
    yield markdown.paragraph(markdown.inline(entry.meaning))
    yield markdown.facts((("Type", kind), ("Object", subject), ("What to do", markdown.inline(remedy))))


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
        yield from _entry(entry, entry.field("Type"), "Node")
