"""Interfaces that initialization and activation need."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.aws.cluster import Certificates, Cluster
    from hsmctl.base.secret import Secret
    from hsmctl.cluster.rules.initialization import Initialization


class Authority(Protocol):
    """The customer CA, which signs the cluster's CSR."""

    def certificate(self) -> str:
        """The CA's certificate, PEM: the cluster's trust anchor."""
        ...

    def sign(self, csr: str) -> str:
        """Sign a CSR; returns the certificate, PEM.

        Raises:
            Conflict: the CSR's own signature is wrong.
        """
        ...


class HardwareIdentity(Protocol):
    """Verifies that a cluster's first HSM is genuine hardware."""

    def verify(self, certificates: Certificates) -> tuple[str, ...]:
        """Verify both certificate chains and that the CSR's key is the HSM's; returns one sentence for each check.

        Raises:
            Denied: a check failed; the error names the certificate.
        """
        ...


class Activation(Protocol):
    """The admins of an INITIALIZED cluster, which has one HSM.

    Every method raises Unreachable if the result is unknown, Denied if a password was refused (it is not tried again),
    and Conflict if the HSM refuses the command.
    """

    def activate(self, cluster: Cluster, password: Secret) -> None:
        """Set the password of the first admin, `admin` (cloudhsm-cli `cluster activate`)."""
        ...

    def activated(self, cluster: Cluster) -> bool:
        """Whether the HSM has an admin (`user list` shows role admin, not unactivated-admin); needs no login."""
        ...

    def login(self, cluster: Cluster, admin: str, password: Secret) -> None:
        """Log the admin in and out once to test its password."""
        ...

    def create_admin(self, cluster: Cluster, admin: str, password: Secret, name: str, new: Secret) -> None:
        """Log in as `admin` and create another admin, `name`, with the password `new`."""
        ...

    def admins(self, cluster: Cluster) -> tuple[str, ...]:
        """The names of all admins; needs no login."""
        ...


class PasswordStorage(Protocol):
    """A place that stores a new password, such as a file or a keyring."""

    @property
    def says(self) -> str:
        """The place, such as `file /media/a/admin.txt`."""
        ...

    @property
    def word(self) -> str:
        """The text that names the place in a plan; two texts for one place are equal."""
        ...

    def check_free(self) -> None:
        """Raise Conflict if the place already holds something."""
        ...

    def put(self, secret: Secret) -> None:
        """Store the secret durably.

        Raises:
            Conflict: the place already holds something; it is never overwritten.
            Denied: the place is not private or not writable.
        """
        ...

    def read(self) -> Secret | None:
        """The stored secret, or None if the place is empty."""
        ...


class InitializationStore(Protocol):
    """Stores the progress, the public documents and the transcript of each cluster's initialization."""

    def load(self, cluster_id: str) -> Initialization:
        """The stored progress, or an empty one.

        Raises:
            Conflict: a newer hsmctl wrote it.
        """
        ...

    def save(self, ceremony: Initialization) -> None:
        """Store the progress durably."""
        ...

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        """Store documents by name."""
        ...

    def document(self, cluster_id: str, name: str) -> str | None:
        """A stored document, or None."""
        ...

    def note(self, cluster_id: str, line: str) -> None:
        """Add a line to the transcript, with the time and the local user."""
        ...

    def transcript(self, cluster_id: str) -> tuple[str, ...]:
        """The transcript's lines."""
        ...


class Authorities(Protocol):
    """Opens the CA that a plan names. The name is stored in the journal and holds no secret."""

    def create(self, named: Mapping[str, str], begun: str | None, remember: Callable[[str], None]) -> None:
        """Write the files of a new CA, or complete them if they belong to the certificate `begun`.

        `remember` gets the certificate before a file is written.

        Raises:
            UsageError: one of the files exists and is not of this CA.
        """
        ...

    def open(self, named: Mapping[str, str]) -> Authority:
        """The CA.

        Raises:
            Conflict: the CA does not exist.
            UsageError: no CA is named.
        """
        ...

    def known_certificate(self, named: Mapping[str, str]) -> str | None:
        """The CA's certificate or chain, PEM, if it can be read without a login; else None."""
        ...

    def words(self, named: Mapping[str, str]) -> str:
        """A description of the CA, such as `software CA /media/ca/ca.key`."""
        ...
