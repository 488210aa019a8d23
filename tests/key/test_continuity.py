"""The rule that compares a certificate with the one that it replaces."""

import ipaddress

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID
from support.key.holders import Holder, hosts, purposes, usage
from support.world import NOW

from hsmctl.key.io.chains import CertificateChain
from hsmctl.key.io.continuity import BreakKind, Continuity

TLS = ExtendedKeyUsageOID.SERVER_AUTH
CLIENT = ExtendedKeyUsageOID.CLIENT_AUTH
CODE = ExtendedKeyUsageOID.CODE_SIGNING
ROOT = Holder("CN=Root,O=Example")
OTHER_ROOT = Holder("CN=Other")
ISSUING = Holder("CN=Issuing")
SECOND = Holder("CN=Second")
LEAF = Holder("CN=www.example.ca", ca=False)
ROOT_CERTIFICATE = ROOT.certificate()
OTHER_ROOT_CERTIFICATE = OTHER_ROOT.certificate()
ISSUING_CERTIFICATE = ISSUING.certificate(ROOT)
CROSS = ROOT.certificate(OTHER_ROOT)
OTHER_IDENTIFIER = x509.SubjectKeyIdentifier(b"other")
IS_CA = x509.BasicConstraints(ca=True, path_length=None)
NO_CA = x509.BasicConstraints(ca=False, path_length=None)
ONLY_TEST = x509.NameConstraints([x509.DNSName("test")], None)


def breaks(old, new, before=(), after=None, **options):
    after = before if after is None else after
    continuity = Continuity(before=[old, *before], after=[new, *after], now=NOW)
    return list(continuity.replacement_breaks(old, new, **options))


def check(found, words):
    """There is one break with these words, or none if they are empty."""
    assert len(found) == bool(words), found
    assert all(words in fault.says for fault in found), found


def leaf(*extensions, **options):
    return LEAF.certificate(ISSUING, *extensions, **options)


def levels(count):
    return x509.BasicConstraints(ca=True, path_length=count)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (leaf(), leaf(), ""),
        (leaf(), leaf(days=399), "expires earlier"),
        (leaf(), leaf(days=399.9999), ""),
        (leaf(hosts("a.test")), leaf(hosts("a.test"), subject="CN=shop"), "another subject: CN=shop instead of CN=www"),
        (leaf(hosts("a.test", "b.test")), leaf(hosts("a.test")), "not valid for b.test"),
        (leaf(hosts("a.test")), leaf(hosts("A.test", "b.test")), ""),
        (leaf(hosts("a.b.test")), leaf(hosts("*.b.test")), ""),
        (leaf(hosts("*.b.test")), leaf(hosts("a.b.test")), "not valid for *.b.test"),
        (leaf(x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("::1"))])), leaf(), "not valid for ::1"),
        (leaf(purposes(CODE)), leaf(purposes(TLS)), "serverAuth, but no longer codeSigning"),
        (leaf(purposes(CODE)), leaf(purposes(CODE, TLS)), ""),
        (leaf(purposes(CODE)), leaf(), ""),
        (leaf(), leaf(purposes(TLS)), "the old one had no limit"),
        (leaf(), leaf(usage("key_encipherment")), "lacks digitalSignature"),
        (leaf(usage("key_encipherment")), leaf(usage("key_encipherment")), ""),
        (leaf(), leaf(without=[x509.KeyUsage]), ""),
        (leaf(), leaf(IS_CA), "is a CA certificate"),
        (leaf(), LEAF.certificate(), "self-signed"),
    ],
)
def test_a_leaf_keeps_its_names_and_purposes(old, new, words):
    check(breaks(old, new), words)


@pytest.mark.parametrize(("new", "words"), [(purposes(TLS), ""), (purposes(CLIENT), "no longer serverAuth")])
def test_only_the_purpose_in_use_counts(new, words):
    check(breaks(leaf(purposes(TLS, CLIENT)), leaf(new), purpose=TLS), words)


def test_a_name_that_was_given_up_is_not_missed():
    assert not breaks(leaf(hosts("a.test")), leaf(), retired_names=list(hosts("a.test")))


OF_OPENSSL = LEAF.certificate(None, IS_CA, without=[x509.KeyUsage])


