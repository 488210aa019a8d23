"""Edge cases of each algorithm through the commands, against `cryptography` and values constructed here."""

import base64
import hashlib
import hmac
import shlex
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import cmac, hashes, keywrap
from cryptography.hazmat.primitives.asymmetric import ec, padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature, encode_dss_signature
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from support.key.key_token import working_in

from hsmctl.base.errors import ExitCode

RSA, EC, SECRET = rsa.generate_private_key(65537, 2048), ec.derive_private_key(7, ec.SECP256R1()), bytes(range(32))
ORDER, MODULUS = EC.curve.group_order, RSA.public_key().public_numbers().n
SHA256, SHA1, MESSAGE = hashes.SHA256(), hashes.SHA1(), b"message"
LARGE = bytes(range(251)) * 4_300
"""More than one request holds."""
REFUSED = ExitCode.DEVICE


def public(key):
    return key.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


def flipped(data, place):
    changed = bytearray(data)
    changed[place] ^= 1
    return bytes(changed)


@pytest.fixture(scope="module")
def world(tmp_path_factory):
    """The key `rsa` has no public object, so this machine verifies for it; for `rsa-public` the token does."""
    plain = Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
    with working_in(tmp_path_factory.mktemp("edges")) as world:
        for data, options in (
            (RSA.private_bytes(*plain), "rsa --attr sign=1 --attr decrypt=1"),
            (public(RSA), "rsa-public --attr verify=1 --attr encrypt=1"),
            (EC.private_bytes(*plain), "ec --attr sign=1 --attr derive=1"),
            (SECRET, "aes --kind aes --for data --attr sign=1"),
            (SECRET, "kek --kind aes --for kek"),
            (SECRET * 5, "hmac --kind generic"),
        ):
            Path("key").write_bytes(data)
            world.key(f"import key --label {options}")
        yield world


def verdict(world, line, signature, message=MESSAGE):
    """`valid`, or the reason."""
    Path("in").write_bytes(message)
    Path("signature").write_bytes(signature)
    ran = world.run("key", "verify", *line.split(), "in", "--signature", "signature")
    assert ran.code in (ExitCode.OK, ExitCode.NO), ran.err
    return ran.out.splitlines()[-1] if ran.code else "valid"


def is_refused(world, line, data, code, says):
    Path("in").write_bytes(data)
    world.key(f"{line} --out out", code, says)
    return not Path("out").exists()


@pytest.mark.parametrize("key", ["ec", "pkcs11:object=ec;type=private"])
def test_ecdsa(world, key):
    der = EC.sign(MESSAGE, ec.ECDSA(SHA256))
    r, s = decode_dss_signature(der)
    for valid in (
        der,
        encode_dss_signature(r, ORDER - s),
        base64.encodebytes(der),
        f"{r:064x}{s:064x}\r\n".encode("utf-8-sig"),
    ):
        assert verdict(world, key, valid) == "valid"
    numbers = ((0, 0), (r, 0), (0, s), (r, ORDER), (r + ORDER, s), (r, s + ORDER), (s, r), (1, 1))
    encodings = (b"", der + b"\0", der[:-1], b"\x30\x81" + der[1:], b"\x30\x80" + der[2:] + b"\0\0", bytes(64))
    for invalid in (*(encode_dss_signature(*each) for each in numbers), *encodings):
        assert verdict(world, key, invalid) != "valid"


@pytest.mark.parametrize("key", ["rsa", "rsa-public"])
def test_rsa_pkcs1(world, key):
    valid = RSA.sign(MESSAGE, padding.PKCS1v15(), SHA256)
    assert (world.made("sign rsa in", MESSAGE), verdict(world, key, valid)) == (valid, "valid")
    block = pow(int.from_bytes(valid), 65537, MODULUS).to_bytes(256)
    wrong = (flipped(block, 9), b"\0\2" + block[2:], block[:10] + block[14:] + b"junk")
    for number in (
        0,
        1,
        MODULUS - 1,
        MODULUS,
        *(pow(int.from_bytes(each), RSA.private_numbers().d, MODULUS) for each in wrong),
    ):
        assert verdict(world, key, number.to_bytes(256)) != "valid"
    assert "257 bytes" in verdict(world, key, b"\0" + valid)
    assert "data differs" in verdict(world, key, valid, b"other")
    assert "--algorithm rsa-pkcs --hash sha256" in verdict(world, f"{key} --hash sha384", valid)


