"""The agent's operations on keys, here and as a client host with Python 3.9 runs them."""

import hashlib
import hmac
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.keywrap import aes_key_wrap_with_padding
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.token.agent_conversation import Asking, flags_of
from support.token.old_python import StockHost, old_python
from support.token.softhsm_token import make_token

from hsmctl.agent.operations_mechanism import mechanism_named

DATA = bytes(range(48))
CBC, CTR = {"iv": bytes(16).hex()}, {"iv": (bytes(15) + b"\1").hex()}
GCM = {"iv": bytes(12).hex(), "aad": "aa", "tag_bits": 128}
SYMMETRIC = [("AES_CBC", CBC), ("AES_CBC_PAD", CBC), ("AES_CTR", CTR), ("AES_GCM", GCM), ("AES_ECB", {})]
SECRET = bytes(range(32))


@pytest.fixture(scope="module")
def stock_host(tmp_path_factory):
    host = StockHost(tmp_path_factory.mktemp("home"), old_python("3.9"))
    host.install_pinned_wheels()
    return host


@pytest.fixture(params=["here", pytest.param("python3.9", marks=pytest.mark.slow)])
def asking(request, asking, tmp_path):
    if request.param == "here":
        yield asking
        return
    with request.getfixturevalue("stock_host").conversation(make_token(tmp_path, "replica")) as conversation:
        yield Asking(conversation).log_in()


def made(asking: Asking, kind: str, size: str, label: str, **attributes: dict[str, bool]) -> list[dict[str, Any]]:
    wanted = {"kind": kind, "size": size, "label": label.encode().hex(), "id": "", "extractable": True}
    keys: list[dict[str, Any]] = asking.ok("generate", **wanted, attributes=attributes)["keys"]
    return keys


def put(asking: Asking, label: str, key_type: int = 0x1F, value: bytes = SECRET, **attributes: bool) -> dict[str, Any]:
    """A secret key with this value."""
    template = {"class": 4, "key_type": key_type, "value": value.hex(), "label": label.encode().hex(), **attributes}
    key: dict[str, Any] = asking.ok("create", template={"extractable": True, **template})["keys"][0]
    return key


def ref(key: dict[str, Any]) -> dict[str, Any]:
    return {name: key[name] for name in ("class", "id", "label", "material")}


def used(asking: Asking, how: str, key: dict[str, Any], data: bytes, name: str, **params: object) -> bytes:
    answer = asking.ok("use", how=how, key=ref(key), data=data.hex(), mechanism={"name": name, **params})
    return bytes.fromhex(answer["data"])


@pytest.mark.parametrize(("name", "params"), SYMMETRIC)
def test_encrypted_data_can_be_decrypted(asking: Asking, name: str, params: dict[str, object]) -> None:
    key = put(asking, f"both-{name}", encrypt=True, decrypt=True)
    hidden = used(asking, "encrypt", key, DATA, name, **params)

    assert hidden != DATA
    assert used(asking, "decrypt", key, hidden, name, **params) == DATA
    if name == "AES_GCM":
        assert hidden == AESGCM(SECRET).encrypt(bytes(12), DATA, b"\xaa")


@pytest.mark.parametrize(
    ("kind", "size", "name", "params"),
    [
        ("rsa", "2048", "RSA_PKCS_PSS", {"hash": "sha256", "salt": 32}),
        ("rsa", "2048", "SHA256_RSA_PKCS", {}),
        ("ec", "P-224", "ECDSA", {}),
        ("ec", "P-521", "ECDSA", {}),
        ("ed25519", "", "EDDSA", {}),
    ],
)
def test_a_signature_is_valid_only_for_its_data(
    asking: Asking, kind: str, size: str, name: str, params: dict[str, object]
) -> None:
    public, private = made(asking, kind, size, f"sign-{name}-{size}", private={"sign": True}, public={"verify": True})
    mechanism = {"name": name, **params}
    signature = used(asking, "sign", private, DATA[:32], name, **params)
    fits = [
        asking.ok("verify", key=ref(public), data=data.hex(), signature=signature.hex(), mechanism=mechanism)["fits"]
        for data in (DATA[:32], DATA[1:33])
    ]
    assert fits == [True, False]


def test_a_mac_in_parts_equals_the_mac_at_once(asking: Asking) -> None:
    key = put(asking, "mac", 0x10, sign=True, verify=True)
    asking.ok("mac-begin", key=ref(key), mechanism={"name": "SHA256_HMAC"})
    for part in (DATA[:5], b"", DATA[5:]):
        asking.ok("mac-update", data=part.hex())

    assert asking.ok("mac-end")["data"] == hmac.new(SECRET, DATA, hashlib.sha256).hexdigest()
    assert asking.error("mac-end") == "CKR_OPERATION_NOT_INITIALIZED"


