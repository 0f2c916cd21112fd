"""Live through days by their seeds, and shorten those on which something is wrong: ``python -m tests.scenarios.days 100-199``."""

import sys
import time

import structlog

from tests.support import days


def main(text: str) -> None:
    first, _, last = text.partition("-")
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))
    for seed in range(int(first), int(last or first) + 1):
        began, day = time.process_time(), days.of(seed)
        wrong = days.wrongs(day)
        print(
            f"{seed}: {'WRONG' if wrong else 'well'}, {time.process_time() - began:.1f} s",
            *wrong,
            sep="\n  ",
            flush=True,
        )
        if wrong:
            short = days.shrink(day, lambda less: print(f"  {len(less.steps)} steps", flush=True))
            print(short, *days.wrongs(short), sep="\n", flush=True)


if __name__ == "__main__":
    main(sys.argv[1])
