"""What expressions in CEL say, and that what is not understood is refused."""

import contextlib
import itertools
import random
import time
from collections.abc import Iterator

import pytest
from hypothesis import given, strategies

from scheduler.core.model.machine_models import catalog
from scheduler.core.model.resource_slices import node_slices
from scheduler.inputs.claims.selectors import cel, cel_device, cel_macros, cel_methods
from scheduler.inputs.objects import resource_slices
from tests.inputs.claims.cel_cases import CASES, DRIVER, SAMPLE

ENTRY = next(
    e
    for e in node_slices.encode_node_as_slices(catalog.build_node_of_model("hgx-h100", "n"))[0]["spec"]["devices"]
    if e["name"] == "gpu-2"
)
ENTRY = ENTRY | {
    "attributes": ENTRY["attributes"]
    | {
        "driverVersion": {"version": "550.90.7-rc.2"},
        "uuid": resource_slices.MASKED,
        "numa": {"ints": [0, 1]},
        "other.dev/x": {"int": -4},
    }
}
OURS = "device.attributes['gpu.muster.dev']"

TRUE = [
    "device.driver == 'gpu.muster.dev'",
    'device.driver == "gpu.muster.dev" && !false',
    f"{OURS}.type == 'gpu' || {OURS}.nothing",
    f"{OURS}.nothing == 1 || {OURS}.index == 2",
    f"!({OURS}.nothing == 1 && {OURS}.index == 3)",
    f"{OURS}['index'] == 2 && {OURS}.index != 3 && {OURS}.index < 3 && {OURS}.index >= 2 && {OURS}.index > -1",
    f"{OURS}.productName in ['H100-SXM5-80GB', 'x']",
    f"'type' in {OURS} && !('nothing' in {OURS}) && !('a' in device.attributes['nobody'])",
    f"has({OURS}.type) && !has({OURS}.nothing) && has({OURS}.uuid)",
    f"{OURS}.?nothing.orValue('a') == 'a' && {OURS}.?type.orValue('a') == 'gpu' && !{OURS}.?nothing.hasValue()",
    "device.capacity['gpu.muster.dev'].memory.compareTo(quantity('79Gi')) > 0",
    "device.capacity['gpu.muster.dev'].memory.isLessThan(quantity('1Ti'))",
    "device.allowMultipleAllocations",
    f"{OURS}.driverVersion.isGreaterThan(semver('550.90.7-rc.1')) && {OURS}.driverVersion.isLessThan(semver('550.90.7'))",
    f"{OURS}.driverVersion.major() == 550",
    f"{OURS}.productName.startsWith('H1') && {OURS}.productName.endsWith('GB') && {OURS}.productName.contains('SXM')",
    f"{OURS}.productName.lowerAscii().matches('^h[12]00-') && {OURS}.productName.size() == size('H100-SXM5-80GB')",
    "device.attributes['resource.kubernetes.io'].numaNode == 0",
    "device.attributes['other.dev'].x == -4 && 'x' != 4",
    f"{OURS}.numa.includes(1) && {OURS}.index.includes(2)",
    f"{OURS}.index == 2 ? true : {OURS}.nothing",
    "!!true",
    f"cel.bind(ours, {OURS}, ours.type == 'gpu' && ours.index == 2)",
    f"{OURS}.numa.exists(n, n == 1) && {OURS}.numa.all(n, n < 2) && {OURS}.numa.exists_one(n, n == 0)",
    f"{OURS}.exists(name, name == 'type') && 'gpu.muster.dev' in device.attributes && !('x.dev' in device.attributes)",
    "device.attributes.exists_one(domain, domain == 'other.dev')",
    f"[1, 2, 3].filter(x, x > {OURS}.numa.size()).map(x, x * 2) == [6] && [1, 2].map(x, x > 1, x) == [2]",
    f"{OURS}.productName.matches('^(A|H)100-SXM[0-9]+-(40|80)GB$')",
    f"{OURS}.productName.split('-').size() == 3 && {OURS}.productName.split('-')[1].substring(0, 3) == 'SXM'",
    f"{OURS}.productName.replace('-', ' ').indexOf('SXM') == 5 && ['a', 'b'].join('+') == 'a+b' && ' a '.trim() == 'a'",
    f"{OURS}.index % 2 == 0 && 7 / -2 == -3 && -7 % 2 == -1 && 1 + 2 * 3 == 7 && 2.5 > 1 && 0x10 == 16 && -(1) < 0",
    r"'\u0041' == 'A' && r'\d' != 'd'",
    "'''it's'''.size() == 4",
    f"{OURS}.?nothing.?deeper.orValue(1) == 1 && device.attributes['x.dev'][?'y'].hasValue() == false",
    f"{OURS}.?index.optMap(i, i + 1).orValue(0) == 3 && {OURS}.?nothing.or(optional.of(4)).value() == 4",
    "semver('v1.02', true).compareTo(semver('1.2.0')) == 0 && isSemver('1.2.3') && !isSemver('1.2')",
    f"{OURS}.driverVersion.includes(semver('550.90.7-rc.2'))",
    "quantity('1Gi').add(quantity('1Gi')).sub(1024).isLessThan(quantity('2Gi')) && quantity('50k').asInteger() == 50000",
    "isQuantity('1.5G') && !isQuantity('1,5G') && quantity('-1').sign() == -1 && !quantity('0.5').isInteger()",
    "sets.contains([1, 2, 3], [2]) && sets.equivalent([1, 1], [1]) && !sets.intersects([1], [2])",
    "[1, 2, 3].isSorted() && [3, 1].max() == 3 && [3, 1].min() == 1 && [3, 1].sum() == 4 && [3, 1].indexOf(1) == 1",
    "cidr('10.0.0.0/8').containsIP(ip('10.1.2.3')) && ip('::1').isLoopback() && !isIP('10.0.0')",
    "cidr('10.0.0.0/8').isMask() && !cidr('10.1.0.0/8').isMask()",
    "{'a': 1, 'b': 2}.b == 2 && {'a': 1}['a'] == 1 && int('3') == 3 && string(3) == '3' && double(1) == 1.0",
    f"true // {OURS}.nothing\n",
    f"[{OURS}.nothing == 1, true].exists(x, x) || true",
    f"['nothing', 'type'].exists(name, {OURS}[name] == 'gpu')",
    f"{OURS}.exists(name, value, name == 'uuid') && cel.bind(unread, {OURS}.uuid, true)",
    "true" + " && true" * 900,
    "false" + " || false" * 900 + " || true",
]


