"""Certificates that OpenSSL reads and `cryptography` does not, and keys that need a PIN for each use."""

import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.key.key_token import working_in
from support.sample_cluster import three_hsms

from hsmctl.base.errors import Conflict, ExitCode, OtherCa, UsageError
from hsmctl.base.pem import PemBlock
from hsmctl.base.secret import Secret
from hsmctl.cluster.io.cluster_ca import issuing_ca
from hsmctl.key.io.key_parsing import parse_certificate
from hsmctl.key.io.private_keys import open_pkcs12

KEY = ec.derive_private_key(7, ec.SECP256R1())
NAME = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "a_b")])
STRICT = (
    x509.CertificateBuilder(
        NAME, NAME, KEY.public_key(), 5, datetime(2020, 1, 1, tzinfo=UTC), datetime(2040, 1, 1, tzinfo=UTC)
    )
    .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
    .sign(KEY, hashes.SHA256())
    .public_bytes(Encoding.DER)
)
LOOSE = {
    "critical FALSE": STRICT.replace(b"\x01\x01\xff\x04", b"\x01\x01\x00\x04"),
    "PrintableString": STRICT.replace(b"\x0c\x03a_b", b"\x13\x03a_b"),
    "": STRICT.replace(b"\x01\x01\xff\x04", b"\x01\x01\x01\x04"),
}


@pytest.mark.parametrize("cause", LOOSE)
def test_it_is_not_called_damaged(cause):
    with pytest.raises(UsageError, match=f"not strictly encoded.*{cause}"):
        parse_certificate(LOOSE[cause])


def test_what_openssl_cannot_read_either_is_damaged():
    with pytest.raises(UsageError, match="it is damaged"):
        parse_certificate(STRICT[:-5])


@pytest.mark.parametrize("cause", LOOSE)
@pytest.mark.parametrize("passphrase", ["right", ""])
def test_a_right_passphrase_is_not_blamed(cause, passphrase):
    private = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    command = ["openssl", "pkcs12", "-export", "-passout", f"pass:{passphrase}"]
    keystore = subprocess.check_output(command, input=private + PemBlock("CERTIFICATE", LOOSE[cause]).pem)
    with pytest.raises(UsageError, match="not strictly encoded" if not passphrase else "passphrase is wrong"):
        open_pkcs12(keystore, lambda: Secret("wrong"))
    with pytest.raises(UsageError, match="not strictly encoded"):
        open_pkcs12(keystore, lambda: Secret(passphrase))


def test_it_is_not_called_another_ca():
    with pytest.raises(Conflict, match="not strictly encoded") as raised:
        issuing_ca(PemBlock("CERTIFICATE", LOOSE["critical FALSE"]).pem.decode(), three_hsms(), "")
    assert not isinstance(raised.value, OtherCa)


def test_a_key_that_needs_a_pin_for_each_use_says_so(tmp_path):
    with working_in(tmp_path) as world:
        template = {"class": 3, "key_type": 3, "token": True, "sign": True, "always_authenticate": True}
        curve = bytes.fromhex("06082a8648ce3d030107")
        world.real["alpha"].objects.create(
            {**template, "label": b"card", "ec_params": curve, "value": bytes(31) + b"\7"}
        )
        for size in (10, 2_000_000):
            Path("message").write_bytes(bytes(size))
            ran = world.key("sign card message --out signature", ExitCode.DEVICE)
            assert "needs a PIN for each use" in ran.err
            assert "fork" not in ran.err
