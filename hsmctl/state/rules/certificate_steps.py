"""Words the steps for a stored certificate that stands beside a later one, for `status`, listings and imports."""

from collections.abc import Iterable
from datetime import datetime

from hsmctl.base.command import Blank, Command
from hsmctl.base.fix import Fix
from hsmctl.state.rules.certificates import SeenCertificate
from hsmctl.state.rules.succession import renews, serves_as_ca
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.pkcs11_uri import Uri

_FINGERPRINT_DIGITS = 12
"""Digits of a certificate's SHA-256 that name it in a command."""


def short_fingerprint(sha256: str) -> str:
    """Return the name that tells a certificate from a key or another certificate with the same label."""
    return f"sha256:{sha256[:_FINGERPRINT_DIGITS]}"


def dismissal(certificate: SeenCertificate, cluster: str) -> Command:
    """Return the command that ends the alarm for a certificate that nothing uses."""
    name = short_fingerprint(certificate.sha256)
    return Command("sync dismiss", name, cluster=cluster, options={"--reason": "unused"})


def retirement_steps(old: SeenCertificate, cluster: str) -> str:
    """Return the two ways to retire a certificate after a change of key."""
    return "delete it with " + _deletion(old, cluster) + " or dismiss it with " + dismissal(old, cluster)


def shared_id_risk(successor: SeenCertificate) -> str:
    """Return the rest of a sentence that begins with the old certificate."""
    return (
        f"has the same id as its renewal, which is valid until {successor.not_after:%Y-%m-%d}, "
        "so Java can use either, or lose the alias"
    )


def shared_id_fix(
    old: SeenCertificate, successor: SeenCertificate, stored: Iterable[SeenCertificate], cluster: str, now: datetime
) -> Fix:
    """Return the step that leaves the id to the successor. For one key that is the renewal, which keeps the label."""
    if serves_as_ca(old, stored) and not renews(successor, old, now):
        move = Command("key set", _uri(old), f"id={old.sha256[:16]}", cluster=cluster)
        return Fix(says="what this CA has issued still needs the old one, so give that another id", command=move)
    if old.key_sha256 != successor.key_sha256 or old.has_key is False:
        return Fix(says="to leave one, delete the old one", command=_deletion(old, cluster))
    export = Command("key cert export", _uri(successor), cluster=cluster)
    renew = Command("key cert import", Blank("FILE"), cluster=cluster, options={"--key": _uri(old), "--replace": True})
    return Fix(says="to leave one, save the renewal as FILE: " + export + "; afterwards import it", command=renew)


def _deletion(certificate: SeenCertificate, cluster: str) -> Command:
    return Command("key delete", _uri(certificate), cluster=cluster)


def _uri(certificate: SeenCertificate) -> str:
    """Name a certificate by its id and fingerprint, since both may have one label."""
    key_id = bytes.fromhex(certificate.key_id)
    return str(Uri(key_id=key_id, object_class=ObjectClass.CERTIFICATE, fingerprint=certificate.sha256[:16]))