def test_an_unwrapped_key_has_only_the_requested_attributes(asking: Asking) -> None:
    kek = put(asking, "kek", wrap=True, unwrap=True)
    key = put(asking, "payload", 0x10, SECRET[::-1], sign=True)
    mechanism = {"name": "AES_KEY_WRAP_PAD"}
    data = asking.ok("wrap", by=ref(kek), key=ref(key), mechanism=mechanism)["data"]
    template = {"label": b"again".hex(), "id": "0102", "sensitive": True, "extractable": False, "sign": True}
    what = {"by": ref(kek), "data": data, "mechanism": mechanism, "template": template}
    back = asking.ok("unwrap", **what, **{"class": 4, "key_type": 0x10})["keys"][0]

    assert bytes.fromhex(data) == aes_key_wrap_with_padding(SECRET, SECRET[::-1])
    assert (back["label"], back["id"]) == (b"again".hex(), "0102")
    assert {"sign", "sensitive", "token"} <= flags_of(back)
    assert not {"extractable", "encrypt", "wrap", "verify"} & flags_of(back)
    assert used(asking, "sign", back, DATA, "SHA256_HMAC") == hmac.digest(SECRET[::-1], DATA, "sha256")


def test_both_parties_derive_the_same_secret(asking: Asking) -> None:
    public, private = made(asking, "ec", "P-256", "agree", private={"derive": True}, public={})
    other = ec.generate_private_key(ec.SECP256R1())
    point = other.public_key().public_bytes(Encoding.X962, PublicFormat.UncompressedPoint)
    by = {"by": ref(private), "mechanism": {"name": "ECDH1_DERIVE", "public": point.hex()}}
    secret = asking.ok("derive", **by, key_type=0x10, bits=256, value=True)["data"]
    ours = bytes.fromhex(asking.ok("read", key=ref(public))["values"]["ec_point"])[2:]
    peer = ec.EllipticCurvePublicKey.from_encoded_point(ec.SECP256R1(), ours)
    kept = asking.ok("derive", **by, key_type=0x1F, bits=256, template={"label": "aa", "encrypt": True})["keys"][0]

    assert bytes.fromhex(secret) == other.exchange(ec.ECDH(), peer)
    assert "sensitive" in flags_of(kept)
    sealed = used(asking, "encrypt", kept, DATA, "AES_GCM", **GCM)
    assert AESGCM(bytes.fromhex(secret)).decrypt(bytes(12), sealed, b"\xaa") == DATA


def test_no_operation_runs_if_several_objects_match(asking: Asking) -> None:
    twins = [put(asking, "twin", value=value, encrypt=True) for value in (SECRET, SECRET[::-1])]
    nameless = {**ref(twins[0]), "material": None}
    other = {**ref(twins[0]), "material": {"kind": "check-value", "digest": "000000"}}

    for reference in (nameless, other):
        assert asking.error("destroy", key=reference) == "CKR_OBJECT_HANDLE_INVALID"
    assert asking.ok("destroy", key=ref(twins[0])) == {}
    assert asking.ok("find", template={"label": b"twin".hex()})["keys"] == [twins[1]]


def test_an_empty_id_is_compared_although_it_is_not_searched_for(asking: Asking) -> None:
    without_id = put(asking, "namesakes")
    asking.ok("change", key=ref(without_id), template={"id": "01"})
    without_id = put(asking, "namesakes")
    names = {"label": without_id["label"], "id": ""}

    assert asking.ok("find", template=names)["keys"] == [without_id]
    asking.ok("destroy", key=ref(without_id))
    assert asking.error("destroy", key=ref(without_id)) == "CKR_OBJECT_HANDLE_INVALID"


def test_a_secret_is_never_read(asking: Asking) -> None:
    key = put(asking, "clear", sensitive=False, encrypt=True)
    assert asking.ok("read", key=ref(key)) == {"values": {}}


@pytest.mark.parametrize(
    "template", [{"label": 7}, {"encrypt": None}, {"nonsense": True}, {"class": "zz"}, {"start_date": 4}, {"value": {}}]
)
def test_invalid_attributes_are_refused_and_the_process_survives(asking: Asking, template: dict[str, Any]) -> None:
    assert asking.error("create", template=template) == "CKR_ARGUMENTS_BAD"
    assert asking.ok("ping") == {}


