"""Words the warning about an old certificate that still has its successor's id, for `status` and `key cert list`."""

from __future__ import annotations

from hsmctl.base.command import Blank, Command
from hsmctl.base.fix import Fix
from hsmctl.state.rules.certificates import SeenCertificate
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.pkcs11_uri import Uri


def shared_id_risk(successor: SeenCertificate) -> str:
    """Return the rest of a sentence that begins with the old certificate."""
    return (
        f"has the same id as its renewal, which is valid until {successor.not_after:%Y-%m-%d}, "
        "so Java can use either, or lose the alias"
    )


def shared_id_fix(old: SeenCertificate, successor: SeenCertificate, cluster: str) -> Fix:
    """Return the step that leaves only the successor. For one key that is the renewal, which keeps the old label."""
    if old.key_sha256 != successor.key_sha256 or old.has_key is False:
        return Fix(says="to leave one, delete the old one", command=Command("key delete", _uri(old), cluster=cluster))
    export = Command("key cert export", _uri(successor), cluster=cluster)
    renew = Command("key cert import", Blank("FILE"), cluster=cluster, options={"--key": _uri(old), "--replace": True})
    return Fix(says="to leave one, give the renewal as FILE, which " + export + " prints", command=renew)


def _uri(certificate: SeenCertificate) -> str:
    """Name a certificate by its id and fingerprint, since both may have one label."""
    key_id = bytes.fromhex(certificate.key_id)
    return str(Uri(key_id=key_id, object_class=ObjectClass.CERTIFICATE, fingerprint=certificate.sha256[:16]))
