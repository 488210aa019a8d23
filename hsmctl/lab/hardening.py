"""Implements `lab up --hardened`: gives the lab's emulated cluster the security settings that an audit expects.

These are three admins with MFA, quorums of 2 of 3, enforced mutual TLS, and trusted wrapping keys. The lab's daemon
calls `harden`, which sets users and policies directly on each HSM. The admins' keys and passwords are stored in the
lab's `secrets` folder, and the CA of the client certificates in its `ca` folder.
"""

from collections.abc import Callable, Sequence
from contextlib import closing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat
from cryptography.x509.oid import NameOID

from hsmctl.base.errors import Conflict
from hsmctl.lab.client.configuration_file import COMPONENTS, Installation, SdkClusterEntry, read, write
from hsmctl.lab.client.connection import Disconnected, HsmConnection, HsmRefusal
from hsmctl.lab.client.host import EmulatedHost
from hsmctl.lab.context import HARDENED_ADMINS, admin_key_file, is_hardened
from hsmctl.lab.folder import LabFolder, write_private
from hsmctl.lab.hsm.listener import PORT
from hsmctl.lab.hsm.managed_hsm import ManagedHsm
from hsmctl.lab.hsm.policy import Enforcement, Policies, PolicyAnchor, ProtectedService
from hsmctl.lab.hsm.user import HsmUsers, User, UserRole, verifier

_QUORUM = 2
_CONNECT_SECONDS = 30.0
_CA_LIFE = timedelta(days=3650)
_CLIENT_LIFE = timedelta(days=730)


def harden(
    lab: LabFolder, hsms: Sequence[ManagedHsm], hosts: Sequence[EmulatedHost], password_of: Callable[[str], str]
) -> None:
    """Harden the HSMs of a cluster and the client hosts, unless the lab is already hardened.

    Raises Conflict if the lab cannot log in, because the cluster's admin or its mutual TLS was changed.

    Args:
        password_of: Returns the password of the admin with this name.
    """
    if is_hardened(lab):
        return
    for hsm in hsms:
        _trust_wrapping_keys(lab, hsm, password_of("admin"))
    ca_key = ec.generate_private_key(ec.SECP256R1())
    ca_certificate = _issue_certificate("clients of the lab", ca_key, ca_key, None)
    _write_certificate_and_key(lab.ca / "clients-ca.pem", ca_certificate, ca_key)
    for host in hosts:
        _install_client_certificate(host.installation, host.name, ca_key, ca_certificate)
    keys = {name: rsa.generate_private_key(public_exponent=65537, key_size=2048) for name in HARDENED_ADMINS}
    admins = [_build_admin(name, password_of(name), key) for name, key in keys.items()]
    anchor = PolicyAnchor(1, ca_certificate.public_bytes(Encoding.PEM).decode())
    quorum = dict.fromkeys(map(str, ProtectedService), _QUORUM)
    for name, key in keys.items():
        write_private(admin_key_file(lab, name), _private_pem(key))
    for hsm in hsms:
        for admin in admins:
            hsm.put_user(admin.name, admin, HsmUsers(hsm.folder.users).place(admin.name))
        policies = Policies.read(hsm.folder.policies)
        hsm.put_policies(replace(policies, quorum=quorum, anchors=(anchor,), enforcement=Enforcement.CLUSTER))


def _trust_wrapping_keys(lab: LabFolder, hsm: ManagedHsm, admin_password: str) -> None:
    """Mark the secret keys that can wrap as trusted, as the admin does with cloudhsm-cli."""
    ca = lab.ca / "customer-ca.pem"
    cluster = SdkClusterEntry(
        cluster_id=None, addresses=(), ca=ca, certificate=None, key=None, availability_check=False
    )
    try:
        with closing(HsmConnection(hsm.place.address, PORT, cluster, _CONNECT_SECONDS)) as connection:
            connection.ask("sign in", username="admin", password=admin_password)
            keys = [key for batch in connection.stream("key list", full=True) for key in batch["keys"]]
            for key in keys:
                if key["attributes"]["class"] == "secret-key" and key["attributes"]["wrap"]:
                    connection.ask("key set", reference=key["reference"], name="trusted", value="true")
    except (Disconnected, HsmRefusal) as error:
        why = f"its admin cannot change {hsm.place.hsm_id}: {error}"
        raise Conflict("cannot harden the lab", why, "hsmctl lab reset --yes") from error


def _build_admin(name: str, password: str, key: rsa.RSAPrivateKey) -> User:
    public_key = key.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    return User(
        name=name, role=UserRole.ADMIN, verifier=verifier(password), public_key=public_key, mfa=True, quorum=True
    )


def _install_client_certificate(
    installation: Installation, host: str, ca_key: ec.EllipticCurvePrivateKey, ca: x509.Certificate
) -> None:
    """Issue a certificate to a client host, and configure it in every component of the host's CloudHSM client."""
    key = ec.generate_private_key(ec.SECP256R1())
    path = installation.etc / "client.crt"
    _write_certificate_and_key(path, _issue_certificate(host, key, ca_key, ca), key)
    files = {"client_cert_hsm_tls_path": str(path), "client_key_hsm_tls_path": str(path.with_suffix(".key"))}
    for component in COMPONENTS:
        document = read(installation.configuration(component))
        document["clusters"][0]["cluster"].update(files)
        write(installation.configuration(component), document)


def _issue_certificate(
    name: str, key: ec.EllipticCurvePrivateKey, ca_key: ec.EllipticCurvePrivateKey, ca: x509.Certificate | None
) -> x509.Certificate:
    """Issue a client certificate or, if `ca` is None, the self-signed certificate of the CA."""
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])
    start = datetime.now(UTC) - timedelta(days=1)
    builder = x509.CertificateBuilder(
        issuer_name=ca.subject if ca else subject,
        subject_name=subject,
        public_key=key.public_key(),
        serial_number=x509.random_serial_number(),
    )
    builder = builder.not_valid_before(start).not_valid_after(start + (_CLIENT_LIFE if ca else _CA_LIFE))
    builder = builder.add_extension(x509.BasicConstraints(ca=ca is None, path_length=None), critical=True)
    # `openssl req -x509 -CA` refuses an issuer without a key identifier.
    builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    return builder.sign(ca_key, SHA256())


def _write_certificate_and_key(path: Path, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
    """Write a certificate, and beside it its key with the suffix .key."""
    write_private(path, certificate.public_bytes(Encoding.PEM))
    write_private(path.with_suffix(".key"), _private_pem(key))


def _private_pem(key: ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey) -> bytes:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
