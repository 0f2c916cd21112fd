"""RE2-style regular expressions that run in linear time, so that a selector cannot stall the scheduler.

A pattern is compiled into instructions. A Pike VM then runs all threads through them at once, in priority order.

References
----------
R. Cox, "Regular Expression Matching: the Virtual Machine Approach"; github.com/google/re2, Syntax.
"""

import re
import string
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache

MAX_STEPS = 5000
"""The maximum number of instructions in a compiled pattern. Counted repetitions are unrolled."""
MAX_REPEAT = 1000
MAX_WORK = 1_000_000
"""The maximum number of steps per text. A search for all matches may rescan the rest of the text after each match."""

MAX_LENGTH = 10 * 1024
"""The maximum length of a pattern. By concatenation, a selector can build a pattern longer than itself."""

Suits = Callable[[str], bool]
Count = Callable[[int], None]
"""A callback that receives the number of instructions that a search compiled and ran, even if it fails."""


class PatternError(ValueError):
    """A pattern is not valid RE2 syntax, or exceeds a limit."""


@dataclass(frozen=True, slots=True)
class _Step:
    """One instruction: match a character (`suits`), assert a position (`holds`), or branch to `targets` by priority."""

    suits: Suits | None = None
    holds: str = ""
    targets: tuple[int, ...] = ()


_Emit = Callable[[list[_Step]], None]

ESCAPES = {"n": "\n", "t": "\t", "r": "\r", "f": "\f", "v": "\v", "a": "\a"}
CLASSES: dict[str, Suits] = {
    "d": lambda char: "0" <= char <= "9",
    "s": lambda char: char in "\t\n\f\r ",
    "w": lambda char: char == "_" or (char.isascii() and char.isalnum()),
}
NAMED: dict[str, Suits] = {
    "alnum": lambda char: char.isascii() and char.isalnum(),
    "alpha": lambda char: char.isascii() and char.isalpha(),
    "ascii": str.isascii,
    "blank": lambda char: char in "\t ",
    "cntrl": lambda char: char < " " or char == "\x7f",
    "digit": CLASSES["d"],
    "graph": lambda char: "!" <= char <= "~",
    "print": lambda char: " " <= char <= "~",
    "punct": lambda char: char in string.punctuation,
    "lower": lambda char: "a" <= char <= "z",
    "upper": lambda char: "A" <= char <= "Z",
    "space": lambda char: char in "\t\n\v\f\r ",
    "word": CLASSES["w"],
    "xdigit": lambda char: char in "0123456789abcdefABCDEF",
}

_CATEGORY = re.compile("C[cfnos]?|L[lmotu]?|M[cen]?|N[dlo]?|P[cdefios]?|S[ckmo]?|Z[lps]?")
_CODE = re.compile(r"x([0-9A-Fa-f]{2})|x\{0*([0-9A-Fa-f]{1,5}|10[0-9A-Fa-f]{4})\}|(0[0-7]{0,2}|[1-7][0-7]{1,2})")
_COUNTED = re.compile(r"\{(0|[1-9][0-9]*)(?:(,)(0|[1-9][0-9]*)?)?\}")
_GROUP = re.compile(r"\?(?:P?<\w+>|([imsU]*)(?:-([imsU]+))?([:)]))")
_PROPERTY = re.compile(r"([pP])(?:\{(\^?)([^}]*)\}|(\w))")
_QUOTED = re.compile(r"\\Q(.*?)(?:\\E|\Z)|\\.", re.DOTALL)


def search(pattern: str, text: str, count: Count | None = None) -> bool:
    """Return whether a text has a match.

    Raises
    ------
    PatternError

    Examples
    --------
    >>> search("^(H|A)100(-[0-9]+GB)?$", "H100-80GB"), search("(a+)+$", "a" * 60 + "b")
    (True, False)
    """
    return bool(find_all(pattern, text, 1, count))


