"""Proves that an HSM refuses keys and users above its limits."""

import struct
from dataclasses import asdict
from pathlib import Path

import pytest

from hsmctl.agent.curves import EC_CURVES
from hsmctl.agent.inventory import Refused
from hsmctl.base.errors import Conflict
from hsmctl.lab.hsm.limits import KeyLimits, check_size, check_user_fits
from hsmctl.lab.hsm.object_file import CKA_CLASS, Attribute, AttributeEncoding, StoredObject, serialize
from hsmctl.lab.hsm.offered import EC_PARAMS, Capacity, capacity_of
from hsmctl.lab.hsm.user import HsmUsers, UserRole
from hsmctl.token.rules.hsm_limits import limits
from hsmctl.token.rules.hsm_types import Limits
from hsmctl.token.rules.key import SIZES, KeyKind

pytestmark = pytest.mark.extended

AES, EC = {"kind": "aes"}, {"kind": "ec"}
FEW = Capacity(keys=5, asymmetric=4, users=3)


def put(tokens: Path, user: str, **classes: int) -> None:
    """Stored objects with only these classes."""
    for name, number in classes.items():
        stored = StoredObject(1, {CKA_CLASS: Attribute(AttributeEncoding.ULONG, struct.pack(">Q", number)), **MATERIAL})
        (tokens / user).mkdir(parents=True, exist_ok=True)
        (tokens / user / f"{name}.object").write_bytes(serialize(stored))


MATERIAL = {0x011: Attribute(AttributeEncoding.BYTES, b"material")}


def test_the_documented_quotas() -> None:
    assert limits("hsm2m.medium") == Limits(keys=16_666, asymmetric=3_333, users=1_024)
    assert limits("hsm1.medium") == Limits(keys=3_300, asymmetric=3_300, users=250)


@pytest.mark.parametrize("hsm_type", ["hsm1.medium", "hsm2m.medium"])
def test_the_lab_and_hsmctl_agree_on_the_quotas(hsm_type):
    assert capacity_of(hsm_type)._asdict() == asdict(limits(hsm_type))


def test_the_lab_and_hsmctl_agree_on_the_curves():
    assert {name: curve.oid for name, curve in EC_CURVES.items()} == EC_PARAMS


@pytest.mark.parametrize("kind", sorted(set(KeyKind) - {KeyKind.X25519}))
def test_the_lab_takes_each_size_that_hsmctl_offers_and_refuses_another(kind):
    for size in SIZES[kind]:
        check_size({"kind": kind, "size": size})
    with pytest.raises(Refused):
        check_size({"kind": kind, "size": "7"})


def test_keys_of_all_users_fill_an_hsm(tmp_path: Path) -> None:
    put(tmp_path, "one", a=4, b=4)
    put(tmp_path, "two", c=4, d=4)
    key_limits = KeyLimits(tmp_path, FEW)
    key_limits.check(AES)
    put(tmp_path, "two", e=4)
    with pytest.raises(Refused, match="holds 5 keys") as refused:
        key_limits.check(AES)
    assert refused.value.ckr == "CKR_DEVICE_MEMORY"


def test_key_pairs_have_a_separate_limit(tmp_path: Path) -> None:
    put(tmp_path, "one", a=2, b=3, secret=4)
    key_limits = KeyLimits(tmp_path, Capacity(keys=6, asymmetric=4, users=3))
    key_limits.check(EC)
    put(tmp_path, "one", c=2)
    with pytest.raises(Refused, match="4 asymmetric"):
        key_limits.check(EC)
    key_limits.check(AES)


def test_one_user_too_many_is_refused(tmp_path: Path) -> None:
    users = HsmUsers(tmp_path / "users.json")
    check_user_fits(users, FEW)
    users.add("one", UserRole.CRYPTO_USER, "password")
    with pytest.raises(Conflict, match="3 users"):
        check_user_fits(users, FEW)
