"""Which keys may be used for proofs, and the verification of their signatures."""

from collections.abc import Sequence
from dataclasses import replace
from datetime import UTC, datetime
from hmac import digest

import pytest

from hsmctl.base.errors import Unreachable
from hsmctl.base.evidence import Failed, Ok
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.replicas.comparison import compare
from hsmctl.token.rules.key import Identity, Key, ObjectClass, Proof, ProofKind
from hsmctl.token.rules.proof import (
    Certified,
    ProofPermission,
    challenge,
    forbidden_keys,
    usable_identities,
    verify_signatures,
    with_refusal_reasons,
)
from hsmctl.token.rules.replica import Inventory, Reading, Replica

NONCE = bytes(32)
OF_A_CA = b"certificate of a CA"
SOME = ProofPermission(patterns=("app-*", "tls"))


def key(
    label: str = "app-1",
    uses: str = "sign",
    *,
    object_class: ObjectClass = ObjectClass.PRIVATE,
    key_id: bytes = b"\x01",
    proof: Proof | None = None,
) -> Key:
    return Key(
        identity=Identity(object_class, key_id, label.encode()),
        key_type="EC",
        curve="P-256",
        attributes=frozenset(uses.split()),
        proof=proof,
    )


def public(point: bytes, label: str = "app-1", key_id: bytes = b"\x01") -> Key:
    return key(label, "verify", object_class=ObjectClass.PUBLIC, key_id=key_id, proof=Proof(ProofKind.PUBLIC, point))


def certificate(value: bytes, label: str = "cert", key_id: bytes = b"\x01") -> Key:
    proof = Proof(ProofKind.CERTIFICATE, value)
    return key(label, "", object_class=ObjectClass.CERTIFICATE, key_id=key_id, proof=proof)


def inventory(*keys: Key, user: str = "ops_check") -> Inventory:
    return Inventory(keys=keys, taken_at=datetime(2026, 11, 23, tzinfo=UTC), user=user)


def certify(value: bytes) -> Certified:
    return Certified(point=value.removeprefix(b"of ") if value.startswith(b"of ") else None, authority=value == OF_A_CA)


def refused_because(*keys: Key, user: str = "ops_check", module: str = "libsofthsm2.so") -> set[str]:
    replica = Replica(name="hsm-1", address=f"module:/usr/lib/{module}?token=a")
    return set(forbidden_keys(replica, inventory(*keys, user=user), SOME, certify).values())


