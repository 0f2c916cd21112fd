"""Approval objects."""

import time

NAME = "t-0123"


def ticket(name: str = NAME, **changed):
    request = {
        "method": "POST",
        "host": "tools.test",
        "path": "/mcp",
        "tool": "pay",
        "model": "",
        "arguments": '{"eur": 5}',
    }
    asked = {
        "ticket": name,
        "asked": time.time(),
        "principal": "spiffe://example.org/agent",
        "actors": [],
        "tenant": "a",
    }
    return asked | {"rule": "pay", "valid_s": 600, "uses": 2, "request": request} | changed