@pytest.mark.parametrize(("option", "salt"), [("0", 0), ("20", 20), ("max", 222)])
def test_rsa_pss(world, option, salt):
    signature = world.made(f"sign rsa in --algorithm rsa-pss --salt-length {option}", MESSAGE)
    RSA.public_key().verify(signature, MESSAGE, padding.PSS(padding.MGF1(SHA256), salt), SHA256)
    for key in ("rsa", "rsa-public"):
        assert f"--salt-length {salt}" in verdict(world, f"{key} --algorithm rsa-pss", signature)
        assert verdict(world, f"{key} --algorithm rsa-pss --salt-length auto", signature) == "valid"


def test_a_digest_can_be_a_line_of_sha256sum(world):
    line = f"{hashlib.sha256(MESSAGE).hexdigest()}  a file\n".encode()
    assert world.made("sign rsa in --prehashed", line) == RSA.sign(MESSAGE, padding.PKCS1v15(), SHA256)


@pytest.mark.parametrize("data", [b"", b"\0\1", bytes(190)], ids=len)
def test_rsa_oaep(world, data):
    for options, oaep in (
        ("--hash sha1", padding.OAEP(padding.MGF1(SHA1), SHA1, None)),
        ("--mgf-hash sha1 --oaep-label 0a --local-padding", padding.OAEP(padding.MGF1(SHA1), SHA256, b"\n")),
    ):
        line = f"in --algorithm rsa-oaep {options}"
        assert RSA.decrypt(world.made(f"encrypt rsa-public {line}", data), oaep) == data
        assert world.made(f"decrypt rsa {line}", RSA.public_key().encrypt(data, oaep)) == data


def test_another_oaep_label_never_decrypts(world):
    hidden = RSA.public_key().encrypt(MESSAGE, padding.OAEP(padding.MGF1(SHA1), SHA1, None))
    line = "decrypt rsa in --algorithm rsa-oaep --hash sha1 --oaep-label 0a"
    assert is_refused(world, line, hidden, REFUSED, "without a label")
    assert is_refused(world, f"{line} --local-padding", hidden, ExitCode.CONFLICT, "OAEP label")


@pytest.mark.parametrize(("iv", "size"), [(12, 0), (8, 1), (16, 16), (128, 16_208)])
def test_aes_gcm(world, iv, size):
    line, nonce = "aes in --algorithm aes-gcm --aad 0a", b"\xff" * iv
    ours = world.made(f"encrypt {line} --iv-length {iv}", bytes(size))
    assert AESGCM(SECRET).decrypt(ours[:iv], ours[iv:], b"\n") == bytes(size)
    theirs = AESGCM(SECRET).encrypt(nonce, bytes(size), b"\n")
    assert world.made(f"decrypt {line} --iv {nonce.hex()} --tag-bits 96", theirs[:-4]) == bytes(size)
    for changed in (flipped(ours, 0), flipped(ours, iv), flipped(ours, -1)):
        assert is_refused(world, f"decrypt {line} --iv-length {iv}", changed, REFUSED, "(AAD)")


def test_streams_continue_over_requests_and_a_carry_of_the_counter(world):
    ours = world.made("encrypt aes in --algorithm aes-cbc", LARGE)
    iv, fill = ours[:16], -len(LARGE) % 16
    hidden = Cipher(algorithms.AES(SECRET), modes.CBC(iv)).encryptor().update(LARGE + bytes([fill]) * fill)
    assert ours[16:] == hidden
    assert world.made(f"decrypt aes in --algorithm aes-cbc --iv {iv.hex()}", hidden) == LARGE
    assert is_refused(
        world, "decrypt aes in --algorithm aes-cbc", flipped(hidden[-32:], 15), ExitCode.CONFLICT, "padding"
    )
    counter = bytes(8) + b"\xff" * 8
    hidden = Cipher(algorithms.AES(SECRET), modes.CTR(counter)).encryptor().update(LARGE)
    assert world.made("decrypt aes in --algorithm aes-ctr", counter + hidden) == LARGE


@pytest.mark.parametrize(("algorithm", "size"), [("kw", 16), ("kw", 344), ("kwp", 1), ("kwp", 8), ("kwp", 9)])
def test_key_wrap(world, algorithm, size):
    wrap = keywrap.aes_key_wrap if algorithm == "kw" else keywrap.aes_key_wrap_with_padding
    wrapped, options = wrap(SECRET, LARGE[:size]), f"--by kek --algorithm aes-{algorithm}"
    for data, code in ((flipped(wrapped, 0), REFUSED), (wrapped[:-8], REFUSED), (base64.b64encode(wrapped), 0)):
        Path("in").write_bytes(data)
        world.key(
            f"unwrap in {options} --kind generic --extractable --label w{size}",
            code,
            ", or the data was modified" * bool(code),
        )
    assert world.made(f"wrap w{size} {options}") == wrap(SECRET, LARGE[:size] + bytes(-size % 8))


