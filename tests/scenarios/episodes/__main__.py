"""Run episodes by their seeds, and shorten those on which something is wrong: ``python -m tests.scenarios.episodes 100-199``."""

import sys
import time

import structlog

from tests.support import episodes


def main(text: str) -> None:
    first, _, last = text.partition("-")
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    for seed in range(int(first), int(last or first) + 1):
        began, episode = time.process_time(), episodes.of(seed)
        wrong = episodes.violations(episode)
        print(
            f"{seed}: {'WRONG' if wrong else 'well'}, {time.process_time() - began:.1f} s",
            *wrong,
            sep="\n  ",
            flush=True,
        )
        if wrong:
            short = episodes.shrink(episode, lambda less: print(f"  {len(less.steps)} steps", flush=True))
            print(short, *episodes.violations(short), sep="\n", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
