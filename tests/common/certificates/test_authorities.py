"""Certificates over the years: whoever read the Secret a day ago still trusts the server, and is trusted by it."""

import datetime

import pytest
from cryptography import x509
from cryptography.x509 import verification

from scheduler.common.certificates import authorities

RENEWED_BY_THEN = 2920
"""Days after which a new authority comes into being; it signs a day later, and the first expires two years later."""
BEGIN = datetime.datetime(2026, 1, 1, tzinfo=datetime.UTC)
NAMES = ("muster-scheduler.muster-system.svc", "localhost")


def server_accepted(trusted: bytes, leaf: authorities.Signed, now: datetime.datetime) -> None:
    store = verification.Store(x509.load_pem_x509_certificates(trusted))
    builder = verification.PolicyBuilder().store(store).time(now)
    builder.build_server_verifier(x509.DNSName(NAMES[0])).verify(leaf.certificate, [])


def client_accepted(trusted: bytes, leaf: authorities.Signed, now: datetime.datetime) -> None:
    store = verification.Store(x509.load_pem_x509_certificates(trusted))
    verification.PolicyBuilder().store(store).time(now).build_client_verifier().verify(leaf.certificate, [])


def test_readers_of_yesterday_and_today_accept_each_other_through_a_change_of_authority():
    kept = authorities.renewed(authorities.Certificates(), NAMES, BEGIN)
    yesterday, seen = kept, {kept.authorities[0].certificate.serial_number}
    for day in (
        *range(0, RENEWED_BY_THEN - 5, 30),
        *range(RENEWED_BY_THEN - 5, RENEWED_BY_THEN + 5),
        *range(2930, 3800, 10),
    ):
        now = BEGIN + datetime.timedelta(days=day)
        kept = authorities.renewed(yesterday, NAMES, now)
        for older, newer in ((kept, kept), (yesterday, kept), (kept, yesterday)):
            server_accepted(older.trusted_pem, newer.server, now)
            client_accepted(older.trusted_pem, newer.client, now)
        seen |= {authority.certificate.serial_number for authority in kept.authorities}
        assert len(kept.authorities) <= 2
        yesterday = kept
    assert len(seen) == 2 and len(kept.authorities) == 1


def test_a_copied_client_certificate_is_accepted_until_it_expires():
    kept = authorities.renewed(authorities.Certificates(), NAMES, BEGIN)
    copies = [kept.client]
    for month in range(12 * 12):
        now = BEGIN + datetime.timedelta(days=30 * month)
        kept = authorities.renewed(kept, NAMES, now)
        if kept.client is not copies[-1]:
            copies.append(kept.client)
        for copy in copies:
            if copy.certificate.not_valid_after_utc > now:
                assert any(
                    copy.certificate.issuer == authority.certificate.subject
                    and copy.certificate.not_valid_after_utc <= authority.certificate.not_valid_after_utc
                    for authority in kept.authorities
                )
                client_accepted(kept.trusted_pem, copy, now)
        copies = [copy for copy in copies if copy.certificate.not_valid_after_utc > now] or copies[-1:]


def test_nothing_is_made_anew_while_all_is_well():
    kept = authorities.renewed(authorities.Certificates(), NAMES, BEGIN)
    assert authorities.renewed(kept, NAMES, BEGIN + datetime.timedelta(days=200)) is kept


def test_another_name_needs_another_certificate_by_the_same_authority():
    kept = authorities.renewed(authorities.Certificates(), NAMES, BEGIN)
    moved = authorities.renewed(kept, ("muster.elsewhere.svc",), BEGIN)
    assert moved.authorities == kept.authorities and moved.client is kept.client
    assert moved.server.certificate.subject.rfc4514_string() == "CN=muster.elsewhere.svc"


def test_a_key_of_another_certificate_is_refused():
    kept = authorities.renewed(authorities.Certificates(), NAMES, BEGIN)
    with pytest.raises(ValueError, match="not that of the certificate"):
        authorities.Signed.from_pem(kept.server.certificate_pem, kept.client.key_pem)
