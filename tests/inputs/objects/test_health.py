"""The table of health signals, and the errors of containers that are not the node's fault."""

import pytest

from scheduler.core.model import health_signals
from scheduler.inputs.objects import pod_health


@pytest.mark.parametrize(
    ("reason", "message", "error"),
    [
        ("StartError", "error running hook #0: nvidia-container-cli: initialization error", "StartError"),
        ("CreateContainerError", "unresolvable CDI devices", "StartError"),
        ("StartError", 'exec: "pyhton": executable file not found in $PATH', ""),
        ("StartError", "nvidia-container-cli: requirement error: unsatisfied condition: cuda>=13.0", ""),
        ("Error", "", ""),
        ("OOMKilled", "", ""),
    ],
)
def test_only_errors_that_a_node_can_cause_count(reason, message, error):
    status = {"initContainerStatuses": [{"state": {"terminated": {"reason": reason, "message": message}}}]}
    assert pod_health.start_error(status) == error


def test_later_rows_override_earlier_ones():
    table = health_signals.build_signal_action_table("*:ignore, label:example.com/bad:avoid,")
    assert {
        signal: action for signal, action in table.items() if health_signals.is_signal_enabled(table, signal, ())
    } == {"label:example.com/bad": "avoid"}


@pytest.mark.parametrize("row", ["condition:Fan=True", "condition:Fan=true:avoid", "Fan:avoid", "label:a=b:drain"])
def test_a_wrong_row_is_refused(row):
    with pytest.raises(ValueError, match=r"has no action|is not a valid signal"):
        health_signals.build_signal_action_table(row)
