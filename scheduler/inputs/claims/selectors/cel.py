"""Parses and compiles DRA device selectors, which are CEL expressions with the Kubernetes libraries.

The environment is that of Kubernetes 1.38: all operators and literals, the macros in `cel_macros`, and the functions in
`cel_methods`. Protobuf message literals are rejected. Types are checked only at run time, because the API server has
already checked them. It also limits an expression's cost, whereas evaluation here stops after `cel_device.MAX_STEPS`
steps.

Some results differ from those of kube-scheduler: an expression that mixes types can have another value, ``sum()`` of an
empty list is always the integer 0, and ``asApproximateFloat()`` can differ in the last digit. In a regular expression,
the negated word boundary also matches inside a non-ASCII character. The hour in a timestamp must have two digits, and
the exponent of a quantity can have at most three.

References
----------
github.com/google/cel-spec, language definition: grammar, precedence, and how ``&&`` and ``||`` absorb errors.
k8s.io/apiserver/pkg/cel/environment: the available libraries.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import lru_cache

from scheduler.inputs.claims.selectors import cel_macros, cel_methods, cel_terms
from scheduler.inputs.claims.selectors.cel_device import MAX_STEPS, CelError, Device
from scheduler.inputs.claims.selectors.cel_terms import Run
from scheduler.inputs.claims.selectors.libraries import conversions

MAX_LENGTH = 10 * 1024
"""The maximum number of characters in an expression, as in the API."""
MAX_TOKENS = 4000
MAX_DEPTH = 40
MAX_CHAIN = 32
TOKENS_PER_STEP = 20
"""Each loop iteration costs one step for this many tokens in its body.

