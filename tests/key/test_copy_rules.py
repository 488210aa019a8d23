"""Rules for copying keys between tokens."""

from dataclasses import replace
from datetime import UTC, datetime

import pytest
from support.world import aes, made_keys

from hsmctl.change.rules.plan import Plan
from hsmctl.key.copying.copy import copy_step
from hsmctl.key.rules.copy_rules import (
    CopyEnd,
    TokenContent,
    check_copyable,
    check_direction,
    check_keys,
    check_mechanisms,
    check_token_takes,
    copy_template,
    public_keys_of,
    same_fingerprint,
    with_serials,
)
from hsmctl.token.rules.key import Identity, Key, KeyKind, KeySpec, MaterialKind, ObjectClass
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.replica import Replica

KEY = Key(
    identity=Identity(ObjectClass.SECRET, b"\x01", b"data"),
    key_type="AES",
    bits=256,
    attributes=frozenset({"extractable", "sensitive", "encrypt", "trusted"}),
)
DATA_KEY = aes("data", extractable=True)
CERTIFICATE = replace(DATA_KEY, identity=DATA_KEY.identity._replace(object_class=ObjectClass.CERTIFICATE), key_type="")
PRIVATE, PUBLIC = made_keys(KeySpec(kind=KeyKind.EC, size="P-256", label=b"tls", key_id=b"1"))


def facts(serial: str, manufacturer: str = "Thales", model: str = "Luna K7") -> TokenFacts:
    return TokenFacts(
        label="token",
        serial=serial,
        manufacturer=manufacturer,
        model=model,
        slot_id=0,
        firmware="1",
        library=manufacturer,
        mechanisms=(),
    )


HARD, OTHER = TokenContent(facts=facts("1"), keys=()), TokenContent(facts=facts("2"), keys=())
SOFT = TokenContent(facts=facts("3", "SoftHSM project", "SoftHSM v2"), keys=())
LAB = TokenContent(facts=facts("4", "Marvell", "LS2 (lab)"), keys=())
FROM = CopyEnd(replica=Replica(name="from"))


@pytest.mark.parametrize(
    ("source", "here", "target", "there", "refused"),
    [
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), serial="2"), OTHER, set()),
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), cluster_id="cluster-a"), OTHER, set()),
        (FROM, SOFT, CopyEnd(replica=Replica(name="to"), serial="2"), OTHER, set()),
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), serial="3"), SOFT, {"HSM keys"}),
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), cluster_id="cluster-l"), LAB, {"HSM keys"}),
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), serial="4"), LAB, {"HSM keys"}),
        (FROM, HARD, CopyEnd(replica=Replica(name="to")), OTHER, {"the context identifies"}),
        (FROM, HARD, CopyEnd(replica=Replica(name="to"), serial="9"), OTHER, {"the context identifies"}),
        (FROM, HARD, CopyEnd(replica=Replica(name="from"), serial="1"), HARD, {"from from"}),
    ],
)
def test_a_forbidden_direction_has_a_reason(
    source: CopyEnd, here: TokenContent, target: CopyEnd, there: TokenContent, refused: set[str]
) -> None:
    unmet = [each for each in check_direction(source, target, here, there) if not each.met]
    assert len(unmet) == len(refused)
    assert all(any(each.what.startswith(words) for words in refused) for each in unmet)
    assert all(each.fix and each.why for each in unmet)


def test_a_key_that_only_a_trusted_key_may_wrap_is_not_copied() -> None:
    bound = Key(identity=KEY.identity, key_type="AES", attributes=KEY.attributes | {"wrap_with_trusted"})
    (unmet,) = check_keys((bound,), (), FROM, FROM)
    assert not unmet.met
    assert "trusted" in unmet.why
    assert [each.holds for each in check_keys((KEY,), (KEY,), FROM, FROM)] == [False]
    assert check_keys((KEY,), (), FROM, FROM) == ()


def test_a_copy_is_never_trusted_and_has_only_the_originals_uses() -> None:
    template = copy_template(KEY)
    assert "trusted" not in template
    assert template["encrypt"] is True
    assert template["sensitive"] is True
    assert not any(template[use] for use in ("decrypt", "sign", "verify", "wrap", "unwrap", "derive"))


def test_a_step_of_an_earlier_version_is_tied_to_the_serial_numbers_of_its_plan() -> None:
    target = CopyEnd(replica=Replica(name="to"), serial="2")
    step, must = copy_step(KEY, "key", FROM, target, {}), check_direction(FROM, target, HARD, OTHER)
    plan = Plan(
        title="", region="", account="", made_at=datetime.now(UTC), cluster_id=None, steps=(step,), preconditions=must
    )
    assert with_serials(step, plan).inputs == {**step.inputs, "from_token": "1", "to_token": "2"}


def test_a_token_without_wrapping_mechanisms_takes_no_secret_but_a_public_key() -> None:
    (refusal,) = check_mechanisms([KEY], FROM, facts("1"), "unwrap")
    assert refusal.holds is False
    assert "RFC 5649" in refusal.why
    assert "RSA-OAEP" in refusal.why
    public = Key(identity=Identity(ObjectClass.PUBLIC, b"\x01", b"public"), key_type="EC")
    assert list(check_mechanisms([public], FROM, facts("1"), "unwrap")) == []
    assert [check.holds for check in check_token_takes([KEY, public], FROM, facts("1"))] == [False]


def test_advice_about_an_original_names_the_source_and_its_user():
    source = replace(FROM, replica=replace(FROM.replica, user="billing"), cluster_id="cluster-a2b3c4d5e6f")
    bound = replace(KEY, attributes=KEY.attributes | {"wrap_with_trusted"})
    (namesake,) = check_copyable((KEY,), (KEY, bound), source)
    (untrusted,) = check_keys((bound,), (), source, FROM)
    for unmet in (namesake, untrusted):
        assert unmet.fix.endswith(f"--on {source.replica.name} --crypto-user billing")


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
    [
        (DATA_KEY, 1, True),
        (CERTIFICATE, 1, True),
        (DATA_KEY, 2, False),
        (replace(DATA_KEY, key_type="UNKNOWN"), 1, False),
    ],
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
    [
        (PUBLIC, (), False, False),
        (PUBLIC, ("private",), False, True),
        (PUBLIC, (), True, True),
        (DATA_KEY, (), False, True),
    ],
)
def test_only_a_public_key_that_needed_no_login_is_copied_so(original, attributes, to_cloudhsm, private):
    listed = replace(original, attributes=frozenset(attributes))
    assert copy_template(listed, to_cloudhsm=to_cloudhsm)["private"] is private


def test_a_copy_to_cloudhsm_gets_only_uses_that_the_original_has_and_its_type_allows():
    template = copy_template(replace(PRIVATE, attributes=frozenset({"sign", "decrypt"})), to_cloudhsm=True)
    assert (template["sign"], template["decrypt"], template["derive"]) == (True, False, False)


@pytest.mark.parametrize(
    "material",
    [None, DATA_KEY.material._replace(kind=MaterialKind.MODULUS), DATA_KEY.material._replace(by="another vendor")],
)
def test_fingerprints_that_were_made_in_different_ways_prove_nothing(material):
    other = replace(DATA_KEY, material=material)
    assert (same_fingerprint(DATA_KEY, other), same_fingerprint(other, DATA_KEY)) == (None, None)
    assert (same_fingerprint(DATA_KEY, DATA_KEY), same_fingerprint(DATA_KEY, aes("other"))) == (True, False)
