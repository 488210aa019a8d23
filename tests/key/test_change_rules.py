"""Records of disabled keys."""

from __future__ import annotations

from hsmctl.key.rules.change_steps import disabled_keys
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.key_record import key_inputs
from hsmctl.token.rules.replica import Replica

KEY = Key(identity=Identity(ObjectClass.SECRET, b"\x01", b"data"), key_type="AES", attributes=frozenset({"encrypt"}))
AT = "2026-11-28T05:00:00+00:00"


def record(kind: str, uses: str = "", **more: str) -> dict[str, str]:
    return {"kind": kind, **key_inputs(KEY), "at": AT, "uses": uses, **more}


def test_a_disabled_key_is_recorded_for_each_token() -> None:
    here, there = record("key-disabled", "sign", place="1111"), record("key-disabled", "encrypt", place="2222")
    records = [here, there, record("key-enabled", place="1111")]
    assert disabled_keys(records, "1111")(KEY) is None
    known = disabled_keys(records, "2222")(KEY)
    assert known is not None
    assert known.uses == ("encrypt",)


def test_a_record_without_a_token_applies_to_every_token() -> None:
    records = [record("key-disabled", "sign"), record("key-enabled", place="1111")]
    assert disabled_keys(records, "1111")(KEY) is None
    assert disabled_keys(records, "2222")(KEY) is not None
    assert disabled_keys([*records, record("key-enabled")], "2222")(KEY) is None


def test_a_token_is_identified_by_cluster_serial_or_name() -> None:
    alone, member = Replica(name="vault"), Replica(name="hsm-a", cluster_id="cluster-a")
    assert alone.permanent_id("dead01") == "dead01"
    assert alone.permanent_id("0000000000000000") == "vault"
    assert member.permanent_id("dead01") == "cluster-a"
