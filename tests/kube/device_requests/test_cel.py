"""What expressions in CEL say, and that what is not understood is refused."""

import time
from pathlib import Path

import pytest
from hypothesis import given, strategies

from scheduler.kube.device_requests import cel, cel_device
from scheduler.kube.objects import resource_slices
from scheduler.model.machine_models import catalog
from scheduler.model.resource_slices import node_slices

ENTRY = next(
    e for e in node_slices.encode(catalog.build("hgx-h100", "n"))[0]["spec"]["devices"] if e["name"] == "gpu-2"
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


DRIVER = "sample.example.com"
SAMPLE = {
    "name": "sample",
    "attributes": {
        "name": {"string": "NVIDIA H100 80GB HBM3"},
        "index": {"int": 2},
        "version": {"version": "580.65.6"},
        "built": {"string": "2026-03-01T01:30:00.25+01:00"},
    },
    "capacity": {"memory": {"value": "80Gi"}},
}
CASES = {
    line.removeprefix("fails ")
    .replace("OWN", f"device.attributes['{DRIVER}']")
    .replace("MEMORY", f"device.capacity['{DRIVER}'].memory"): "fails" if line.startswith("fails ") else "true"
    for line in Path(__file__).with_name("cel_cases.txt").read_text(encoding="utf-8").splitlines()
    if line and not line.startswith("#")
}
"""What kube-scheduler says of `SAMPLE`, by selector; `test_cel_live` asks it."""


@pytest.mark.parametrize("text", CASES, ids=range(len(CASES)))
def test_selectors_say_what_they_say_to_kube_scheduler(text: str) -> None:
    program, device = cel.compile_expression(text), cel_device.device(DRIVER, SAMPLE)
    if CASES[text] == "true":
        assert program.holds(device), text
    else:
        with pytest.raises(cel_device.CelError):
            program.holds(device)


REFUSED = [
    ("", "'the end'"),
    ("device.driver", "no truth value"),
    ("device", "no truth value"),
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
    ("'a'.matches('(a')", "the pattern ends too early"),
    ("'a'.matches('(a{1000}){1000}')", "more than 5000 steps"),
    ("[0,1,2,3,4,5,6,7,8,9].all(a, " * 6 + "true" + ")" * 6, "steps"),
    ("google.protobuf.Int64Value{value: 1} == 1", "Muster does not read literals of messages"),
    (r"'a'.matches(r'\p{Latin}')", "Muster knows Unicode's classes only by short names"),
    ("format.uuid().validate('a').value()[0] == 'a'", "Muster does not have its words"),
    ("format.uuid().validate('a').value()[0].contains('a')", "Muster does not have its words"),
    ("lists.range(100001).size() > 0", "Muster makes no list or text that is longer"),
    ("cel.bind(a, 'a', " + "cel.bind(a, a + a, " * 30 + "a == ''" + ")" * 31, "longer than"),
    ("cel.bind(a, 'aaaa', " + "cel.bind(a, a.replace('a', a), " * 6 + "a == ''" + ")" * 7, "longer than"),
    ("cel.bind(a, [1], " + "cel.bind(a, [a, a], " * 30 + "a == a" + ")" * 31, "Muster ends a selector"),
    ("lists.range(5000).distinct().size() > 0", "Muster ends a selector"),
    ("'%.999999999f'.format([1.0]) == ''", "longer than"),
    ("'a'.matches('(((){1000}){1000}){1000}')", "more than 5000 steps"),
    ("'" + "a" * 5000 + "'.findAll('a*b|a').size() > 0", "Muster ends a search"),
    (f"{OURS}.exists(name, value, value == 'a')", "uuid tells apart"),
    (f"{OURS}.nothing == 1 || {OURS}.uuid == 'a'", "uuid tells apart"),
    (f"{OURS} == {OURS}", "tells apart"),
    ("'a'.matches('[')", "matches"),
    ("'a'.reverse() == 'a'", r"a string has no reverse\(\) here"),
    ("semver('1.2').major() == 1", "no semantic version"),
    ("quantity('x').isLessThan(quantity('1'))", "no quantity"),
    ("device.capacity['gpu.muster.dev'].memory > 4", "no order"),
    ("1 && true", "truth value is expected"),
    ("!1", "truth value is expected"),
    (f"{OURS}.nothing == 1", "device gpu-2 has no attribute or capacity nothing"),
    (f"{OURS}.uuid == 'a'", "uuid tells apart"),
    (f"{OURS}.?uuid.orValue('') == 'a'", "uuid tells apart"),
    (f"has({OURS}.type.x)", "only attributes and capacities have members"),
    ("has(device.nothing)", "device.nothing is not understood"),
    ("(" * 50 + "true" + ")" * 50, "nested deeper"),
    (OURS + ".type" * 33, "members in a row"),
    ("1" + " == 1" * 33, "comparisons in a row"),
    ("device.attributes[[1]].x == 1", "names of attributes are strings, not a list"),
    (f"{OURS}[1] == 1", "names of attributes are strings, not an integer"),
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


def test_reads_are_noted() -> None:
    device = cel_device.device("gpu.muster.dev", ENTRY)
    cel.compile_expression(f"device.driver == 'gpu.muster.dev' && {OURS}.type == 'gpu' || {OURS}.rail == 3").holds(
        device
    )
    assert device.read == {"type"}
