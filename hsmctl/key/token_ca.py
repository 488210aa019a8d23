"""A certificate authority (CA) whose key is on a PKCS#11 token."""

from __future__ import annotations

from dataclasses import dataclass

from hsmctl.base.time_limit import seconds_left
from hsmctl.change.storage import Journal
from hsmctl.key.certificates import KeyCertificates
from hsmctl.token.rules.key import Key
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import uri_of
from hsmctl.token.rules.replica import Replica


@dataclass(slots=True, kw_only=True)
class TokenAuthority:
    """An `Authority` whose key is on a token. Each use is written to the journal in advance."""

    certificates: KeyCertificates
    journal: Journal
    replica: Replica
    key: KeyName
    anchor: str = ""
    """The CA certificate or its chain to the root, PEM; if empty, it is read from the token."""

    def certificate(self) -> str:
        """The CA certificate or its chain, PEM; a certificate on the token is read only once.

        Raises:
            Conflict: The token does not hold the key, or not exactly one certificate for it.
            Denied: The PIN was refused.
            Unreachable: The token did not answer.
        """
        if not self.anchor:
            self.anchor = self.certificates.certificate_of_key((self.replica,), self.key, seconds=seconds_left())
        return self.anchor

    def check(self) -> None:
        """Raise what `sign` would raise about the token, the key or the CA certificate."""
        self.certificates.check_issuer((self.replica,), self.key, self.certificate(), seconds=seconds_left())

    def sign(self, csr: str) -> str:
        """Issue the certificate for a CSR, PEM.

        Raises:
            Conflict: The certificate belongs to another key, CloudHSM would reject it, or the CSR's signature is
                invalid.
            Denied: The PIN was refused.
            DeviceError: The token refused to sign with this key.
            Unreachable: The token did not answer.
        """
        anchor = self.certificate()
        return self.certificates.issue_for_csr(
            (self.replica,), self.key, csr, anchor, before=self._note, seconds=seconds_left()
        )

    def _note(self, key: Key) -> None:
        self.journal.append("ca-sign", {"token": self.replica.name, "key": uri_of(key.identity)})
