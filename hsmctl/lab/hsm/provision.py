"""Fills the folder of an emulated HSM: as an empty HSM, as a clone, or with another crypto user.

The files are written directly, with one SoftHSM token for each crypto user, in a folder named after that user. Except
for `add_token`, these functions must only be used while the HSM is not running.

A SoftHSM token is a folder with one file for each key, and the file `token.object` (`TOKEN_OBJECT`). SoftHSM encrypts
the private objects with the *token key*. `token.object` holds the token's label, its serial number, and the token key
encrypted with the PIN. All tokens of a cluster have the same token key. So a copied token needs only a new
`token.object` to get another label, serial number and PIN, and its keys stay readable.
"""

import hashlib
import secrets
import shutil
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from hsmctl.lab.folder import NodeFolder, write_private
from hsmctl.lab.hsm.limits import check_user_fits
from hsmctl.lab.hsm.offered import capacity_of
from hsmctl.lab.hsm.record import NodeRecord
from hsmctl.lab.hsm.softhsm import TOKEN_OBJECT, make_token, token_object
from hsmctl.lab.hsm.token_copy import add_lock_files
from hsmctl.lab.hsm.user import HsmUsers, UserRole

_PROGRAM_CLONE_SLOT = 0x10001
"""The slot id of a program clone's token. SoftHSM takes it from the last eight hex digits of the serial number."""
_TEN_YEARS = timedelta(days=3650)


def build_empty(folder: NodeFolder, record: NodeRecord) -> None:
    """Fill the folder of a new, empty HSM."""
    _prepare(folder, record)
    folder.tokens.mkdir(mode=0o700)


def build_clone(folder: NodeFolder, record: NodeRecord, snapshot: NodeFolder) -> None:
    """Fill the folder of an HSM with a snapshot of another one; the snapshot is moved, not copied.

    The tokens keep their token key and objects, but get new serial numbers and PINs. `with_token` adds a user's token,
    with a random internal PIN, to the record. The tokens are moved last, because an HSM with a tokens folder counts as
    complete.

    Args:
        snapshot: A temporary copy of the other HSM's users, policies and tokens.
    """
    record = replace(record, tokens={})
    _prepare(folder, record)
    snapshot.users.replace(folder.users)
    if snapshot.policies.exists():
        snapshot.policies.replace(folder.policies)
    for token in sorted(snapshot.tokens.iterdir()):
        record = record.with_token(token.name, secrets.token_hex(16))
        _back_up(folder, token.name, token_data := _token_object(record, token.name))
        (token / TOKEN_OBJECT).write_bytes(token_data)
    record.write(folder)
    snapshot.tokens.replace(folder.tokens)
    shutil.rmtree(snapshot.path)


def build_program_clone(folder: NodeFolder, name: str, token_key: str, token: Path, pin: str) -> None:
    """Fill the folder of a program clone: a copy of one crypto user's keys that another program opens with SoftHSM.

    No emulated HSM serves this copy. The folder gets the token, a SoftHSM configuration, and a file with the PIN.

    Args:
        name: The clone's name, which becomes the token's label and determines its serial number.
        token_key: The token key, in hex, of the HSM from which the token was copied.
        token: The folder of the copied token. It is moved into `folder`.
        pin: The PIN with which the program logs in, `user:password`.
    """
    name_digest = hashlib.sha256(name.encode()).hexdigest()
    serial = f"{name_digest[:8]}{_PROGRAM_CLONE_SLOT:08x}"
    token_data = token_object(label=name, serial=serial, token_key=bytes.fromhex(token_key), pin=pin)
    (token / TOKEN_OBJECT).write_bytes(token_data)
    add_lock_files(token)
    folder.tokens.mkdir(mode=0o700, parents=True)
    token.replace(folder.tokens / token.name)
    folder.configure()
    write_private(folder.pin, pin.encode())


def add_crypto_user(folder: NodeFolder, name: str, password: str) -> None:
    """Create a crypto user and its token on an HSM.

    Raises:
        UsageError: CloudHSM does not accept the name or password.
        Conflict: the user exists, or the HSM has its maximum number of users.
    """
    users = HsmUsers(folder.users)
    users.check_free(name)
    check_user_fits(users, capacity_of(NodeRecord.read(folder).place.hsm_type))
    # The user is added last, so an interruption can only leave a token without a user.
    add_token(folder, name.lower())
    users.add(name, UserRole.CRYPTO_USER, password)


def add_token(folder: NodeFolder, user: str) -> NodeRecord:
    """Create an empty token for a user, replacing one left by an interruption; returns the new record."""
    record = NodeRecord.read(folder).with_token(user, secrets.token_hex(16))
    record.write(folder)
    _back_up(folder, user, token_data := _token_object(record, user))
    shutil.rmtree(folder.tokens / user, ignore_errors=True)
    make_token(folder.tokens / user, token_data)
    return record


def activate(folder: NodeFolder, admin: str, users: Mapping[str, str]) -> None:
    """Set the admin password `admin` and create crypto users, skipping what is already done.

    Args:
        users: The passwords of the crypto users, by name.
    """
    hsm_users = HsmUsers(folder.users)
    for name, password in users.items():
        if hsm_users.get(name) is None:
            add_crypto_user(folder, name, password)
    hsm_users = HsmUsers(folder.users)
    admin_user = hsm_users.get("admin")
    if admin_user and admin_user.role is UserRole.UNACTIVATED:
        hsm_users.activate(admin)


def _prepare(folder: NodeFolder, record: NodeRecord) -> None:
    """Write the files that every HSM has; overwrites those of an interrupted creation."""
    folder.backups.mkdir(mode=0o700, exist_ok=True)
    record.write(folder)
    write_private(folder.outer_certificate, outer_certificate())


def _token_object(record: NodeRecord, user: str) -> bytes:
    return token_object(
        label=record.place.hsm_id,
        serial=record.serial(user),
        token_key=bytes.fromhex(record.token_key),
        pin=record.tokens[user].pin,
    )


def _back_up(folder: NodeFolder, token: str, data: bytes) -> None:
    """Keep a copy of a token's `token.object`, from which it is restored after a crash."""
    write_private(folder.backups / f"{token}.object", data)


def outer_certificate(organization: str = "AWS", common_name: str = "CloudHSM") -> bytes:
    """Generate a key and self-signed certificate as PEM, by default like AWS's for the outer TLS layer."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.x509.oid import NameOID

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization),
            x509.NameAttribute(NameOID.COMMON_NAME, common_name),
        ]
    )
    start = datetime.now(UTC) - timedelta(days=1)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(start + _TEN_YEARS)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return private + certificate.public_bytes(serialization.Encoding.PEM)