def test_a_forbidden_use_is_refused_with_a_ckr_name(asking: Asking) -> None:
    key = put(asking, "idle", sign=False, encrypt=False, verify=False)
    for op, more in (("use", {"how": "sign"}), ("use", {"how": "encrypt"}), ("verify", {"signature": ""})):
        assert asking.error(op, key=ref(key), data="", mechanism={"name": "AES_ECB"}, **more) == (
            "CKR_KEY_FUNCTION_NOT_PERMITTED"
        )
    assert asking.error("use", key=ref(key), how="destroy", data="", mechanism={}) == "CKR_ARGUMENTS_BAD"


def test_attributes_and_mechanisms_of_newer_standards_reach_the_token(asking: Asking) -> None:
    assert "destroyable" not in flags_of(put(asking, "lasting", destroyable=False))
    wanted = {"kind": "ml-dsa", "size": "ML-DSA-65", "label": "", "id": "", "extractable": False}
    assert asking.error("generate", **wanted) == "CKR_MECHANISM_INVALID"  # SoftHSM's answer


def test_every_mechanism_can_be_tried(asking: Asking) -> None:
    assert {"ECDSA", "AES_GCM"} <= {each["mechanism"] for each in asking.ok("probe")["tried"] if each["ended"] == "ok"}


def test_a_token_is_described_with_its_mechanisms(asking: Asking) -> None:
    told = asking.ok("token")
    by_number = {each["number"]: each for each in told["mechanisms"]}

    assert told["label"] == "replica"
    assert by_number[mechanism_named("AES_KEY_GEN")]["uses"] == ["generate"]
    assert {"encrypt", "wrap"} <= set(by_number[mechanism_named("RSA_PKCS_OAEP")]["uses"])


@pytest.mark.parametrize(
    ("kind", "size", "how", "name"),
    [("aes", "256", "encrypt", "AES_ECB"), ("ec", "P-256", "sign", "ECDSA"), ("generic", "256", "sign", "SHA256_HMAC")],
)
def test_a_benchmark_counts_the_operations_of_its_session_key(
    asking: Asking, kind: str, size: str, how: str, name: str
) -> None:
    before = asking.listing()
    handle = asking.ok("bench-key", kind=kind, size=size)["handle"]
    named = {"how": how, "handle": handle, "data": DATA[:32].hex(), "mechanism": {"name": name}, "seconds": 0.05}
    for threads in (1, 2):
        for _ in range(40):  # on a busy machine, the time can be over before a thread gets its turn
            speed = asking.ok("bench", **named, threads=threads)
            if speed["count"] > 2:
                break
        assert speed["count"] == len(speed["latencies"]) > 2
        assert speed["latencies"] == sorted(speed["latencies"])
        assert speed["seconds"] >= 0.05
    assert asking.listing() == before


@pytest.mark.parametrize("attribute", ["check_value", "key_type"])
def test_a_narrow_search_leaves_out_the_other_keys(asking: Asking, attribute: str) -> None:
    names = {"class": 4, "label": attribute.encode().hex(), "id": ""}
    asking.ok("create", template={**names, "key_type": 0x10, "value": DATA.hex()})
    (created,) = asking.ok("create", template={**names, "key_type": 0x1F, "value": SECRET.hex()})["keys"]
    values = {"check_value": created["material"]["digest"], "key_type": 0x1F}
    assert asking.error("destroy", key=names) == "CKR_OBJECT_HANDLE_INVALID"
    asking.ok("destroy", key={**names, "narrowed_by": {attribute: values[attribute]}})


@pytest.mark.parametrize("narrowed_by", [{"key_type": 0x1F}, {"check_value": "000000"}, {"refused": True}])
def test_a_key_is_found_even_if_the_narrow_search_fails(asking: Asking, narrowed_by) -> None:
    label = b"narrow".hex()
    put(asking, "narrow", encrypt=True)
    (listed,) = asking.ok("find", template={"label": label}, most=1)["keys"]
    key = {**listed, "narrowed_by": narrowed_by}
    asking.ok("read", key=key)
    asking.ok("destroy", key=key)


@pytest.mark.parametrize("asking", ["here"], indirect=True)
def test_a_benchmark_refuses_keys_stored_on_the_token(asking: Asking) -> None:
    put(asking, "theirs", encrypt=True)
    module, session = asking.conversation.module, asking.conversation._session
    assert session
    handle = module.find(session)[0]
    named = {"how": "encrypt", "handle": handle, "data": DATA.hex(), "mechanism": {"name": "AES_ECB"}, "seconds": 0.05}
    assert asking.error("bench", **named) == "CKR_KEY_FUNCTION_NOT_PERMITTED"
    assert asking.error("bench", **{**named, "seconds": 61}) == "CKR_ARGUMENTS_BAD"
    assert asking.error("bench-key", kind="rsa", size="large") == "CKR_ARGUMENTS_BAD"
