"""A certificate authority (CA) whose key is on a PKCS#11 token, for initializing a cluster."""

from dataclasses import dataclass

from hsmctl.base.time_limit import seconds_left
from hsmctl.change.storage import Journal
from hsmctl.key.using.certificates import KeyCertificates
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
        """Return the CA certificate or its chain as PEM; a certificate on the token is read only once.

        Raises Conflict if the token does not hold the key, or has no certificate for it.

        Raises Denied if the PIN was refused.

        Raises Unreachable if the token did not answer.
        """
        if not self.anchor:
            self.anchor = self.certificates.certificate_of_key((self.replica,), self.key, seconds=seconds_left())
        return self.anchor

    def check(self) -> None:
        """Raise the errors that `sign` would raise about the token, the key or the CA certificate, without signing."""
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
            (self.replica,), self.key, csr, anchor, before=self._record_use, seconds=seconds_left()
        )

    def _record_use(self, key: Key) -> None:
        self.journal.append("ca-sign", {"token": self.replica.name, "key": uri_of(key.identity)})