@pytest.mark.parametrize(
    ("old", "new", "stored", "words"),
    [
        (LEAF.certificate(subject="CN=Unknown", days=999), leaf(purposes(CODE)), (), ""),
        (LEAF.certificate(subject="CN=Unknown"), LEAF.certificate(None, IS_CA, usage("key_cert_sign")), (), ""),
        (LEAF.certificate(days=999), LEAF.certificate(), (), "expires earlier"),
        (OF_OPENSSL, leaf(), (), ""),
        (OF_OPENSSL, leaf(), [SECOND.certificate(LEAF)], "not a CA"),
        (OF_OPENSSL, LEAF.certificate(None, IS_CA, OTHER_IDENTIFIER, without=[x509.KeyUsage]), (), "key identifier"),
        (ROOT.certificate(without=[x509.KeyUsage]), ROOT.certificate(ISSUING, NO_CA), (), "not a CA"),
        (LEAF.certificate(None, IS_CA, usage("key_cert_sign")), leaf(), (), "not a CA"),
        (leaf(IS_CA, without=[x509.KeyUsage]), leaf(), (), "not a CA"),
    ],
)
def test_a_placeholder_need_not_be_continued_but_a_ca_must(old, new, stored, words):
    check(breaks(old, new, stored), words)


@pytest.mark.parametrize(("holder", "words"), [(LEAF, "not valid for b.test"), (ROOT, "")])
def test_a_self_signed_certificate_of_openssl_keeps_its_names_unless_it_is_a_ca(holder, words):
    old = holder.certificate(None, IS_CA, hosts("a.test", "b.test"), without=[x509.KeyUsage])
    check(breaks(old, holder.certificate(None, IS_CA, hosts("a.test"), without=[x509.KeyUsage])), words)


BY_SERIAL = x509.AuthorityKeyIdentifier(None, [x509.DirectoryName(ROOT_CERTIFICATE.subject)], 7)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        (ROOT_CERTIFICATE, ROOT.certificate(), ""),
        (ROOT_CERTIFICATE, CROSS, ""),
        (ROOT_CERTIFICATE, ROOT.certificate(None, OTHER_IDENTIFIER), "will not verify"),
        (ROOT_CERTIFICATE, ROOT.certificate(without=[x509.SubjectKeyIdentifier]), ""),
        (ROOT_CERTIFICATE, ROOT.certificate(subject="O=Example,CN=Root"), "in another order"),
        (ROOT_CERTIFICATE, ROOT.certificate(subject="CN=Root 2"), "another subject, CN=Root 2"),
        (ROOT_CERTIFICATE, ROOT.certificate(None, NO_CA), "not a CA"),
        (ROOT_CERTIFICATE, ROOT.certificate(None, usage("crl_sign")), "not a CA"),
        (ROOT_CERTIFICATE, ROOT.certificate(None, usage("key_cert_sign")), "lacks cRLSign"),
        (ROOT_CERTIFICATE, ROOT.certificate(None, levels(1)), "path length is 1, and was unlimited"),
        (ROOT.certificate(None, levels(1)), ROOT.certificate(None, levels(0)), "path length is 0"),
        (ROOT.certificate(None, levels(1)), ROOT.certificate(None, levels(1)), ""),
        (ROOT_CERTIFICATE, ROOT.certificate(None, ONLY_TEST), "name constraints"),
        (ROOT.certificate(None, ONLY_TEST), ROOT.certificate(None, ONLY_TEST), ""),
        (ROOT.certificate(None, ONLY_TEST), ROOT.certificate(), ""),
        (ROOT_CERTIFICATE, ROOT.certificate(None, purposes(TLS)), "only serverAuth"),
        (ROOT.certificate(None, BY_SERIAL, serial=7), ROOT.certificate(), "another serial number"),
    ],
)
def test_a_ca_is_renewed_as_itself(old, new, words):
    check(breaks(old, new), words)


@pytest.mark.parametrize(("serial", "words"), [(7, "such as CN=Issuing, will not verify"), (8, "")])
def test_a_stored_certificate_can_name_its_issuer_by_serial_number(serial, words):
    check(breaks(ROOT.certificate(serial=serial), ROOT.certificate(), [ISSUING.certificate(ROOT, BY_SERIAL)]), words)


