"""Proves that known messages and return values are explained, and unknown ones are not."""

import pytest

from hsmctl.host.rules.cli_messages import CATALOGUE, as_error, find_known_messages
from hsmctl.host.rules.error_explanation import explain
from hsmctl.token.rules.return_values import NAMES, meaning


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("CKR_PIN_LOCKED", "CKR_PIN_LOCKED (0x0A4)"),
        ("0xa4", "CKR_PIN_LOCKED (0x0A4)"),
        ("C_Login failed with rv = 164", "CKR_PIN_LOCKED (0x0A4)"),
        ('"key-reference": "0x0000000000000021"\nslot 0 (0x1)\nrv = CKR_PIN_LOCKED (0xa4)', "CKR_PIN_LOCKED (0x0A4)"),
        ("open_session: PKCS#11 C_Login on slot 1 failed with return value 164.", "CKR_PIN_LOCKED (0x0A4)"),
        ("sun.security.pkcs11.wrapper.PKCS11Exception: 0x000000A4", "CKR_PIN_LOCKED (0x0A4)"),
        ("[cloudhsm_pkcs11::session::C_Login] C_Login failed, returning 0x000000a4", "CKR_PIN_LOCKED (0x0A4)"),
        ("C_Login failed, returning\u00a00x000000a4", "CKR_PIN_LOCKED (0x0A4)"),
        ("6", "CKR_FUNCTION_FAILED (0x006)"),
        ("0x80000001", "CKR_VENDOR_DEFINED + 0x1"),
    ],
)
def test_a_return_value_by_name_and_by_number(text: str, found: str) -> None:
    (explained,) = explain(text)
    assert explained.found == found
    assert explained.source == "pkcs11"
    assert explained.next


@pytest.mark.parametrize("text", ["", "all is well", "0x999", "exit 6 of 32 tests", "CKR_NO_SUCH_THING", "12345"])
def test_what_is_unknown_has_no_explanation(text: str) -> None:
    assert explain(text) == ()


@pytest.mark.parametrize(
    "text",
    [
        *("0x0000000000000021", "Using slot 0 with a present token (0x1)", "C_FindObjects returned 3 objects"),
        *("0x80090016", "SignTool Error: SignerSign() failed. (-2146893802/0x80090016)", "error 0x80070005"),
        *("0x80004005", "0xC0000005", "Windows error code 0x5", "the script returned 1", "mechanism 0x80001087"),
        "C_FindObjects succeeded, returning 5 handles",
    ],
)
def test_other_numbers_are_no_return_values(text: str) -> None:
    assert explain(text) == ()


def test_an_error_of_the_java_provider_is_explained_once() -> None:
    said = "Incorrect credentials are passed for this operation: Incorrect authentication credentials."
    (explained,) = explain(f"com.amazonaws.cloudhsm.jce.jni.exception.FailedLoginException: {said}")
    assert explained.source == "java"
    assert "password" in explained.means


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("Attribute extractable cannot be set to the value true by the user for this operation", "only a new key"),
        ("InvalidQuorumSignature", "registered key"),
        ("Cluster 'cluster-a' already contains an HSM but has not yet been fully activated", "cluster activate"),
    ],
)
def test_a_message_gets_advice_that_fits(text: str, advice: str) -> None:
    (explained,) = explain(text)
    assert advice in explained.next


def test_a_log_line_with_two_things_in_it() -> None:
    line = "ERROR [1] Received error response code from Server. Response Code: 187; returning CKR_FUNCTION_FAILED"
    assert [each.source for each in explain(line)] == ["sdk log", "pkcs11"]


@pytest.mark.parametrize("entry", CATALOGUE, ids=lambda entry: entry.text[:20])
def test_every_message_is_found_whatever_its_case_and_makes_an_error(entry: object) -> None:
    text = f"x {getattr(entry, 'text', '').upper()} y"
    assert entry in find_known_messages(text)
    error = as_error("what", text)
    assert error.what == "what"
    assert error.hint


def test_a_message_nobody_knows_keeps_its_words_and_loses_its_orders_to_the_terminal() -> None:
    assert as_error("user list", "odd\x07 thing\nhere").why == "odd\\x07 thing here"


def test_numbers_and_names_are_one_to_one() -> None:
    assert len(set(NAMES.values())) == len(NAMES)
    assert all(meaning(name).means for name in NAMES.values())


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("UnrecoverableKeyException: KeyStore should return only one key for the provided alias orders", "label"),
        ("InternalException: Key does not meet the availability requirements.", "two HSMs"),
        ("at the same time: Reached max number of sessions in session pool: 1000", "sessions"),
        ("private java.security.KeyStoreSpi java.security.KeyStore.keyStoreSpi accessible: module", "Java 17"),
        ("NoSuchAlgorithmException: no such algorithm: ECDH for provider CloudHSM", "algorithm"),
        ("java.lang.NoClassDefFoundError: com/cavium/provider/CaviumProvider", "SDK 3"),
        ("UnsatisfiedLinkError: /tmp/a1/libcloudhsm_jce.so: failed to map segment from shared object", "temporary"),
    ],
)
def test_the_commonest_errors_of_the_java_provider_are_known(text: str, word: str) -> None:
    (explained,) = (explanation for explanation in explain(text) if explanation.source == "java")
    assert word in explained.means


def test_a_failed_replication_of_a_user_is_not_to_be_repeated():
    error = as_error("user replicate", "User replicate failed on 3 of 3 connections")
    assert "another user of this name" in error.why
    assert "again" not in error.hint


@pytest.mark.parametrize(
    ("text", "sources"),
    [
        ("PKCS11_get_private_key returned NULL", ["application"]),
        ("PKCS#11 module:ERR_CKR_error:PIN incorrect\nPKCS11_get_private_key returned NULL", ["pkcs11"]),
        ("The AWS Access Key Id you provided does not exist in our records.", []),
    ],
)
def test_a_refused_login_is_no_missing_key(text, sources):
    assert [explanation.source for explanation in explain(text)] == sources


def test_a_forbidden_use_is_answered_with_the_list_of_attributes():
    (explanation,) = explain("com.amazonaws.cloudhsm.jce.jni.exception.KeyUsageException")
    assert "hsmctl key list" in explanation.next