The API server considers constants free, so it accepts loops that contain thousands of them.
"""

TOKEN = re.compile(
    r"""(?:\s|//[^\n]*(?:\n|\Z))*(?:
    (?P<text>[bB]?(?:[rR](?:\"\"\".*?\"\"\"|\'\'\'.*?\'\'\'|"[^"\n]*"|'[^'\n]*')
      |\"\"\"(?:[^\\]|\\.)*?\"\"\"|\'\'\'(?:[^\\]|\\.)*?\'\'\'|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'))
  | (?P<number>0[xX][0-9a-fA-F]{1,99}[uU]?|[0-9]{0,400}\.[0-9]{1,400}(?:[eE][-+]?[0-9]{1,9})?|[0-9]{1,400}[eE][-+]?[0-9]{1,9}
      |[0-9]{1,99}[uU]?)
  | (?P<name>[A-Za-z_]\w*|`[\w./ -]+`)
  | (?P<sign>&&|\|\||==|!=|<=|>=|/(?!/)|[-+*%<>!?:.,()\[\]{}])
  )""",
    re.VERBOSE | re.DOTALL,
)

TYPES = frozenset(conversions.TYPES.values())
_DOTTED = frozenset(name for name in ("cel.bind", "google.protobuf", *cel_methods.FUNCTIONS, *TYPES) if "." in name)


@dataclass(frozen=True, slots=True)
class Program:
    """A compiled expression."""

    text: str
    run: Run
    tokens: int = 0

    def evaluate(self, device: Device, max_steps: int = MAX_STEPS) -> object:
        """Return the expression's value for a device. Raise `CelError` if evaluation fails."""
        device.steps[:] = 0, 0, max_steps
        device.patterns.clear()
        try:
            return self.run(device)
        except (ArithmeticError, RecursionError) as error:
            raise CelError(f"{type(error).__name__}: {error}") from error

    def holds(self, device: Device) -> bool:
        """Return whether the device matches. Raise `CelError` if evaluation fails or the result is not a Boolean."""
        return as_match(self.evaluate(device))


def as_match(value: object) -> bool:
    """Return the value of a selector, or raise `CelError` if it is not a Boolean."""
    if not isinstance(value, bool):
        raise CelError("the result is not a boolean")
    return value


@lru_cache(maxsize=1024)
def compile_expression(text: str) -> Program:
    """Compile an expression.

    Raises
    ------
    CelError
        It is too long, no CEL, or outside the part that is understood.

    Examples
    --------
    >>> from scheduler.inputs.claims.selectors import cel_device
    >>> gpu = Device("d", "gpu-0", {"d": {"type": "gpu"}}, {"d": {"memory": cel_device.to_quantity("80Gi")}})
    >>> compile_expression("device.capacity['d'].memory.compareTo(quantity('40Gi')) >= 0").holds(gpu)
    True
    >>> compile_expression("cel.bind(d, device.attributes['d'], ['gpu', 'mig'].exists(x, x == d.type))").holds(gpu)
    True
    """
    if len(text) > MAX_LENGTH:
        raise CelError(f"{len(text)} characters, at most {MAX_LENGTH} are read")
    parser = _Parser(_tokens(text))
    run = parser.choice()
    if parser.kind:
        raise CelError(f"{parser.word!r} is not expected")
    return Program(text, run, len(parser.tokens))


def _tokens(text: str) -> list[tuple[str, str]]:
    tokens, at, end = [], 0, len(text.rstrip())
    while at < end:
        match = TOKEN.match(text, at)
        if match is None:
            if all(line.lstrip()[:2] in ("", "//") for line in text[at:end].split("\n")):
                break
            raise CelError(f"{text[at : at + 20].strip()!r} is not understood")
        tokens.append((str(match.lastgroup), match[str(match.lastgroup)]))
        at = match.end()
    if len(tokens) > MAX_TOKENS:
        raise CelError(f"{len(tokens)} tokens, and Muster reads at most {MAX_TOKENS}")
    return tokens


@dataclass(slots=True)
class _Parser:
    """A recursive-descent parser for CEL. Each grammar rule returns a function that evaluates it on a device.

    Attributes
    ----------
    variables : list of str
        The names bound by the enclosing macros.
    """

    tokens: list[tuple[str, str]]
    at: int = 0
    depth: int = 0
    variables: list[str] = field(default_factory=list)

    @property
    def kind(self) -> str:
        return self.tokens[self.at][0] if self.at < len(self.tokens) else ""

    @property
    def word(self) -> str:
        return self.tokens[self.at][1] if self.at < len(self.tokens) else ""

    def take(self) -> str:
        word = self.word
        self.at += 1
        return word

    def accept(self, *signs: str) -> str:
        """Consume and return the next token if it is one of `signs`. Otherwise return ""."""
        return self.take() if self.kind == "sign" and self.word in signs else ""

    def expect(self, sign: str) -> None:
        if not self.accept(sign):
            raise CelError(f"{sign!r} is expected, not {self.word or 'the end'!r}")

    def name(self, after: str) -> str:
        if self.kind != "name":
            raise CelError(f"a name is expected after {after}, not {self.word or 'the end'!r}")
        return self.take().strip("`")

    def ahead(self, count: int) -> list[str]:
        return [word for _, word in self.tokens[self.at : self.at + count]]

    def choice(self) -> Run:
        self.depth += 1
        if self.depth > MAX_DEPTH:
            raise CelError(f"Muster does not support expressions that are nested deeper than {MAX_DEPTH}")
        run = self.either()
        if self.accept("?"):
            yes = self.choice()
            self.expect(":")
            run = cel_terms.choice(run, yes, self.choice())
        self.depth -= 1
        return run

    def either(self) -> Run:
        terms = [self.both()]
        while self.accept("||"):
            terms.append(self.both())
        return cel_terms.logic(terms, True)

    def both(self) -> Run:
        terms = [self.relation()]
        while self.accept("&&"):
            terms.append(self.relation())
        return cel_terms.logic(terms, False)

    def relation(self) -> Run:
        run = self.sum()
        for _ in range(MAX_CHAIN):
            sign = self.accept("==", "!=", "<", "<=", ">", ">=")
            if not sign and (self.kind, self.word) == ("name", "in"):
                sign = self.take()
            if not sign:
                return run
            run = cel_terms.relation(sign, run, self.sum())
        raise CelError(f"Muster reads fewer than {MAX_CHAIN} comparisons in a row")

    def sum(self) -> Run:
        run = self.product()
        for _ in range(MAX_CHAIN):
            sign = self.accept("+", "-")
            if not sign:
                return run
            run = cel_terms.arithmetic(sign, run, self.product())
        raise CelError(f"Muster reads fewer than {MAX_CHAIN} additions in a row")

    def product(self) -> Run:
        run = self.unary()
        for _ in range(MAX_CHAIN):
            sign = self.accept("*", "/", "%")
            if not sign:
                return run
            run = cel_terms.arithmetic(sign, run, self.unary())
        raise CelError(f"Muster reads fewer than {MAX_CHAIN} multiplications in a row")

    def unary(self) -> Run:
        turns = minus = 0
        while self.accept("!"):
            turns += 1
        while not turns and self.accept("-"):
            minus += 1
        run = self.member(self.primary())
        if minus:
            return cel_terms.negative(run) if minus % 2 else run
        if turns:
            return cel_terms.negated(run) if turns % 2 else cel_terms.truth(run)
        return run

    def primary(self) -> Run:
        if self.accept("("):
            run = self.choice()
            self.expect(")")
            return run
        if self.accept("["):
            return cel_terms.items(self.several(lambda: (bool(self.accept("?")), self.choice()), "]"))
        if self.accept("{"):
            return cel_terms.entries(self.several(self.entry, "}"))
        if self.accept("."):  # A leading dot marks a global name, which variables cannot shadow.
            return self.named(self.name("."))
        kind, word = self.kind, self.take()
        if kind == "name":
            is_call = self.word == "(" or (word in cel_methods.LIBRARIES and self.names_function(word))
            is_variable = word in self.variables and not is_call
            return cel_macros.variable(word) if is_variable else self.named(word)
        if kind not in ("text", "number"):
            raise CelError(f"{word or 'the end'!r} is not expected")
        value = cel_terms.literal(word)
        return lambda _: value

    def names_function(self, library: str) -> bool:
        """Return whether the next tokens complete a call such as ``sets.contains(``. If not, a variable may shadow it."""
        return library + "".join(self.ahead(2)) in _DOTTED and self.ahead(3)[2:] == ["("]

    def entry(self) -> tuple[bool, Run, Run]:
        """Parse an entry of a map literal into ``(is optional, key, value)``."""
        is_optional, key = bool(self.accept("?")), self.choice()
        self.expect(":")
        return is_optional, key, self.choice()

    def named(self, word: str) -> Run:
        if word in ("true", "false", "null"):
            value = {"true": True, "false": False}.get(word)
            return lambda _: value
        if word == "device":
            is_field = self.ahead(1) == ["."] and self.ahead(2) != [".", "?"]
            return self.field(self.name(self.take())) if is_field else cel_terms.whole_device
        while self.word == "." and (word + "".join(self.ahead(2)) in _DOTTED or word == "google.protobuf"):
            word += self.take() + self.name(".")
        if self.word == "{":
            raise CelError(f"Muster does not read literals of messages such as {word}{{...}}")
        if word == "cel.bind":
            self.expect("(")
            return self.bound()
        if word in cel_terms.FUNCTIONS and self.accept("("):
            arguments = self.arguments(")")
            if len(arguments) != 1:
                raise CelError(f"{word}: one argument expected, got {len(arguments)}")
            run, (argument,) = cel_terms.FUNCTIONS[word], arguments
            return lambda device: run(argument, device)
        if word in cel_methods.FUNCTIONS and self.accept("("):
            return cel_terms.function(word, self.arguments(")"))
        if word in TYPES and self.word != "(":
            return lambda _: conversions.Type(word)
        if self.word == "(":
            raise CelError(f"Muster does not know the function {word}(), which may belong to a newer Kubernetes")
        raise CelError(f"{word} is not understood")

    def field(self, name: str) -> Run:
        """Return the evaluator for ``device.<name>``, or raise `CelError` if there is no such field."""
        try:
            return cel_terms.FIELDS[name]
        except KeyError:
            raise CelError(f"device.{name} is not understood") from None

    def member(self, run: Run) -> Run:
        for _ in range(MAX_CHAIN):
            sign = self.accept(".", "[")
            if not sign:
                return run
            sign += self.accept("?")
            if sign in ("[", "[?"):
                key = self.choice()
                run = cel_terms.item(run, key) if sign == "[" else cel_terms.optional_item(run, key)
                self.expect("]")
            else:
                run = self.named_member(run, sign)
        raise CelError(f"Muster reads fewer than {MAX_CHAIN} members in a row")

    def named_member(self, run: Run, sign: str) -> Run:
        name = self.name(sign)
        if sign == ".?":
            return cel_terms.optional(run, name)
        if not self.accept("("):
            return cel_terms.item(run, lambda _: name)
        if name in cel_macros.MACROS:
            return self.macro(run, name)
        return cel_terms.call(run, name, self.arguments(")"))

    def macro(self, of: Run, name: str) -> Run:
        """Parse a macro call's variables and the expressions in which they are bound, and return its evaluator."""
        macro, counts, most = cel_macros.MACROS[name]
        variables: list[str] = []
        while len(variables) < min(counts) or (len(variables) < max(counts) and self.ahead(2)[1:] == [","]):
            variables.append(self.name(f"{name}("))
            self.expect(",")
        start = self.at
        with self.binding(*variables):
            terms = self.arguments(")")
        if not 1 <= len(terms) <= most:
            raise CelError(f"{name}: variables and {most} terms at most are expected, got {len(terms)} terms")
        first, *others = terms
        return macro(of, variables, [cel_terms.costing((self.at - start) // TOKENS_PER_STEP, first), *others])

    def bound(self) -> Run:
        """Parse the arguments of ``cel.bind(variable, value, term)``."""
        variable = self.name("cel.bind(")
        self.expect(",")
        value = self.choice()
        self.expect(",")
        with self.binding(variable):
            term = self.choice()
        self.expect(")")
        return cel_macros.bind(variable, value, term)

    @contextmanager
    def binding(self, *variables: str) -> Iterator[None]:
        self.variables += variables
        yield
        del self.variables[-len(variables) :]

    def arguments(self, end: str) -> list[Run]:
        return self.several(self.choice, end)

    def several[Item](self, read: Callable[[], Item], end: str) -> list[Item]:
        """Parse a comma-separated list of items with `read`, up to and including the token `end`."""
        parts: list[Item] = []
        self.at += self.ahead(2) == [",", end]  # Even an empty list may have a trailing comma.
        while not self.accept(end):
            parts.append(read())
            if not self.accept(","):
                self.expect(end)
                break
        return parts