@pytest.mark.parametrize("text", TRUE)
def test_true(text: str) -> None:
    program = cel.compile_expression(text)
    assert program.holds(cel_device.device("gpu.muster.dev", ENTRY)) is True
    assert cel.compile_expression(f"!({text})").holds(cel_device.device("gpu.muster.dev", ENTRY)) is False


@pytest.mark.parametrize("text", CASES, ids=range(len(CASES)))
def test_selectors_report_what_they_say_to_kube_scheduler(text: str) -> None:
    program, device = cel.compile_expression(text), cel_device.device(DRIVER, SAMPLE)
    if CASES[text] == "true":
        assert program.holds(device), text
    else:
        with pytest.raises(cel_device.CelError):
            program.holds(device)


REFUSED = [
    ("", "'the end'"),
    ("device.driver", "not a boolean"),
    ("device", "not a boolean"),
    ("'x'.isNovel()", "Muster does not know the method isNovel"),
    ("novel('x')", "Muster does not know the function novel"),
    ("device.pool == 'x'", "device.pool is not understood"),
    ("1 + 'a' == 2", "no '\\+' between an integer and a string"),
    ("1 / 0 == 1", "division by zero"),
    ("9223372036854775807 * 4 > 0", "64 bits"),
    ("true true", "'true' is not expected"),
    ("[1].exists(x, true) && x == 1", "x is not understood"),
    ("'a'.exists(x, true)", "a list or a map is expected, got a string"),
    ("(true", r"'\)' is expected"),
    ("1 < 'a'", "no order between an integer and a string"),
    ("true < 1", "no order"),
    (r"'\q' == 'A'", "escape"),
    ("'a'.matches('(a')", r"missing \)"),
    ("'a'.matches('(a{1000}){1000}')", "invalid repetition size"),
    ("[0,1,2,3,4,5,6,7,8,9].all(a, " * 6 + "true" + ")" * 6, "steps"),
    ("google.protobuf.Int64Value{value: 1} == 1", "Muster does not read literals of messages"),
    (r"'a'.matches(r'\p{Letter}')", "invalid character class"),
    ("format.uuid().validate('a').value()[0] == 'a'", "Muster does not have its words"),
    ("format.uuid().validate('a').value()[0].contains('a')", "Muster does not have its words"),
    ("lists.range(100001).size() > 0", "Muster makes no list or text that is longer"),
    ("cel.bind(a, 'a', " + "cel.bind(a, a + a, " * 30 + "a == ''" + ")" * 31, "longer than"),
    ("cel.bind(a, 'aaaa', " + "cel.bind(a, a.replace('a', a), " * 6 + "a == ''" + ")" * 7, "longer than"),
    ("cel.bind(a, [1], " + "cel.bind(a, [a, a], " * 30 + "a == a" + ")" * 31, "Muster ends a selector"),
    ("lists.range(5000).distinct().size() > 0", "Muster ends a selector"),
    ("'%.999999999f'.format([1.0]) == ''", "longer than"),
    ("'a'.matches('(((){1000}){1000}){1000}')", "invalid repetition size"),
    ("'" + "a" * 5000 + "'.findAll('a*b|a').size() > 0", "Muster ends a selector"),
    (f"{OURS}.exists(name, value, value == 'a')", "uuid tells apart"),
    (f"{OURS}.nothing == 1 || {OURS}.uuid == 'a'", "uuid tells apart"),
    (f"{OURS} == {OURS}", "tells apart"),
    ("'a'.matches('[')", "matches"),
    ("'a'.reverse() == 'a'", r"a string has no reverse\(\) here"),
    ("semver('1.2').major() == 1", "not a semantic version"),
    ("quantity('x').isLessThan(quantity('1'))", "not a quantity"),
    ("device.capacity['gpu.muster.dev'].memory > 4", "no order"),
    ("1 && true", "boolean is expected"),
    ("!1", "boolean is expected"),
    (f"{OURS}.nothing == 1", "device gpu-2 has no attribute or capacity nothing"),
    (f"{OURS}.uuid == 'a'", "uuid tells apart"),
    (f"{OURS}.?uuid.orValue('') == 'a'", "uuid tells apart"),
    (f"{OURS}.type.x == 1", "only attributes and capacities have members"),
    ("has(device.nothing)", "device.nothing is not understood"),
    ("(" * 50 + "true" + ")" * 50, "nested deeper"),
    (OURS + ".type" * 33, "members in a row"),
    ("1" + " == 1" * 33, "comparisons in a row"),
    ("device.attributes[[1]].x == 1", "names of attributes are strings, not a list"),
    (f"{OURS}[1] == 1", "has no attribute or capacity 1"),
    (f"[1] in {OURS}", "names of attributes are strings, not a list"),
    (f"{OURS}.nothing == 1 || false", "no attribute or capacity nothing"),
    (f"{OURS}.nothing == 1 && true && {OURS}.type == 'gpu'", "no attribute or capacity nothing"),
    ("!" * 4001 + "true", "tokens"),
    ("'" + "a" * 10_240 + "' == 'a'", "characters"),
]


