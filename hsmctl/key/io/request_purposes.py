"""Refuses a certificate that would permit more than its request and the operator have asked for."""

from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.key.io.certificates import extension, is_authority
from hsmctl.key.io.requested_extensions import names_of, requested_purposes, usages_of
from hsmctl.key.rules.issuing import CertificateOrder, CertificateProfile

_SERVER_PURPOSES = {ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}
_SERVER_USAGES = {"digitalSignature", "keyEncipherment", "keyAgreement"}
_CHOOSE = "if you mean to grant that, choose the purposes with --for; see hsmctl key issue --help"
"""No command for a CA is printed: a stranger's request must not become one by pasting."""


def check_purposes(request: x509.CertificateSigningRequest, order: CertificateOrder) -> None:
    """Raise Conflict if the operator has named no purpose, and the request's exclude a server."""
    if not order.is_purpose_assumed:
        return
    what = "cannot issue a server certificate"
    if is_authority(request):
        raise Conflict(what, "the request asks for a CA", _CHOOSE)
    listed = extension(request, x509.ExtendedKeyUsage)
    if listed and _SERVER_PURPOSES.isdisjoint(listed):
        fix = "hsmctl issues no certificate for that; to grant another purpose, name it with --for"
        if purposes := requested_purposes(request):
            fix = Command("key issue", cluster=SAME_CLUSTER, options={"--for": tuple(map(str, purposes))}, repeats=True)
        raise Conflict(what, f"the request asks only for {names_of(listed)}", fix)
    usages = usages_of(extension(request, x509.KeyUsage))
    if usages and not listed and _SERVER_USAGES.isdisjoint(usages):
        raise Conflict(what, f"the request asks only for {', '.join(usages)}", _CHOOSE)


def check_limit_is_kept(request: x509.CertificateSigningRequest, order: CertificateOrder) -> None:
    """Raise Conflict if a CA asks only for OCSPSigning, which is not granted, and the operator sets no other limit."""
    listed = extension(request, x509.ExtendedKeyUsage) or ()
    if set(listed) == {ExtendedKeyUsageOID.OCSP_SIGNING} and order.purposes == (CertificateProfile.CA,):
        why = "the request asks only for OCSPSigning, which hsmctl does not grant, and without it the CA has no limit"
        raise Conflict("cannot issue a CA certificate", why, "name its purposes too, such as --for server")