WHOLE = [ISSUING_CERTIFICATE, ROOT_CERTIFICATE]
EXPIRED = ISSUING.certificate(ROOT, days=-1)
UNDER_OTHER = SECOND.certificate(OTHER_ROOT)
REROOTED = [SECOND.certificate(ROOT, x509.AuthorityKeyIdentifier(b"other", None, None))]


@pytest.mark.parametrize(
    ("before", "after", "words"),
    [
        pytest.param(WHOLE, [SECOND.certificate(ROOT)], "", id="clients keep the root"),
        pytest.param(WHOLE, [UNDER_OTHER], "the issuer CN=Other is missing", id="a higher CA is missing"),
        pytest.param(WHOLE, [UNDER_OTHER, OTHER_ROOT_CERTIFICATE], "another root, CN=Other", id="another root"),
        pytest.param(WHOLE, [UNDER_OTHER, OTHER_ROOT.certificate(ROOT)], "", id="cross-signed"),
        pytest.param(WHOLE, [SECOND.certificate(ROOT, days=-1)], "is valid only", id="an expired issuer"),
        pytest.param(WHOLE, [SECOND.certificate(ROOT, ONLY_TEST)], "name constraints", id="a forbidden name"),
        pytest.param(WHOLE, [SECOND.certificate(ROOT, OTHER_IDENTIFIER)], "key identifier", id="another identifier"),
        pytest.param(WHOLE[:1], [SECOND.certificate(ROOT)], "", id="the same unknown root"),
        pytest.param(WHOLE[:1], [UNDER_OTHER], "trust only CN=Root", id="another unknown root"),
        pytest.param([], [UNDER_OTHER], "", id="no issuer was known"),
        pytest.param([*WHOLE, CROSS, OTHER_ROOT_CERTIFICATE], [SECOND.certificate(ROOT)], "only CN=Other", id="of two"),
        pytest.param([EXPIRED, ROOT_CERTIFICATE], [UNDER_OTHER], "is missing", id="late, and incomplete"),
        pytest.param([EXPIRED, ROOT_CERTIFICATE], [UNDER_OTHER, OTHER_ROOT_CERTIFICATE], "", id="late, and whole"),
        pytest.param([EXPIRED], [UNDER_OTHER], "", id="late, without a root"),
    ],
)
def test_a_chain_still_leads_to_its_root(before, after, words):
    check(breaks(leaf(), LEAF.certificate(SECOND), before, after), words)


def test_a_root_with_another_key_identifier_is_another_root():
    after = [*REROOTED, ROOT.certificate(None, OTHER_IDENTIFIER)]
    assert BreakKind.ROOT in [found.kind for found in breaks(leaf(), LEAF.certificate(SECOND), WHOLE, after)]


def test_cas_that_certify_each_other_end_the_search():
    circle = [ISSUING_CERTIFICATE, CROSS, OTHER_ROOT.certificate(ROOT)]
    assert not breaks(leaf(), leaf(), circle)


def test_a_cross_certificate_is_missed_although_its_issuer_is_not_at_hand():
    check(
        breaks(leaf(), leaf(), [*WHOLE, CROSS], WHOLE), "trust only CN=Other may refuse the new chain: it leads only to"
    )


def test_a_cross_certificate_that_stays_is_not_missed():
    assert not breaks(leaf(), leaf(), [*WHOLE, CROSS])


UNNAMED = ISSUING.certificate(ROOT, without=[x509.SubjectKeyIdentifier], serial=7)


@pytest.mark.parametrize(
    ("serial", "stored", "words"), [(8, [], "by its serial number"), (7, [], ""), (8, [leaf()], "")]
)
def test_a_ca_without_a_key_identifier_may_be_named_by_its_serial_number(serial, stored, words):
    check(breaks(UNNAMED, ISSUING.certificate(ROOT, serial=serial), stored), words)


@pytest.mark.parametrize("holder", [Holder(LEAF.subject), LEAF], ids=["another key", "the same key"])
def test_a_self_signed_certificate_of_openssl_is_no_ca_to_be_confused(holder):
    added = holder.certificate(None, IS_CA, OTHER_IDENTIFIER, without=[x509.KeyUsage])
    assert not list(Continuity(before=[OF_OPENSSL], after=[added, OF_OPENSSL], now=NOW).addition_breaks(added))


