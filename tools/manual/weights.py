"""The weights of a ScoringPolicy, from their terms and the presets."""

from collections.abc import Iterator

from scheduler.core.placement import scoring_policies
from scheduler.inputs import policies
from scheduler.inputs.policies import presets
from tools.manual import markdown, sources

SOURCE = "scheduler/core/placement/scoring_policies.py"
INTRODUCTION = """
When several placements fit, Muster gives each a cost and chooses the cheapest. The cost is the sum of several terms,
each multiplied by its weight. You set the weights in a [ScoringPolicy](crds.md#scoringpolicy). They are whole numbers
from 0 to 1,000,000, and only their ratios matter. Start from a [preset](#presets), and try a change as the
[tuning guide](../guides/tuning.md) shows before you apply it. Only the default rule, `opportunity-cost`, has weights.
"""
PARTS = {
    "pods": ("Standalone pods", "the node of a pod that is placed on its own", scoring_policies.POD_TERMS),
    "gangs": ("Gangs", "the nodes of a gang with several pods", scoring_policies.GANG_TERMS),
}
OF_PRESETS = """
`spec.preset` supplies the weights that a policy omits. The defaults above are those of the preset `default`. A policy that
names no preset gets the weights in the last column.
"""


def _weights(preset: str) -> dict[str, dict[str, int]]:
    """Return the weights of a preset by part; "" is a policy without one."""
    bare = scoring_policies.ScoringPolicy(metadata=scoring_policies.Metadata(name="bare"))
    policy = policies.load(f"preset:{preset}") if preset else bare
    return {
        "pods": scoring_policies.effective_pod_weights(policy),
        "gangs": scoring_policies.effective_gang_weights(policy.spec.gangs),
    }


def blocks() -> Iterator[str]:
    yield markdown.paragraph(INTRODUCTION)
    columns = {preset: _weights(preset) for preset in (*presets.SPECS, "")}
    for part, (title, choice, terms) in PARTS.items():
        if missing := columns["default"][part].keys() - terms.keys():
            raise sources.Undocumented(f"{SOURCE}: the weight {min(missing)} of {part} needs a Term")
        yield f"## {title}"
        yield f"The weights in `spec.{part}.weights` choose {choice}."
        rows = (
            (
                markdown.code(name),
                str(columns["default"][part][name]),
                term.prefers + " (by the [pod mix](scoring.md#expected-pods))" * term.needs_expected_pods,
                term.raise_if,
                term.measures,
            )
            for name, term in terms.items()
        )
        yield markdown.table(("Weight", "Default", "Prefers", "Raise it if", "Is multiplied by"), rows)
    yield "## Presets"
    yield markdown.paragraph(OF_PRESETS)
    yield markdown.facts((markdown.code(name), purpose) for name, purpose in presets.PURPOSES.items())
    values = (
        (markdown.code(f"{part}.weights.{name}"), *(str(column[part][name]) for column in columns.values()))
        for part, (_, _, terms) in PARTS.items()
        for name in terms
    )
    yield markdown.table(("Weight", *map(markdown.code, presets.SPECS), "No preset"), values)