def test_the_zeros_that_softhsm_adds_to_a_wrapped_key_are_named(world):
    world.key("generate generic --size 160 --label odd --extractable")
    assert "from 160 to 192 bits" in world.key("wrap odd --by kek --out odd").err


@pytest.mark.parametrize("data", [b"", bytes(64), LARGE], ids=len)
def test_macs(world, data):
    tag, theirs = hmac.digest(SECRET * 5, data, "sha256"), cmac.CMAC(algorithms.AES(SECRET))
    theirs.update(data)
    assert (world.made("mac hmac in", data), world.made("mac aes in", data)) == (tag, theirs.finalize())
    tags = (tag, flipped(tag, -1), tag[:16], b"")
    assert [verdict(world, "hmac", each, data) == "valid" for each in tags] == [True, False, False, False]


def test_ecdh(world):
    peers = (ec.derive_private_key(number, EC.curve) for number in range(2, 5_000))
    leading_zero = next(each for each in peers if not each.exchange(ec.ECDH(), EC.public_key())[0])
    for peer in (leading_zero, ec.derive_private_key(1, EC.curve), ec.derive_private_key(ORDER - 1, EC.curve)):
        assert world.made("derive ec --peer in", public(peer)) == peer.exchange(ec.ECDH(), EC.public_key())
    for invalid in (
        flipped(public(EC), -1),
        public(EC)[:-64] + bytes(64),
        public(ec.derive_private_key(7, ec.SECP256K1())),
    ):
        assert is_refused(world, "derive ec --peer in", invalid, ExitCode.USAGE, "curve")


@pytest.mark.parametrize(
    ("line", "code", "says"),
    [
        ("encrypt aes in --algorithm aes-cbc --aad 01", ExitCode.USAGE, "only for aes-gcm"),
        ("decrypt aes in --algorithm aes-ctr --iv 01", ExitCode.USAGE, "instead of 16"),
        ("encrypt aes in --algorithm rsa-oaep", ExitCode.USAGE, "its type is AES-256"),
        ("encrypt kek in --algorithm aes-gcm", REFUSED, "only to wrap, unwrap"),
        ("encrypt rsa-public in --algorithm rsa-oaep", REFUSED, "--hash sha1"),
        ("encrypt rsa /dev/zero --algorithm rsa-oaep", ExitCode.USAGE, "at most 190 bytes"),
        ("encrypt aes /dev/zero --algorithm aes-gcm", ExitCode.USAGE, "at most 16,208 bytes"),
        ("decrypt aes in --algorithm aes-ctr", ExitCode.CONFLICT, "base64 text"),
        ("sign rsa in --salt-length 0", ExitCode.USAGE, "only for rsa-pss"),
        ("sign rsa in --algorithm rsa-pss --salt-length 223", ExitCode.USAGE, "0 to 222"),
        ("sign rsa in --algorithm rsa-pss --mgf-hash sha1", REFUSED, "(MGF1) must use the same hash"),
        ("sign rsa /dev/zero --prehashed", ExitCode.USAGE, "invalid digest"),
        ("sign rsa /dev/zero --timeout 20ms", ExitCode.UNKNOWN, "timed out"),
        ("mac rsa in", ExitCode.CONFLICT, "it is a private-key"),
        ("derive ec --peer in --info x", ExitCode.USAGE, "only for HKDF"),
        ("wrap aes --by kek", REFUSED, "--extractable"),
    ],
)
def test_a_refusal_names_its_cause(world, line, code, says):
    assert is_refused(world, line, base64.b64encode(SECRET), code, says)


def test_the_advice_for_a_public_key_without_uses_lets_it_verify(world):
    """cloudhsm-cli makes such a pair if it is given only the attributes of the private key."""
    Path("in").write_bytes(MESSAGE)
    world.key("generate EC --label root --for ca")
    world.key("set pkcs11:object=root;type=public verify=false")
    world.key("sign root in --out root.sig")
    verify = ("key", "verify", "root", "in", "--signature", "root.sig")
    advice = world.run(*verify).err.partition("allow it: hsmctl ")[2].splitlines()[0]
    world.ok(*shlex.split(advice))
    assert world.run(*verify).code == ExitCode.OK
