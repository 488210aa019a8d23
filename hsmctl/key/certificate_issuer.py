"""Issues certificates with the key of a CA on a token, and records each in the journal."""

from __future__ import annotations

from collections.abc import Sequence

from hsmctl.connection import Service
from hsmctl.key.certificates import KeyCertificates
from hsmctl.key.io.issuing import CheckedRequest
from hsmctl.key.io.key_files import KeyFormats
from hsmctl.key.key_pairs import signer
from hsmctl.key.rules.issuing import CertificateOrder, IssuedCertificate
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica
from hsmctl.token.token_opener import find_one


class CertificateIssuer(Service):
    """A CA on a token. No certificate is returned before the journal has it."""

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
        """Sign a request with the named key. `ca_file` holds the CA's certificate or chain; by default the token does.

        Raises:
            UsageError: A file holds something else, or a name is missing.
            Conflict: The request is not valid, or the CA's certificate is another key's or does not permit it.
        """
        request = CheckedRequest(csr, order)
        certificates = self.use(KeyCertificates)
        from_file = []
        if ca_file:
            from_file = KeyFormats().certificates(ca_file)
        with self.connection.token_opener.opened(replicas, seconds) as (replica, token):
            key = find_one(token, name, (ObjectClass.PRIVATE,), replica.name)
            ca_certificate = certificates.own_certificate(
                token, key, from_file or certificates.stored_for(replica, token, key)
            )
            chain = [bytes(certificate.template["value"]) for certificate in (ca_certificate, *from_file)]
            stored_issuers = [] if from_file else certificates.stored_issuers(token, chain[0])
            issued = request.issue(chain, signer(token, key), self.clock.now(), stored_issuers)
        fields = {"on": replica.name, "key": uri_of(key.identity), "profile": order.purposes[0], "names": issued.names}
        self.journal.append("certificate-issued", {**fields, "purposes": order.purposes, "certificate": issued.facts})
        return issued
