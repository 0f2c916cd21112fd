"""IP addresses and their ranges.

References
----------
k8s.io/apiserver/pkg/cel/library: ip, cidr. Go's package net/netip.
"""

import ipaddress
import re
from dataclasses import dataclass
from typing import Any

from scheduler.inputs.claims.selectors import cel_device
from scheduler.inputs.claims.selectors.cel_device import CelError

Address = ipaddress.IPv4Address | ipaddress.IPv6Address


@dataclass(frozen=True, slots=True)
class Cidr:
    """A CIDR range as written, whose address may have host bits set."""

    address: Address
    bits: int

    def __str__(self) -> str:
        return f"{self.address}/{self.bits}"

    def masked(self) -> Cidr:
        """Return the range with its host bits cleared."""
        return Cidr(ipaddress.ip_network(str(self), strict=False).network_address, self.bits)

    def contains(self, other: Cidr) -> bool:
        alike = other.address.version == self.address.version and other.bits >= self.bits
        return alike and Cidr(other.address, self.bits).masked() == self.masked()


def ip(text: Any) -> Address:
    """Implement CEL's ``ip(text)``. Like Kubernetes, it rejects zones and IPv4-mapped IPv6 addresses."""
    address = ipaddress.ip_address(cel_device.string(text))
    if isinstance(address, ipaddress.IPv6Address) and (address.scope_id or address.ipv4_mapped is not None):
        raise CelError(f"{text!r} has a zone, or is an IPv4 address written as IPv6")
    return address


def cidr(text: Any) -> Cidr:
    """Implement CEL's ``cidr(text)``, which parses a CIDR range."""
    before, _, bits = cel_device.string(text).rpartition("/")
    if not re.fullmatch("0|[1-9][0-9]{0,2}", bits) or int(bits) > ip(before).max_prefixlen:
        raise CelError(f"{text!r} is not a CIDR range")
    return Cidr(ip(before), int(bits))


def _contains_ip(network: Cidr, other: Any) -> bool:
    address = other if isinstance(other, Address) else ip(other)
    return network.contains(Cidr(address, address.max_prefixlen))


def _is_local_multicast(address: Address) -> bool:
    return address.packed.startswith(b"\xe0\0\0") if address.version == 4 else int(address) >> 112 & 0xFF0F == 0xFF02


def _is_global(address: Address) -> bool:
    special = address.is_unspecified or address.is_multicast or address.is_loopback or address.is_link_local
    return not special and str(address) != "255.255.255.255"


OF_ADDRESSES: dict[str, cel_device.Function] = {
    "family": (0, lambda address: address.version),
    "isUnspecified": (0, lambda address: address.is_unspecified),
    "isLoopback": (0, lambda address: address.is_loopback),
    "isLinkLocalMulticast": (0, _is_local_multicast),
    "isLinkLocalUnicast": (0, lambda address: address.is_link_local),
    "isGlobalUnicast": (0, _is_global),
}

OF_RANGES: dict[str, cel_device.Function] = {
    "containsIP": (1, _contains_ip),
    "containsCIDR": (1, lambda network, other: network.contains(other if isinstance(other, Cidr) else cidr(other))),
    "ip": (0, lambda network: network.address),
    "isMask": (0, lambda network: network == network.masked()),
    "masked": (0, Cidr.masked),
    "prefixLength": (0, lambda network: network.bits),
}
