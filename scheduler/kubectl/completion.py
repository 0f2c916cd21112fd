"""The `kubectl_complete-muster` executable, which kubectl calls for shell completion of `kubectl muster`.

It prints one candidate per line, with its description after a tab, and then a directive: 4 disables file completion.
"""

import sys
from collections.abc import Sequence

from click import shell_completion

from scheduler.kubectl import cli

FILES, NO_FILES = 0, 4


def main(arguments: Sequence[str] | None = None) -> int:
    """Print the shell completions for the last argument."""
    *before, begun = (sys.argv[1:] if arguments is None else arguments) or [""]
    completer = shell_completion.ShellComplete(cli.group, {}, "kubectl-muster", "")
    items = completer.get_completions(before, begun)
    for item in items:
        if item.type == "plain":
            print(f"{item.value}\t{item.help}" if item.help else item.value)
    print(f":{FILES if any(item.type != 'plain' for item in items) else NO_FILES}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