@pytest.mark.parametrize(
    ("refused_key", "why"),
    [
        (key("other"), "it is not listed in deep_allow"),
        (key("APP-1"), "it is not listed in deep_allow"),
        (key(uses="sign trusted"), "it is trusted"),
        (key(uses="wrap"), "it can only wrap"),
        (key(uses="wrap unwrap token"), "it can only wrap and unwrap"),
        (key("arn:aws:kms:eu-central-1:111122223333:key/1"), "it belongs to kmsuser"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_key_is_not_used_for_a_known_reason(refused_key: Key, why: str) -> None:
    assert refused_because(refused_key) == {why}


def test_a_permitted_key_is_used() -> None:
    assert refused_because(key(), key("tls", "encrypt wrap"), key("app-x", "derive")) == set()


def test_keys_of_kmsuser_and_cloudhsm_are_not_used() -> None:
    assert refused_because(key(), user="KmsUser") == {"it belongs to kmsuser"}
    (why,) = refused_because(key(), module="libcloudhsm_pkcs11.so")
    assert "quorum" in why


@pytest.mark.parametrize(("label", "key_id"), [("app-1", b""), ("x", b"\x01")])
def test_ca_keys_are_not_used(label: str, key_id: bytes) -> None:
    assert refused_because(key(), certificate(OF_A_CA, label, key_id)) == {"it has a CA certificate"}
    assert refused_because(key(), certificate(b"of a server", label, key_id)) == set()


def test_an_empty_id_does_not_match_a_ca_certificate() -> None:
    assert refused_because(key(key_id=b""), certificate(OF_A_CA, key_id=b"")) == set()


def test_a_reason_applies_to_all_keys_with_the_same_identity() -> None:
    assert refused_because(key(), key(uses="sign trusted"), key()) == {"it is trusted"}


def test_every_key_in_a_lab_is_used() -> None:
    everything = ProofPermission(everything=True)
    assert forbidden_keys(Replica(name="a"), inventory(key(uses="wrap trusted")), everything, certify) == {}


def test_only_private_and_secret_keys_can_be_used() -> None:
    held = inventory(key(), public(b"P"), certificate(b""), key("data", object_class=ObjectClass.DATA))
    assert usable_identities(held) == {key().identity}

    told = with_refusal_reasons(held, {key().identity: "it is trusted"})
    assert told.keys == (key(proof=Proof(ProofKind.NONE, reason="it is trusted")), *held.keys[1:])


def fits(curve: str, point: bytes, given: bytes, signature: bytes) -> bool:
    """A signature scheme for tests: the point, followed by the signed data."""
    return curve == "P-256" and signature == b"by " + point + given


def signed(point: bytes, label: str = "app-1", key_id: bytes = b"\x01") -> Key:
    given = challenge(NONCE, Identity(ObjectClass.PRIVATE, key_id, label.encode()))
    return key(label, key_id=key_id, proof=Proof(ProofKind.SIGNATURE, b"by " + point + given, "sign"))


def settled(*replicas: Sequence[Key]) -> list[list[Key]]:
    readings = [Reading(Replica(name=str(place)), Ok(inventory(*keys))) for place, keys in enumerate(replicas)]
    outcomes = [reading.outcome for reading in verify_signatures(readings, NONCE, fits, certify)]
    return [list(outcome.value.keys) for outcome in outcomes if isinstance(outcome, Ok)]


def proof_of(point: bytes) -> Proof:
    return Proof(ProofKind.DIGEST, digest(NONCE, point, "sha256"), "sign")


def test_a_signature_is_verified_with_any_replicas_public_key() -> None:
    with_half, without = settled([signed(b"P"), public(b"P")], [signed(b"P")])

    assert with_half[0].proof == without[0].proof == proof_of(b"P")
    assert with_half[1].proof is None


@pytest.mark.parametrize(
    "half",
    [
        public(b"P", key_id=b"\x02"),
        public(b"P", "another label"),
        certificate(b"of P"),
        certificate(b"of P", "app-1", b""),
    ],
)
def test_public_keys_are_matched_by_id_or_label(half: Key) -> None:
    assert settled([signed(b"P"), half, public(b"Q")])[0][0].proof == proof_of(b"P")


def test_a_key_with_another_public_key_is_different() -> None:
    first, second = settled([signed(b"P"), public(b"P")], [signed(b"Q"), public(b"Q")])
    assert (first[0].proof, second[0].proof) == (proof_of(b"P"), proof_of(b"Q"))


def test_a_signature_that_alone_does_not_match_is_another_key() -> None:
    readings = [
        Reading(Replica(name=str(place)), Ok(inventory(signed(point), public(b"P"))))
        for place, point in enumerate([b"P", b"forged", b"P"])
    ]
    rows = compare(verify_signatures(readings, NONCE, fits, certify)).rows
    assert rows[0].cells == (Cell.PROVED, Cell.DIFFERENT, Cell.PROVED)


def test_signatures_without_any_match_are_unproven() -> None:
    no_half = "it has no public key on any HSM or token"
    assert [keys[0].proof for keys in settled([signed(b"P")], [signed(b"P")])] == [
        Proof(ProofKind.NONE, reason=no_half)
    ] * 2
    unfit = settled([signed(b"P"), public(b"Q")])[0][0].proof
    assert unfit == Proof(ProofKind.NONE, reason="its signature matches no public key on any HSM or token")
    assert settled([signed(b"P", "", b""), public(b"P", "", b"")])[0][0].proof == Proof(ProofKind.NONE, reason=no_half)


def test_two_keys_with_the_same_identity_are_distinguished() -> None:
    keys = settled([signed(b"P"), signed(b"Q"), public(b"P"), public(b"Q")])[0]
    assert [key.proof for key in keys[:2]] == [proof_of(b"P"), proof_of(b"Q")]


def test_other_results_are_not_changed() -> None:
    failed = Reading(Replica(name="dead"), Failed(Unreachable("dead", "no answer")))
    answered = key(proof=proof_of(b"x"))
    readings = [failed, Reading(Replica(name="a"), Ok(inventory(answered)))]
    assert verify_signatures(readings, NONCE, fits, certify) == tuple(readings)


def test_a_key_without_any_use_is_not_said_to_wrap() -> None:
    assert refused_because(key(uses="token")) == set()


def test_a_signature_without_a_curve_is_not_tried() -> None:
    ((signer, _),) = settled([replace(signed(b"P"), curve=None), public(b"P")])
    assert signer.proof.kind is ProofKind.NONE


def test_a_key_without_a_proof_stays_beside_one_that_is_verified() -> None:
    ((signer, _, unused),) = settled([signed(b"P"), public(b"P", "other", b"\x02"), key("unused", key_id=b"\x03")])
    assert (signer.proof, unused.proof) == (proof_of(b"P"), None)


def test_no_other_public_key_is_guessed_for_a_key_that_has_one_of_its_name() -> None:
    (signer, _), _ = settled([signed(b"P"), public(b"P", "other", b"\x02")], [public(b"Q")])
    assert signer.proof.kind is ProofKind.NONE
