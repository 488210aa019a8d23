"""Each condition of copying a key to another token, alone."""

from __future__ import annotations

from dataclasses import replace

import pytest
from support.world import aes, made_keys

from hsmctl.key.rules.copy_rules import (
    CopyEnd,
    TokenContent,
    check_copyable,
    check_direction,
    copy_template,
    public_keys_of,
    same_fingerprint,
)
from hsmctl.token.rules.key import KeyKind, KeySpec, MaterialKind, ObjectClass
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.replica import Replica

KEY = aes("data", extractable=True)
CERTIFICATE = replace(KEY, identity=KEY.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
PRIVATE, PUBLIC = made_keys(KeySpec(kind=KeyKind.EC, size="P-256", label=b"tls", key_id=b"1"))


def token(serial, manufacturer="Thales"):
    facts = TokenFacts(
        label="token",
        serial=serial,
        manufacturer=manufacturer,
        model=manufacturer,
        slot_id=0,
        firmware="1",
        library=manufacturer,
        mechanisms=(),
    )
    return TokenContent(facts=facts, keys=())


def end(address, serial="", cluster_id=""):
    replica = Replica(name=address, address=address, cluster_id=cluster_id)
    return CopyEnd(replica=replica, serial=serial, cluster_id=cluster_id or None)


def allowed(source, target, here, there):
    return all(precondition.holds for precondition in check_direction(source, target, here, there))


@pytest.mark.parametrize(
    ("source", "target", "serials", "different"),
    [
        (end("a"), end("b", "1"), ("1", "1"), False),
        (end("a"), end("b", "0000"), ("0000", "0000"), True),
        (end("a"), end("a", "0000"), ("0000", "0000"), False),
        (end("a"), end("a", "0000"), ("1", "0000"), True),
        (end("a", cluster_id="c1"), end("b", cluster_id="c1"), ("", ""), False),
        (end("a", cluster_id="c1"), end("a", cluster_id="c2"), ("1", "1"), True),
    ],
    ids=["one serial", "no serials", "no serials, one module", "one module", "one cluster", "two clusters"],
)
def test_a_token_is_known_by_its_cluster_else_its_serial_else_its_address(source, target, serials, different):
    assert allowed(source, target, *map(token, serials)) is different


def test_a_target_without_a_serial_is_not_identified_by_an_empty_setting():
    assert not allowed(end("a"), end("b"), token("1"), token(""))


@pytest.mark.parametrize(
    ("source", "here", "may_leave"),
    [
        (end("a"), token("1"), False),
        (end("a"), token("1", "LS2 (lab)"), True),
        (end("a"), token("1", "SoftHSM project"), True),
    ],
    ids=["an HSM", "a lab", "a software token"],
)
def test_only_keys_that_are_in_software_already_go_to_a_software_token(source, here, may_leave):
    assert allowed(source, end("b", "2"), here, token("2", "SoftHSM project")) is may_leave


@pytest.mark.parametrize(
    ("chosen", "twins", "copyable"),
    [(KEY, 1, True), (CERTIFICATE, 1, True), (KEY, 2, False), (replace(KEY, key_type="UNKNOWN"), 1, False)],
    ids=["a key", "a certificate", "a shared name", "an unknown type"],
)
def test_only_an_object_of_a_known_type_with_a_name_of_its_own_is_copied(chosen, twins, copyable):
    assert (not list(check_copyable([chosen], [chosen] * twins, end("a")))) is copyable


def test_a_private_key_takes_only_its_own_public_key_along_and_only_once():
    keys = (PRIVATE, PUBLIC, *made_keys(KeySpec(kind=KeyKind.EC, size="P-256", label=b"other", key_id=b"2")))
    assert public_keys_of([PRIVATE], keys) == (PUBLIC,)
    assert public_keys_of([PRIVATE, PUBLIC], keys) == ()


@pytest.mark.parametrize(
    ("original", "attributes", "to_cloudhsm", "private"),
    [(PUBLIC, (), False, False), (PUBLIC, ("private",), False, True), (PUBLIC, (), True, True), (KEY, (), False, True)],
)
def test_only_a_public_key_that_needed_no_login_is_copied_so(original, attributes, to_cloudhsm, private):
    listed = replace(original, attributes=frozenset(attributes))
    assert copy_template(listed, to_cloudhsm=to_cloudhsm)["private"] is private


def test_a_copy_to_cloudhsm_gets_only_uses_that_the_original_has_and_its_type_allows():
    template = copy_template(replace(PRIVATE, attributes=frozenset({"sign", "decrypt"})), to_cloudhsm=True)
    assert (template["sign"], template["decrypt"], template["derive"]) == (True, False, False)


@pytest.mark.parametrize(
    "material", [None, KEY.material._replace(kind=MaterialKind.MODULUS), KEY.material._replace(by="another vendor")]
)
def test_fingerprints_that_were_made_in_different_ways_prove_nothing(material):
    other = replace(KEY, material=material)
    assert (same_fingerprint(KEY, other), same_fingerprint(other, KEY)) == (None, None)
    assert (same_fingerprint(KEY, KEY), same_fingerprint(KEY, aes("other"))) == (True, False)
