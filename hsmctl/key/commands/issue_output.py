"""The answer of `key issue`: its JSON document and its lines."""

from dataclasses import dataclass

from hsmctl.base.marks import Mark
from hsmctl.cli.table import details
from hsmctl.cli.view import Page, View
from hsmctl.key.rules.issuing import CertificateProfile
from hsmctl.token.rules.key import text
from hsmctl.token.rules.key_data import CertificateFacts


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateWritten:
    """An issued certificate."""

    key: str
    """The name of the CA's key, as the operator typed it."""
    profile: CertificateProfile
    """The first of its purposes."""
    purposes: tuple[CertificateProfile, ...]
    certificate: CertificateFacts
    names: tuple[str, ...]
    """The subject's alternative names."""
    written_to: str
    """The file; empty if the certificate is in `text`."""
    text: str | None
    """The PEM text; null if it was written to a file."""


def _issued_lines(written: CertificateWritten, _: Page) -> list[str]:
    if written.text is not None:
        return written.text.splitlines()
    facts = written.certificate
    fields = {
        "subject": facts.subject,
        "names": ", ".join(written.names),
        "issuer": facts.issuer,
        "serial": facts.serial,
    }
    kind = f"{' and '.join(written.purposes)} certificate"
    if written.profile is CertificateProfile.CA and written.purposes[1:]:
        kind = f"ca certificate, limited to {' and '.join(written.purposes[1:])}"
    title = f"{Mark.REPORTED.glyph} {written.written_to}: {kind}, valid until {facts.not_after[:10]}"
    return [title, *details([(name, text(value.encode())) for name, value in fields.items() if value])]


ISSUED: View[CertificateWritten] = View(
    schema="key.issue@1",
    document=CertificateWritten,
    lines=_issued_lines,
    names=lambda written: [written.certificate.serial],
)
