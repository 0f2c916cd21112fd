"""The stored form of the account of GPU-hours: compressed JSON in a ConfigMap that is part of the installation."""

import base64
import zlib
from collections import Counter, defaultdict

import msgspec

from scheduler.core.accounting import accounts

NAME = "muster-usage"
KEY = "account.v1"

MAX_BYTES = 768 << 10
"""A ConfigMap holds 1 MiB."""


class Record(msgspec.Struct):
    """A period has its start, its end, and then the fields of `accounts.Period`."""

    began: float
    until: float
    rates: list[tuple[accounts.Key, int]]
    periods: list[tuple[float, float, list[tuple[accounts.Key, float]], float, float, frozenset[str]]]


def encode(account: accounts.Account) -> str:
    """Compact an account until it fits in `MAX_BYTES`, and return it as text."""
    most = accounts.MAX_ENTRIES
    while True:
        account.compact_history(most)
        rates = Counter[accounts.Key]()
        for key, milli in account.rates.items():
            rates[key if len(account.rates) <= most // 4 else key.without_workload_name()] += milli
        periods = [
            (*span, list(each.gpu_s.items()), each.estimated_s, each.idle_measured_s, each.omitted)
            for span, each in account.periods.items()
        ]
        record = Record(account.began, account.until, rates.most_common(most), periods)
        text = base64.b64encode(zlib.compress(msgspec.json.encode(record), 1)).decode()
        if len(text) <= MAX_BYTES:
            return text
        most = most * 2 // 3


def decode(text: str) -> accounts.Account:
    """Read what `encode` has returned, or raise one of `saved_state.MALFORMED`."""
    record = msgspec.json.decode(zlib.decompress(base64.b64decode(text)), type=Record)
    account = accounts.Account(record.began, record.until, rates=dict(record.rates))
    for start, end, entries, estimated_s, idle_measured_s, omitted in record.periods:
        account.periods[start, end] = accounts.Period(
            defaultdict(float, entries), estimated_s, idle_measured_s, omitted
        )
    return account