def find_all(pattern: str, text: str, most: int = -1, count: Count | None = None) -> list[str]:
    """Return the first `most` non-overlapping matches, or all if `most` is negative.

    An empty match directly after another match is skipped. Raise `PatternError` if the pattern is invalid or too
    costly.

    Examples
    --------
    >>> find_all("[0-9]+", "H100-80GB"), find_all("a*?b|a", "aaba"), find_all("a*", "baac")
    (['100', '80'], ['aab', 'a'], ['', 'aa', ''])
    """
    matcher = None
    try:
        matcher = _Matcher(_compiled(pattern), text)
        return matcher.matches(most)
    finally:
        if count is not None:
            count(len(matcher.program) + matcher.work if matcher else MAX_STEPS)


@dataclass(slots=True)
class _Matcher:
    """Runs a compiled pattern on a text. Each thread is an instruction index with the offset where its match began."""

    program: list[_Step]
    text: str
    work: int = 0

    def matches(self, most: int) -> list[str]:
        """Return the first `most` non-overlapping matches, or all if `most` is negative."""
        matches: list[str] = []
        at, end = 0, -1
        while len(matches) != most and at <= len(self.text) and (span := self.first(at)):
            if span[1] != end:
                matches.append(self.text[span[0] : span[1]])
            end = span[1]
            at = end + (end == at)
        return matches

    def first(self, start: int) -> tuple[int, int] | None:
        """Return the span of the leftmost, highest-priority match at or after `start`, or None."""
        ways: dict[int, int] = {}
        best = None
        for at in range(start, len(self.text) + 1):
            if best is None:
                self.follow(0, at, ways, at)
            self.work += len(ways)
            if self.work > MAX_WORK:
                raise PatternError(f"Muster ends a search after {MAX_WORK} steps")
            after: dict[int, int] = {}
            for place, begin in ways.items():
                if place == len(self.program) - 1:
                    best = begin, at
                    break  # The remaining threads have lower priority.
                suits = self.program[place].suits
                if suits is not None and at < len(self.text) and suits(self.text[at]):
                    self.follow(place + 1, begin, after, at + 1)
            ways = after
            if best is not None and not ways:
                break
        return best

    def follow(self, start: int, begin: int, reached: dict[int, int], at: int) -> None:
        """Add to `reached` every instruction reachable from `start` at offset `at` without consuming a character."""
        left = [start]
        while left:
            place = left.pop()
            if place in reached:
                continue
            reached[place] = begin
            step = self.program[place]
            if step.targets:
                left.extend(reversed(step.targets))
            elif step.holds and _holds(step.holds, self.text, at):
                left.append(place + 1)


def _holds(place: str, text: str, at: int) -> bool:
    if place in "A^":
        return at == 0 or (place == "^" and text[at - 1] == "\n")
    if place in "z$":
        return at == len(text) or (place == "$" and text[at] == "\n")
    border = (at > 0 and CLASSES["w"](text[at - 1])) is not (at < len(text) and CLASSES["w"](text[at]))
    return border is (place == "b")


@lru_cache(maxsize=32)  # A compiled pattern can take megabytes.
def _compiled(pattern: str) -> list[_Step]:
    if len(pattern) > MAX_LENGTH:
        raise PatternError(f"Muster reads no pattern of more than {MAX_LENGTH} characters")
    parser = _Parser(_QUOTED.sub(lambda match: match[0] if match[1] is None else re.escape(match[1]), pattern))
    emit = parser.either()
    if parser.peek():
        raise PatternError(f"unexpected {parser.peek()!r}")
    program: list[_Step] = []
    emit(program)
    return [*program, _Step()]


