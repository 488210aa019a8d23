"""Ed25519 and X25519 keys from every file format."""

import base64
import json
from collections.abc import Iterator

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from support.key.key_token import TokenWorld

from hsmctl.base.errors import ExitCode

CURVES = {"ed25519": "Ed25519", "x25519": "X25519"}
FORMS = ("pem", "der", "jwk", "raw")
SIGNS, AGREES = Ed25519PrivateKey.generate(), X25519PrivateKey.generate()
KINDS: dict[str, Ed25519PrivateKey | X25519PrivateKey] = {"ed25519": SIGNS, "x25519": AGREES}


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenWorld]:
    """A token, the keys above in every file format, and another party's key."""
    folder = tmp_path_factory.mktemp("curve25519")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder)
        world = TokenWorld(folder, ("alpha",))
        for kind, private in KINDS.items():
            raw = private.private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())
            point = private.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)
            jwk = {"kty": "OKP", "crv": CURVES[kind], "d": _url(raw), "x": _url(point)}
            (folder / f"{kind}.raw").write_bytes(raw)
            (folder / f"{kind}.jwk").write_text(json.dumps(jwk))
            for form, encoding in (("pem", Encoding.PEM), ("der", Encoding.DER)):
                data = private.private_bytes(encoding, PrivateFormat.PKCS8, NoEncryption())
                (folder / f"{kind}.{form}").write_bytes(data)
                public = private.public_key().public_bytes(encoding, PublicFormat.SubjectPublicKeyInfo)
                (folder / f"{kind}-public.{form}").write_bytes(public)
        yield world
        world.real.stack.close()


def _url(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def brought(world: TokenWorld, kind: str, form: str) -> str:
    """Import the file, and return the key's label."""
    label = f"{kind}-{form}"
    world.ok("key", "import", f"{kind}.{form}", "--label", label, *(("--kind", kind) if form == "raw" else ()))
    return label


@pytest.mark.parametrize("form", FORMS)
def test_x25519_keys_are_imported(world: TokenWorld, form: str) -> None:
    peer, label = X25519PrivateKey.generate(), brought(world, "x25519", form)
    (world.folder / f"{label}.peer").write_bytes(
        peer.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    )
    world.ok("key", "derive", label, "--peer", f"{label}.peer", "--out", f"{label}.shared")
    assert (world.folder / f"{label}.shared").read_bytes() == peer.exchange(AGREES.public_key())


@pytest.mark.parametrize("form", FORMS)
def test_ed25519_keys_are_imported(world: TokenWorld, form: str) -> None:
    label = brought(world, "ed25519", form)
    (world.folder / "data").write_bytes(b"data")
    world.ok("key", "sign", label, "data", "--out", f"{label}.sig")
    SIGNS.public_key().verify((world.folder / f"{label}.sig").read_bytes(), b"data")


@pytest.mark.parametrize("kind", KINDS)
def test_public_keys_are_imported_and_exported(world: TokenWorld, kind: str) -> None:
    label = f"{kind}-public"
    world.ok("key", "import", f"{label}.der", "--label", label)
    world.ok("key", "export", f"pkcs11:object={label};type=public", "--out", f"{label}.out")
    assert (world.folder / f"{label}.out").read_bytes() == (world.folder / f"{label}.pem").read_bytes()


def test_raw_keys_of_the_wrong_length_are_refused(world: TokenWorld) -> None:
    (world.folder / "short").write_bytes(bytes(31))
    ran = world.run("key", "import", "short", "--kind", "x25519", "--label", "short", "--on", "alpha")
    assert ran.code == ExitCode.USAGE
    assert "31 bytes" in ran.err
