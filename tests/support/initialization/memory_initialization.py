"""Certificates as plain texts, and the stored progress of initializations in memory."""

from collections.abc import Mapping
from datetime import UTC, datetime
from hashlib import sha256

from hsmctl.cluster.io.certificate_rules import CertificateSummary
from hsmctl.state.rules.initialization import Initialization


class WordCertificates:
    """Implements Papers and accepts everything."""

    def fingerprint(self, document: str) -> str:
        return sha256(document.encode()).hexdigest()

    def describe(self, certificate: str) -> CertificateSummary:
        return CertificateSummary(
            subject="CN=hsm",
            issuer="CN=ca",
            sha256=self.fingerprint(certificate),
            expires=datetime(2036, 1, 1, tzinfo=UTC),
        )

    def check_anchor(self, anchor: str, moment: datetime) -> None:
        pass

    def check_signed(self, csr: str, signed: str, anchor: str, moment: datetime) -> tuple[str, ...]:
        return ("the signed certificate has the CSR's key",)


class MemoryInitializations:
    """Implements Ceremonies with dictionaries, which outlive a simulated process."""

    def __init__(self) -> None:
        self.remembered: dict[str, Initialization] = {}
        self.documents: dict[tuple[str, str], str] = {}
        self.lines: list[str] = []

    def load(self, cluster_id: str) -> Initialization:
        return self.remembered.get(cluster_id, Initialization(cluster_id=cluster_id))

    def save(self, ceremony: Initialization) -> None:
        self.remembered[ceremony.cluster_id] = ceremony

    def keep(self, cluster_id: str, documents: Mapping[str, str]) -> None:
        self.documents |= {(cluster_id, name): text for name, text in documents.items()}

    def document(self, cluster_id: str, name: str) -> str | None:
        return self.documents.get((cluster_id, name))

    def note(self, cluster_id: str, line: str) -> None:
        self.lines.append(line)

    def transcript(self, cluster_id: str) -> tuple[str, ...]:
        return tuple(self.lines)