def test_an_issuer_that_is_added_must_continue_the_stored_one():
    changed = ISSUING.certificate(ROOT, OTHER_IDENTIFIER)
    check(breaks(leaf(), leaf(), WHOLE, [*WHOLE, changed]), "another key identifier")


@pytest.mark.parametrize(
    ("value", "words"), [(purposes(CODE), ""), (levels(2), ""), (OTHER_IDENTIFIER, "another key identifier")]
)
def test_a_cross_certificate_may_permit_less_than_the_root_that_stays(value, words):
    check(breaks(leaf(), leaf(), WHOLE, [*WHOLE, ROOT.certificate(OTHER_ROOT, value)]), words)


def test_a_chain_takes_the_issuer_whose_key_identifier_is_named():
    longer = ISSUING.certificate(ROOT, OTHER_IDENTIFIER, days=999)
    assert CertificateChain.of(leaf(), [longer, ISSUING_CERTIFICATE], NOW).path[1] == ISSUING_CERTIFICATE


def test_a_spare_with_another_key_identifier_is_not_taken():
    assert not CertificateChain.of(leaf(), [], NOW, [ISSUING.certificate(ROOT, OTHER_IDENTIFIER)]).path[1:]


SERVER_OF_ISSUING = leaf(hosts("a.example"), purposes(TLS, CLIENT))


@pytest.mark.parametrize(
    ("old", "new", "stored", "needs_override"),
    [
        (leaf(hosts("a.test", "b.test")), leaf(hosts("a.test")), (), True),
        (leaf(), leaf(subject="CN=www.exmaple.ca"), (), True),
        (leaf(purposes(CODE)), leaf(purposes(CODE), subject="CN=Example"), (), False),
        (leaf(purposes(CODE)), leaf(purposes(TLS)), (), True),
        (leaf(purposes(TLS, CLIENT)), leaf(purposes(TLS)), (), False),
        (leaf(purposes(TLS, CLIENT)), leaf(purposes(CLIENT), hosts("www.example.ca")), (), True),
        (leaf(purposes(CLIENT)), leaf(purposes(TLS)), (), True),
        (leaf(purposes(TLS, CODE)), leaf(purposes(TLS)), (), True),
        (leaf(), leaf(purposes(TLS)), (), False),
        (leaf(hosts("a.test")), leaf(hosts("a.test"), purposes(CLIENT)), (), True),
        (leaf(subject="CN=Signer"), leaf(purposes(TLS), subject="CN=Signer"), (), True),
        (leaf(), leaf(usage("key_encipherment")), (), True),
        (leaf(), leaf(IS_CA), (), False),
        (leaf(purposes(CODE)), leaf(IS_CA, purposes(TLS)), (), True),
        (leaf(), leaf(days=31), (), False),
        (leaf(), leaf(days=30), (), True),
        (ROOT_CERTIFICATE, ROOT.certificate(subject="CN=Root 2"), (), True),
        (ROOT_CERTIFICATE, ROOT.certificate(None, usage("key_cert_sign")), (), True),
        (ROOT.certificate(None, purposes(TLS, CODE)), ROOT.certificate(None, purposes(TLS)), (), True),
        (ROOT_CERTIFICATE, ROOT.certificate(None, levels(0)), (), False),
        (ROOT_CERTIFICATE, ROOT.certificate(None, levels(0)), [ISSUING_CERTIFICATE], True),
        (ISSUING_CERTIFICATE, ISSUING.certificate(ROOT, ONLY_TEST), (), False),
        (ISSUING_CERTIFICATE, ISSUING.certificate(ROOT, ONLY_TEST), [SERVER_OF_ISSUING], True),
        (ISSUING_CERTIFICATE, ISSUING.certificate(ROOT, purposes(CODE)), [SERVER_OF_ISSUING], True),
        (ISSUING_CERTIFICATE, ISSUING.certificate(ROOT, purposes(TLS)), [SERVER_OF_ISSUING], False),
    ],
)
def test_only_a_certain_loss_needs_the_override(old, new, stored, needs_override):
    assert max(fault.needs_override for fault in breaks(old, new, stored)) == needs_override
