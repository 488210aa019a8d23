"""Proves that a key on a PKCS#11 token can sign an approval, and that the signature is valid."""

import base64
import json
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric import padding, rsa
from cryptography.hazmat.primitives.asymmetric.utils import Prehashed
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from support.access.approval_files import write_bundle
from support.changes.meanwhile import connect
from support.changes.ordinary_world import WITH_TOKEN, usable
from support.key.key_token import TokenWorld

from hsmctl.base.errors import ExitCode, UsageError
from hsmctl.key.admin_login.signing_keys import SigningKeyOpener
from hsmctl.key.using.certificates import KeyCertificates

pytest_plugins = ["support.changes.fixtures"]


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TokenWorld]:
    made = TokenWorld(tmp_path_factory.mktemp("approver"), ("alpha",))
    yield made
    made.real.stack.close()


def asking(path: Path) -> Path:
    """Write a bundle that expires in five minutes by the real clock."""
    asked = json.loads(write_bundle(path).read_text())
    path.write_text(json.dumps({**asked, "expires_at": (datetime.now(UTC) + timedelta(minutes=5)).isoformat()}))
    return path


def sign(world: TokenWorld, bundle: Path, uri: str) -> tuple[int, str]:
    ran = world.run("quorum", "sign", str(bundle), "--user", "alice", "--key", uri)
    return ran.code, ran.err


def test_a_key_of_a_token_approves(world: TokenWorld) -> None:
    bundle = asking(world.folder / "approve.json")
    world.ok("key", "generate", "rsa", "--size", "2048", "--label", "approval")
    assert sign(world, bundle, "pkcs11:token=alpha;object=approval")[0] == ExitCode.OK
    token = json.loads(bundle.read_text())["token"]
    (signature,) = token["signatures"]
    world.ok("key", "export", "approval", "--out", str(world.folder / "approval.pem"))
    public = load_pem_public_key((world.folder / "approval.pem").read_bytes())
    assert isinstance(public, rsa.RSAPublicKey)
    digest = base64.b64decode(token["token"])
    public.verify(base64.b64decode(signature["signature"]), digest, padding.PKCS1v15(), Prehashed(SHA256()))


def test_other_keys_and_tokens_are_refused(world: TokenWorld) -> None:
    bundle = asking(world.folder / "other.json")
    world.ok("key", "generate", "ec", "--label", "curve")
    code, said = sign(world, bundle, "pkcs11:token=alpha;object=curve")
    assert code == ExitCode.USAGE
    assert "CloudHSM accepts only RSA keys of 2048 bits" in said
    assert sign(world, bundle, "pkcs11:token=beta;object=approval")[0] == ExitCode.CONFLICT
    assert sign(world, bundle, "pkcs11:token=alpha;object=nowhere")[0] == ExitCode.CONFLICT
    assert json.loads(bundle.read_text())["token"]["signatures"] == []


@pytest.mark.extended
def test_a_key_of_another_type_signs_no_approval(scene_world, monkeypatch):
    key = replace(usable("signer"), key_type="ML-DSA")
    monkeypatch.setattr(KeyCertificates, "find_key_pair", lambda *_, **__: (key, ""))
    scene_world.context = WITH_TOKEN
    with pytest.raises(UsageError, match="not an RSA or EC key"):
        connect(scene_world).use(SigningKeyOpener).open("pkcs11:token=dev;object=signer", pytest.fail)