@pytest.mark.parametrize(("text", "problem"), REFUSED)
def test_refused(text: str, problem: str) -> None:
    with pytest.raises(cel_device.CelError, match=problem):
        cel.compile_expression(text).holds(cel_device.device("gpu.muster.dev", ENTRY))


def looped(term: str, macro: str = "exists") -> str:
    """Return 10,000 turns of a term."""
    return f"[0,1,2,3,4,5,6,7,8,9].{macro}(i, " * 4 + term + ")" * 4


def doubled(term: str) -> str:
    """Return a term in which ``a`` is a list of a billion lists, if it is written out."""
    return "cel.bind(a, [1], " + "cel.bind(a, [a, a], " * 30 + term + ")" * 31


COSTLY = {
    "constants": (looped("[" + "0," * 1800 + "i].size() == 0"), "ends a selector"),
    "sums of lists": (f"cel.bind(l, lists.range(2000), {looped('l + l', 'map')}.size() > 0)", "ends a selector"),
    "long results": (looped("'%.9999f'.format([1.0])", "map") + ".size() > 0", "ends a selector"),
    "short patterns": (looped("''.matches('(a?){999}b')"), "ends a selector"),
    "the function matches": (looped("matches('', '(a?){999}b')"), "ends a selector"),
    "patterns that fail": (looped(r"''.matches(r'\pL{1000}')"), "ends a selector"),
    "patterns that compile to little": (
        f"lists.range(5000).exists(i, ''.matches('{'(|){1000}' * 30}' + string(i)))",
        "ends a selector",
    ),
    "wide classes": (f"'{'b' * 300}'.matches('[{'a' * 2000}b]{{300}}c') || 1 / 0 == 1", "division by zero"),
    "long patterns": (f"cel.bind(p, '{'a' * 6000}', ''.matches('[' + p + p + ']'))", "characters"),
    "an index in a message": (doubled(f"[1][true ? a : {OURS}.index] == 1"), r"\(a list\) is not a valid list index"),
    "a key in a message": (doubled(f"{{'a': 1}}[true ? a : {OURS}.type] == 1"), r"no key \(a list\)"),
    "a member in a message": (doubled(f"{OURS}.index[a] == 1"), r"\(a list\): only"),
    "slashes in a comment": ("true " + "/" * 80 + "\n$", "is not understood"),
}
"""Little text for much work. The API server's estimate of costs lets such selectors pass."""