@dataclass(slots=True)
class _Parser:
    """A recursive-descent parser for RE2 patterns. Each grammar rule returns a function that emits its instructions."""

    text: str
    at: int = 0
    flags: frozenset[str] = frozenset()

    def peek(self) -> str:
        return self.text[self.at : self.at + 1]

    def take(self) -> str:
        char = self.peek()
        if not char:
            raise PatternError("the pattern ends too early")
        self.at += 1
        return char

    def read(self, pattern: re.Pattern[str]) -> re.Match[str] | None:
        """Consume and return a match of `pattern` at the current position, or return None."""
        match = pattern.match(self.text, self.at)
        self.at = match.end() if match else self.at
        return match

    def either(self) -> _Emit:
        ways = [self.sequence()]
        while self.peek() == "|":
            self.at += 1
            ways.append(self.sequence())
        return ways[0] if len(ways) == 1 else lambda program: _fork(program, ways)

    def sequence(self) -> _Emit:
        parts: list[_Emit] = []
        while self.peek() not in ("", "|", ")"):
            parts.append(self.repeated(self.atom()))

        def emit(program: list[_Step]) -> None:
            for part in parts:
                part(program)

        return emit if parts else _nothing

    def repeated(self, part: _Emit) -> _Emit:
        """Parse an optional quantifier, such as ``*`` or ``{2,5}``, and apply it to `part`."""
        counted = _COUNTED.match(self.text, self.at)
        if self.peek() not in ("*", "+", "?") and not counted:
            return part
        if counted:
            self.at = counted.end()
            least = int(counted[1][:5])
            most: int | None = least
            if counted[2]:  # With a comma, the upper bound is separate and optional.
                most = int(counted[3][:5]) if counted[3] else None
            if max(least, most or 0) > MAX_REPEAT or (most is not None and most < least):
                raise PatternError(f"bad repetition {counted[0]}")
        else:
            sign = self.take()
            least, most = int(sign == "+"), 1 if sign == "?" else None
        marked = self.peek() == "?"
        self.at += marked
        if self.peek() in ("*", "+", "?"):
            raise PatternError("a repetition of a repetition")
        lazy = marked is not ("U" in self.flags)
        return _nothing if most == 0 else lambda program: _repeat(program, part, least, most, lazy)

    def atom(self) -> _Emit:
        if counted := self.read(_COUNTED):
            raise PatternError(f"nothing to repeat is before {counted[0]}")
        char = self.take()
        if char == "(":
            return self.group()
        if char in "*+?":
            raise PatternError(f"nothing is before {char!r}")
        if char in "^$":
            return _one(_Step(holds=char if "m" in self.flags else {"^": "A", "$": "z"}[char]))
        if char == "[":
            return _one(_Step(suits=self.char_class()))
        if char == ".":
            return _one(_Step(suits=_any_char if "s" in self.flags else "\n".__ne__))
        if char == "\\" and self.peek() in ("b", "B", "A", "z"):
            return _one(_Step(holds=self.take()))
        return _one(_Step(suits=self.escaped_class(char) or self.cased(self.literal(char).__eq__)))

    def group(self) -> _Emit:
        before = self.flags
        if head := self.read(_GROUP):
            self.flags = before.union(head[1] or "").difference(head[2] or "")
            if head[3] == ")":  # The flags apply to the rest of the enclosing group.
                return _nothing
        elif self.peek() == "?":
            raise PatternError("the flags of a group are not understood")
        emit = self.either()
        if self.take() != ")":
            raise PatternError("a group is not closed")
        self.flags = before
        return emit

    def cased(self, suits: Suits, negated: bool = False) -> Suits:
        """Make a character predicate case-insensitive if the flag ``i`` is set, and then negate it if `negated`."""

        def folded(char: str) -> bool:
            return any(len(other) == 1 and suits(other) for other in (char, char.lower(), char.upper()))

        own = folded if "i" in self.flags else suits
        return _not(own) if negated else own

    def escaped_class(self, char: str) -> Suits | None:
        r"""Parse a class escape such as ``\d`` or ``\pL`` if `char` is the backslash that starts one, else return None."""
        if char != "\\":
            return None
        if self.peek().lower() in CLASSES:
            name = self.take()
            return self.cased(CLASSES[name.lower()], name.isupper())
        if named := self.read(_PROPERTY):
            return self.cased(_category(named[3] or named[4] or ""), (named[1] == "P") is not bool(named[2]))
        return None

    def char_class(self) -> Suits:
        negated = self.peek() == "^"
        self.at += negated
        parts: list[Suits] = []
        while not parts or self.peek() != "]":
            parts.append(self.class_part())
        self.at += 1
        # Every instruction of a repetition tests the same character, and a class may have thousands of parts.
        return lru_cache(maxsize=1)(lambda char: any(part(char) for part in parts) is not negated)

    def class_part(self) -> Suits:
        if named := self.read(re.compile(r"\[:(\^?)(\w+):\]")):
            if named[2] not in NAMED:
                raise PatternError(f"there is no class {named[0]}")
            return self.cased(NAMED[named[2]], bool(named[1]))
        char = self.take()
        if escaped := self.escaped_class(char):
            return escaped
        first = last = self.literal(char)
        if self.peek() == "-" and self.text[self.at + 1 : self.at + 2] not in ("]", ""):
            self.at += 1
            last = self.literal(self.take())
            if last < first:
                raise PatternError(f"bad range {first}-{last}")
        return self.cased(_between(first, last))

    def literal(self, char: str) -> str:
        if char != "\\":
            return char
        if code := self.read(_CODE):
            return chr(int(code[3], 8) if code[3] else int(code[1] or code[2], 16))
        escaped = self.take()
        if escaped in ESCAPES:
            return ESCAPES[escaped]
        if escaped.isalnum() or not escaped.isascii():
            raise PatternError(f"\\{escaped} is not understood")
        return escaped


