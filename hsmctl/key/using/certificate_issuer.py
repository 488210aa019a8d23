"""Issues X.509 certificates with a CA key that stays on a token, for `key issue`.

The command passes a certificate signing request (CSR) and a `CertificateOrder` with the operator's options. This file
finds the CA's key and certificate, has the token sign, and records the new certificate in the journal.
"""

from collections.abc import Sequence

from hsmctl.connection import Service
from hsmctl.key.finding.public_keys import signer
from hsmctl.key.io.issuing import CheckedRequest
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.rules.issuing import CertificateOrder, IssuedCertificate
from hsmctl.key.using.certificates import KeyCertificates, earlier_certificates
from hsmctl.token.key_search import KeySearch
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica


class CertificateIssuer(Service):
    """Acts as a CA whose key is on a token. Each certificate is journaled before it is returned."""

    def issue(
        self,
        replicas: Sequence[Replica],
        name: KeyName,
        csr: bytes,
        order: CertificateOrder,
        *,
        ca_file: bytes = b"",
        seconds: float,
    ) -> IssuedCertificate:
        """Issue a certificate for `csr`, signed with the CA key called `name`.

        The CA's certificate is the one that has the public key of that key. It is taken from `ca_file` if that is
        given, and so are the CA's own issuers. Otherwise both are read from the token.

        Raises UsageError if a file has the wrong kind of content, or a name is missing.

        Raises Conflict if the request is invalid, or the CA certificate belongs to another key or does not permit the
        request.

        Args:
            replicas: The HSMs or PKCS#11 tokens that hold the CA key. They are tried in turn, and the first that
                answers signs.
            name: The CA's private key as the operator named it, for example by label, id or `pkcs11:` URI.
            csr: The content of the request's file.
            order: The purposes and validity of the new certificate, and any names that replace those of the request.
            ca_file: The content of a file with the CA's certificate or chain; empty if none was given.
            seconds: The time limit for the login and all work on the token. Typing the password does not count.
        """
        request = CheckedRequest(csr, order)
        certificates = self.use(KeyCertificates)
        file_certificates = []
        if ca_file:
            file_certificates = KeyFormats().certificates(ca_file)
        with self.connection.token_opener.open_first(replicas, seconds) as (replica, token):
            search = KeySearch.for_token(token)
            key = search.find_part(name, (ObjectClass.PRIVATE,), replica.name)
            ca_certificate = certificates.own_certificate(
                token, key, file_certificates or certificates.stored_certificates(replica, search, key)
            )
            # Each certificate's DER encoding is its PKCS#11 attribute `value`. The CA's own comes first.
            chain = [bytes(certificate.template["value"]) for certificate in (ca_certificate, *file_certificates)]
            stored_issuers = [] if file_certificates else certificates.stored_issuers(search, chain[0])
            stored = earlier_certificates(search, ca=order.is_for_ca)
            issued = request.issue(chain, signer(token, key), self.clock.now(), stored_issuers, stored)
        fields = {"on": replica.name, "key": uri_of(key.identity), "profile": order.purposes[0], "names": issued.names}
        self.journal.append("certificate-issued", {**fields, "purposes": order.purposes, "certificate": issued.facts})
        return issued
