"""Patterns mean what they mean to Python's own engine, and never take long."""

import re
import time
import warnings

import pytest
from hypothesis import given, strategies

from scheduler.inputs.claims.selectors import linear_regex

SIGNS = ["a", "b", "1", "-", "|", "(", ")", "(?:", "*", "+", "?", ".", "^", "$", "[ab]", "[^a]", "[a-c1]", "{1,2}"]
SIGNS += [r"\d", r"\w", r"\b"]


@given(strategies.lists(strategies.sampled_from(SIGNS), max_size=8), strategies.text("ab1-", max_size=6))
def test_a_pattern_is_found_where_python_finds_it(signs: list[str], text: str) -> None:
    pattern = "".join(signs)
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            expected = re.search(pattern, text, re.ASCII) is not None
    except re.error:
        return
    try:
        assert linear_regex.search(pattern, text) is expected
    except linear_regex.PatternError:
        assert re.search(r"[*+?}][*+?{]", pattern)  # possessive repetitions, which RE2 does not have


@given(strategies.lists(strategies.sampled_from(["a", "b", "|", "a*", "b+?", "[ab]{1,2}", "(ab|a)+", "a??", "."])))
def test_the_first_match_is_the_one_that_python_finds(signs: list[str]) -> None:
    pattern, text = "".join(signs[:6]), "cbaababba"
    match = re.search(pattern, text)
    assert linear_regex.find_all(pattern, text, 1) == ([match[0]] if match else [])


@pytest.mark.parametrize("pattern", ["(a+)+$", "^(a|a)*$", "(a*)*b", "a*a*a*a*a*b"])
def test_no_pattern_takes_long(pattern: str) -> None:
    begin = time.process_time()
    assert linear_regex.search(pattern, "a" * 64 + "c") is False
    assert time.process_time() - begin < 1


def test_a_search_that_reads_the_text_again_and_again_is_ended() -> None:
    with pytest.raises(linear_regex.PatternError, match="ends a search"):
        linear_regex.find_all("a*b|a", "a" * 5000)


@pytest.mark.parametrize("pattern", ["(", "a)", "*a", "[a", "a{2,1}", "\\q", "(?x)a", "a{1001}", "[b-a]"])
def test_what_is_no_pattern_is_refused(pattern: str) -> None:
    with pytest.raises(linear_regex.PatternError):
        linear_regex.search(pattern, "a")


def test_unicode_classes_can_span_the_longest_attribute() -> None:
    assert linear_regex.search(r"^\pL{1,64}$", "é" * 64)
    assert linear_regex.find_all(r"\p{Greek}*", "αβé") == ["αβ", ""]
