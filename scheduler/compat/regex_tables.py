"""The tables of the regular expression engine that Muster had before it used RE2."""

import string
from collections.abc import Callable

MAX_REPEAT = 1000

Suits = Callable[[str], bool]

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
