"""Files for approvals: a private RSA key that only its owner can read, and a bundle without signatures."""

import base64
from datetime import datetime, timedelta
from functools import lru_cache
from hashlib import sha256
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.world import CLUSTER, NOW

from hsmctl.host.rules.quorum import ApprovalBundle, bundle_text


@lru_cache
def private_key() -> bytes:
    """One key in PEM for all tests of a run, because generating a key is slow."""
    made = rsa.generate_private_key(public_exponent=65537, key_size=2048)
    return made.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def write_key(path: Path) -> Path:
    """Write the key to a file."""
    path.write_bytes(private_key())
    path.chmod(0o600)
    return path


def write_bundle(path: Path, expires_at: datetime = NOW + timedelta(minutes=10)) -> Path:
    """Write a bundle whose token expires in ten minutes."""
    token = {"version": "2.0", "token": base64.b64encode(sha256(b"token").digest()).decode(), "signatures": []}
    bundle = ApprovalBundle(
        cluster_id=CLUSTER,
        service="user",
        says="create bob as admin",
        asked_by="admin",
        needs=2,
        expires_at=expires_at,
        token=token,
    )
    path.write_text(bundle_text(bundle))
    return path
