"""YAML that is small, but beyond a limit of depth or size, with the words of its refusal."""

DEEP, LARGE = "more than 64 levels", "more than 200000 values"


def _chain(first: str, each: str, count: int) -> str:
    return f"a0: &a0 {first}\n" + "".join(f"a{n}: &a{n} {each.replace('*', f'*a{n - 1}')}\n" for n in range(1, count))


YAML = {
    "brackets": ("a: " + "[" * 200_000, "exceeded maximum nesting depth"),
    "nesting by aliases": (_chain("[x]", "[*]", 70), DEEP),
    "an alias in its anchor": ("a: &a [*a]", DEEP),
    "aliases that multiply": (_chain("[x]", "[*, *, *, *, *, *, *, *]", 12), LARGE),
    "merges that multiply": (_chain("{k: v}", "{<<: [*, *, *, *, *, *, *, *]}", 12), LARGE),
}
