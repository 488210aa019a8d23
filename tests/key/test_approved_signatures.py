"""A signature from cloudhsm-cli is verified before it is written."""

import hashlib

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from support.command_run import hsmctl
from support.token.token_fake import RsaKey
from support.world import World

from hsmctl.base.errors import ExitCode
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.rules.key import Identity, Key, ObjectClass

SHA256_INFO = bytes.fromhex("3031300d060960864801650304020105000420")


@pytest.mark.parametrize(
    ("signed", "shows_public_key", "code"),
    [(b"image", True, ExitCode.OK), (b"other", True, ExitCode.DEVICE), (b"image", False, ExitCode.OK)],
)
def test_the_digest_info_is_signed_and_the_signature_verified(tmp_path, signed, shows_public_key, code):
    private_key = rsa.generate_private_key(65537, 2048)
    identity = Identity(ObjectClass.PRIVATE, b"\1", b"code")
    facts = {"identity": identity, "key_type": "RSA", "bits": 2048, "attributes": frozenset({"sign"})}
    modulus = private_key.public_key().public_numbers().n.to_bytes(256)
    world = World([RsaKey(modulus=modulus, **facts) if shows_public_key else Key(**facts)])
    cluster = world.consoles.cluster
    attributes = {"class": "private-key", "label": "code", "id": "0x01"}
    cluster.keys = (
        ReportedKey(
            reference="0x1",
            label="code",
            object_class="private-key",
            coverage="full",
            owners={"crypto_user": "full"},
            use_quorum=0,
            attributes=attributes,
        ),
    )
    signature = private_key.sign(signed, padding.PKCS1v15(), hashes.SHA256())
    cluster.signatures[SHA256_INFO + hashlib.sha256(b"image").digest()] = signature
    (tmp_path / "image").write_bytes(b"image")
    options = ("--algorithm", "rsa-pkcs", "--bundle", str(tmp_path / "bundle"), "--out", str(tmp_path / "signature"))
    ran = hsmctl(world, "key", "sign", "code", str(tmp_path / "image"), *options, folder=tmp_path)
    assert ran.code == code, ran.err
    assert (tmp_path / "signature").exists() == (code == ExitCode.OK)
    assert ("was not verified" in ran.err) != shows_public_key
    assert ("--bundle has no effect" in ran.err) == (shows_public_key and code == ExitCode.OK)