@pytest.mark.parametrize("name", COSTLY)
def test_no_selector_takes_long(name: str) -> None:
    (text, problem), begin = COSTLY[name], time.process_time()
    with pytest.raises(cel_device.CelError, match=problem):
        cel.compile_expression(text).holds(cel_device.device("gpu.muster.dev", ENTRY))
    assert time.process_time() - begin < 3


PIECES = [
    "device",
    ".driver",
    ".attributes",
    "['gpu.muster.dev']",
    ".type",
    "==",
    "'gpu'",
    "&&",
    "||",
    "!",
    "(",
    ")",
    "?",
    ":",
]


@given(
    strategies.lists(
        strategies.sampled_from([*PIECES, "has(", ".?x", "[", "]", "1", "in", ".size()", ",", "<", "\\", '"'])
    )
)
def test_any_text_is_answered_or_refused(pieces: list[str]) -> None:
    begin = time.process_time()
    try:
        answer = cel.compile_expression(" ".join(pieces)).holds(cel_device.device("gpu.muster.dev", ENTRY))
        assert isinstance(answer, bool)
    except cel_device.CelError:
        pass
    assert time.process_time() - begin < 1


VALUES = [
    *("0", "1", "2", "-1", "9223372036854775807", "1u", "1.5", "1e308", "double('NaN')", "true", "null", "b'\\xff'"),
    *("''", "'a'", "'1'", "'é,a'", "'(a|b)*'", "'%s %d'", "'1.5Gi'", "'1.2.3'", "'1h'", "'UTC'", "'-23:59'", "'uuid'"),
    *("'::1'", "'10.0.0.0/8'", "'https://a:1/b?c=d'", "'0001-01-01T00:00:00Z'", "[]", "[2, 1]", "['a', 'b']", "[[1]]"),
    *("[optional.none()]", "{'a': 1}", "optional.of(1)", "optional.none()", "quantity('1')", "quantity('1e999')"),
    *("semver('1.2.3')", "duration('1h')", "timestamp(0)", "ip('::1')", "cidr('10.0.0.0/8')", "url('/a?b')"),
    *("format.uuid()", "type(1)", "device", OURS, f"{OURS}.uuid", "format.uri().validate('').value()"),
]
FORMS = [f"({{}} {sign} {{}})" for sign in ("+", "-", "*", "/", "%", "<", "==", "in", "||")]
FORMS += ["(-{})", "({})[{}]", "({})[?{}]", "has(({}).a)", "[{}, ?{}]", "{{{}: {}}}", "({}).orValue({})"]


def calls() -> Iterator[tuple[str, str]]:
    """Yield each function, method and macro by name, with each form of its call."""
    tables = [("({}).", methods) for _, methods in cel_methods.METHODS]
    for receiver, table in [("", cel_methods.FUNCTIONS), *tables]:
        for name, (counts, _) in table.items():
            for count in (counts,) if isinstance(counts, int) else counts:
                yield receiver + name, f"{receiver}{name}({', '.join(['{}'] * count)})"
    for name, (_, counts, _) in cel_macros.MACROS.items():
        for count in counts:
            yield name, f"({{}}).{name}({', '.join('xy'[:count])}, [x, {{}}][1])"


def test_each_function_answers_or_refuses_any_values() -> None:
    """Values of all types go into all functions, and what they give goes into others."""
    draw, device = random.Random(1), cel_device.device("gpu.muster.dev", ENTRY)
    made: list[str] = []
    answered = set()
    every = [*calls(), *((form, form) for form in FORMS)]

    def attempt(name: str, text: str) -> None:
        with contextlib.suppress(cel_device.CelError):
            assert cel.compile_expression(f"[{text}].size() == 1").holds(device), text
            answered.add(name)
            made.append(text)

    for name, form in every:
        for first, _ in itertools.product(VALUES, range(2)):
            attempt(name, form.format(first, *draw.choices(VALUES, k=3)))
        for values in itertools.product(VALUES, repeat=min(form.count("{}"), 2)):
            if name not in answered:
                attempt(name, form.format(*values, "'a'" if "replace" in name else "1", "1"))
    assert answered == {name for name, _ in every}
    for name, form in draw.choices(every, k=3000):
        attempt(name, form.format(*draw.choices(made, k=4)))


def test_reads_are_noted() -> None:
    device = cel_device.device("gpu.muster.dev", ENTRY)
    cel.compile_expression(f"device.driver == 'gpu.muster.dev' && {OURS}.type == 'gpu' || {OURS}.rail == 3").holds(
        device
    )
    assert device.read == {"type"}