def _category(name: str) -> Suits:
    if name == "Any":
        return _any_char
    if not _CATEGORY.fullmatch(name):
        raise PatternError(f"Muster knows Unicode's classes only by short names such as Lu, and not {name!r}")
    return lambda char: unicodedata.category(char).startswith(name)


def _any_char(_: str) -> bool:
    return True


def _nothing(program: list[_Step]) -> None:
    """Emit a no-op instruction, so that repetitions of an empty pattern also count towards `MAX_STEPS`."""
    _append(program, _Step(targets=(len(program) + 1,)))


def _not(suits: Suits) -> Suits:
    return lambda char: not suits(char)


def _between(first: str, last: str) -> Suits:
    return lambda char: first <= char <= last


def _one(step: _Step) -> _Emit:
    return lambda program: _append(program, step)


def _append(program: list[_Step], step: _Step) -> None:
    if len(program) >= MAX_STEPS:
        raise PatternError(f"Muster reads no pattern of more than {MAX_STEPS} steps")
    program.append(step)


def _fork(program: list[_Step], ways: list[_Emit]) -> None:
    """Emit the instructions for an alternation of `ways`."""
    start, starts, ends = len(program), [], []
    _append(program, _Step())
    for way in ways:
        starts.append(len(program))
        way(program)
        ends.append(len(program))
        _append(program, _Step())
    program[start] = _Step(targets=tuple(starts))
    for end in ends:
        program[end] = _Step(targets=(len(program),))


def _repeat(program: list[_Step], part: _Emit, least: int, most: int | None, lazy: bool) -> None:
    """Emit instructions that match `part` from `least` to `most` times, or without limit if `most` is None."""

    def either(again: int, on: int) -> _Step:
        return _Step(targets=(on, again) if lazy else (again, on))

    forks, last = [], len(program)
    for turn in range(max(least, 1) if most is None else most):
        if turn >= least:
            forks.append(len(program))
            _append(program, _Step())
        last = len(program)
        part(program)
    if most is None:
        _append(program, either(last, len(program) + 1))
    for fork in forks:
        program[fork] = either(fork + 1, len(program))
