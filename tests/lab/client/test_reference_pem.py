"""Proves that a reference PEM file has the public part of its key, and the reference instead of the private part."""

import subprocess
from pathlib import Path

import pytest

from hsmctl.lab.client.answer import CommandError
from hsmctl.lab.client.reference_pem import reference_pem

pytestmark = pytest.mark.extended

REFERENCE = "0x0000000012ab34cd"


def openssl(*words: str) -> bytes:
    return subprocess.run(["openssl", *words], capture_output=True, check=True).stdout


@pytest.mark.parametrize(
    ("options", "kind"),
    [
        (("RSA", "-pkeyopt", "rsa_keygen_bits:2048"), b"RSA"),
        (("EC", "-pkeyopt", "ec_paramgen_curve:P-256"), b"EC"),
        (("EC", "-pkeyopt", "ec_paramgen_curve:P-521"), b"EC"),
        (("EC", "-pkeyopt", "ec_paramgen_curve:secp256k1"), b"EC"),
    ],
)
def test_openssl_reads_the_public_part(options: tuple[str, ...], kind: bytes, tmp_path: Path) -> None:
    key, fake = str(tmp_path / "key"), tmp_path / "fake"
    openssl("genpkey", "-algorithm", *options, "-out", key)
    public = openssl("pkey", "-in", key, "-pubout")
    fake.write_bytes(reference_pem(public, REFERENCE))
    assert fake.read_bytes().startswith(b"-----BEGIN " + kind + b" PRIVATE KEY-----")
    assert openssl("pkey", "-in", str(fake), "-pubout") == public
    shown = openssl("asn1parse", "-in", str(fake)).upper()
    assert b"12AB34CD" in shown


def test_other_keys_have_other_files(tmp_path: Path) -> None:
    openssl("genpkey", "-algorithm", "ED25519", "-out", str(tmp_path / "key"))
    public = openssl("pkey", "-in", str(tmp_path / "key"), "-pubout")
    with pytest.raises(CommandError):
        reference_pem(public, REFERENCE)
