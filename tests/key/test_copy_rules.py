"""Rules for copying keys between tokens."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime

import pytest

from hsmctl.change.rules.plan import Plan
from hsmctl.key.rules.copy_rules import (
    CopyEnd,
    TokenContent,
    check_copyable,
    check_direction,
    check_keys,
    check_mechanisms,
    check_token_takes,
    copy_step,
    copy_template,
    with_serials,
)
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.mechanism import TokenFacts
from hsmctl.token.rules.replica import Replica

KEY = Key(
    identity=Identity(ObjectClass.SECRET, b"\x01", b"data"),
    key_type="AES",
    bits=256,
    attributes=frozenset({"extractable", "sensitive", "encrypt", "trusted"}),
)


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
    assert (refusal.holds, "RFC 5649" in refusal.why, "RSA-OAEP" in refusal.why) == (False, True, True)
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
