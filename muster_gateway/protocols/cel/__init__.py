"""The syntax tree of a CEL expression."""
