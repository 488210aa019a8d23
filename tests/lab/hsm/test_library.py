"""Proves that an HSM of the lab refuses what CloudHSM's PKCS#11 library refuses, with the same return values."""

import os
import time
from contextlib import contextmanager

import pytest
from cryptography.hazmat.primitives.keywrap import aes_key_unwrap_with_padding
from support.lab.lone_hsm import ADDRESS, Running

from hsmctl.base.errors import DeviceError
from hsmctl.key.rules.attribute_checks import RULE_CHECKS
from hsmctl.lab.client import configure as configure_tool
from hsmctl.lab.client.configuration_file import library_settings
from hsmctl.lab.client.software import configure, install
from hsmctl.lab.folder import LabFolder
from hsmctl.lab.hsm.seed_keys import write_seed_keys
from hsmctl.token.rules.key import KeyKind, KeySpec
from hsmctl.token.rules.mechanism import Mechanism

pytestmark = pytest.mark.extended

KNOWN = os.urandom(32)
AES = {"class": 4, "key_type": 0x1F, "label": b"aes", "value": KNOWN}
CERTIFICATE = {"class": 1, "certificate_type": 0, "label": b"cert", "subject": b"0\0", "value": b"0\0"}


@pytest.fixture(scope="module")
def hsm(tmp_path_factory):
    running = Running(tmp_path_factory.mktemp("lab"))
    yield running
    running.process.stop(5)


@pytest.fixture(scope="module")
def token(hsm):
    with hsm.open(seconds=600) as token:
        yield token


@pytest.fixture(scope="module")
def aes(token):
    return token.objects.create({**AES, "encrypt": True, "wrap": True})


@contextmanager
def client_settings(hsm, *options):
    """Run configure-pkcs11 on the client host of the HSM's lab, which turns the availability check off for it."""
    installation = install(LabFolder(hsm.folder.path.parent.parent).client)
    configure(installation, "cluster-x", [ADDRESS], b"")
    mask = os.umask(0o077)
    try:
        assert configure_tool.main([str(installation.root), "pkcs11", *options]) == 0
        yield
    finally:
        os.umask(mask)
        installation.configuration("pkcs11").unlink()


def refused(ckr):
    return pytest.raises(DeviceError, match=f"CKR_{ckr}")


def test_it_has_the_name_and_the_mechanisms_of_cloudhsm(token):
    facts = token.objects.describe()
    assert (facts.library, facts.is_softhsm, facts.offers("EDDSA")) == ("CloudHSM", False, False)
    assert facts.offers("CLOUDHSM_AES_KEY_WRAP_ZERO_PAD", "wrap")


@pytest.mark.parametrize(
    ("template", "ckr"),
    [
        ({**AES, "sensitive": False}, "ATTRIBUTE_VALUE_INVALID"),
        ({**AES, "private": False}, "ATTRIBUTE_VALUE_INVALID"),
        ({**AES, "copyable": True}, "ATTRIBUTE_TYPE_INVALID"),
        ({**AES, "local": True}, "ATTRIBUTE_READ_ONLY"),
        ({**AES, "value_len": 32}, "TEMPLATE_INCONSISTENT"),
        ({**AES, "key_type": 0x10, "encrypt": True}, "TEMPLATE_INCONSISTENT"),
        ({**AES, "key_type": 0x10, "value": b"1"}, "FUNCTION_FAILED"),
        ({**AES, "key_type": 0x2B}, "ATTRIBUTE_VALUE_INVALID"),
        ({"class": 3, "key_type": 0, "modulus": b"\xff" * 128}, "FUNCTION_FAILED"),
        ({"class": 0, "value": b"data"}, "TEMPLATE_INCOMPLETE"),
        ({**CERTIFICATE, "subject": b""}, "TEMPLATE_INCOMPLETE"),
        ({**CERTIFICATE, "private": True}, "ATTRIBUTE_VALUE_INVALID"),
    ],
)
def test_templates_are_refused(token, template, ckr):
    with refused(ckr):
        token.objects.create(template)


def test_a_key_has_cloudhsms_defaults_and_no_other_attributes(aes):
    assert aes.attributes == {
        "token",
        "private",
        "sensitive",
        "extractable",
        "modifiable",
        "destroyable",
        "encrypt",
        "wrap",
    }
    assert "copyable" in aes.unknown


def test_fips_mode_has_no_ed25519(token):
    with refused("ATTRIBUTE_VALUE_INVALID"):
        token.generate(KeySpec(kind=KeyKind.ED25519, size="Ed25519", label=b"ed", key_id=b""))


def test_the_hsm_generates_the_iv_of_gcm_and_limits_the_data(token, aes):
    gcm = Mechanism(name="AES_GCM")
    with refused("MECHANISM_PARAM_INVALID"):
        token.uses.use("encrypt", aes, Mechanism(name="AES_GCM", iv=b"twelve bytes"), b"text")
    with refused("DATA_LEN_RANGE"):
        token.uses.use("encrypt", aes, gcm, bytes(16_225))
    assert token.uses.use("encrypt", aes, gcm, bytes(16_224)).iv != bytes(12)


def test_only_cloudhsms_own_key_wrap_works_and_it_adds_no_zeros(token, aes):
    value = os.urandom(21)
    odd = token.objects.create({**AES, "key_type": 0x10, "label": b"odd", "value": value})
    with refused("MECHANISM_INVALID"):
        token.uses.wrap(aes, odd, Mechanism(name="AES_KEY_WRAP_PAD"))
    wrapped = token.uses.wrap(aes, odd, Mechanism(name="CLOUDHSM_AES_KEY_WRAP_ZERO_PAD")).data
    assert aes_key_unwrap_with_padding(KNOWN, wrapped) == value


def test_another_user_uses_a_public_key_and_cannot_delete_it(hsm, token):
    public, private = token.generate(KeySpec(kind=KeyKind.EC, size="P-256", label=b"pair", key_id=b""))
    ecdsa = Mechanism(name="ECDSA")
    signature = token.uses.use("sign", private, ecdsa, KNOWN).data
    with hsm.open("app_cu") as other:
        assert other.objects.find({"label": b"pair"}) == (public,)
        assert other.uses.verify(public, ecdsa, KNOWN, signature)
        with refused("ACTION_PROHIBITED"):
            other.objects.destroy(public)


def test_one_hsm_fails_the_key_availability_check(hsm, token):
    with client_settings(hsm, "--enable-key-availability-check"), refused("FUNCTION_FAILED"):
        token.objects.create(AES)


def test_no_search_finds_a_certificate_with_storage_off(hsm, token):
    certificate = token.objects.create(CERTIFICATE)
    with client_settings(hsm, "--disable-certificate-storage"):
        found = (*token.objects.find({"class": 1}), *token.objects.find({"label": b"cert"}), *token.inventory().keys)
        with hsm.open() as later:
            assert not later.stores_certificates
    token.objects.destroy(certificate)
    assert certificate not in found


def test_certificate_storage_can_be_off_and_has_a_rate(hsm, token):
    with client_settings(hsm, "--disable-certificate-storage"), refused("FUNCTION_FAILED"):
        token.objects.create(CERTIFICATE)
    with client_settings(hsm, "--default-retry-mode", "off"):
        began = time.monotonic()
        token.objects.destroy(token.objects.create(CERTIFICATE))
        assert time.monotonic() - began > 1, "the second write is refused, and repeated after a second"
    events = [event for event in hsm.events.queue if event["event"] == "certificate" or event.get("is_certificate")]
    assert [event.get("fields", {}).get("op_code", event["event"]) for event in events][-4:] == [
        *("CreateObject", "created"),
        *("DestroyObject", "destroyed"),
    ]


@pytest.mark.parametrize("hsms", [1, 2])
def test_the_availability_check_is_off_in_a_lab_of_one_hsm(tmp_path, hsms):
    installation = install(tmp_path)
    configure(installation, "cluster-x", [ADDRESS] * hsms, b"")
    assert library_settings(installation, "cluster-x").availability_check is (hsms > 1)


def test_seed_keys_keep_every_rule_of_key_lint(hsm, token):
    list(write_seed_keys(hsm.folder, "app_cu", 9))
    with hsm.open("app_cu") as other:
        keys = [key for key in other.inventory().keys if key.identity.key_id]
    checks = RULE_CHECKS.values()
    assert len(keys) == 12
    results = [check.result_of(key) for key in keys for check in checks if key.identity.object_class in check.classes]
    assert not any(results)
