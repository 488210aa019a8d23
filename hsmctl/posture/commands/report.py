"""The commands `posture report` and `posture verify`, which write a report for an auditor and check its signature.

A report is an HTML or PDF file. If it is signed, the signature is in FILE.sig and the public key in FILE.pem.
"""

from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import ExitCode, HsmctlError, UsageError
from hsmctl.base.marks import Mark
from hsmctl.base.output_files import PUBLIC_KEY, SIGNATURE, STANDARD_OUTPUT, FileKind, check_outputs, write_output
from hsmctl.base.scale import NagiosState
from hsmctl.base.secret import Prompt, PromptKind
from hsmctl.base.text_file import decode_text, read_bytes
from hsmctl.cli.output import USUAL
from hsmctl.cli.parameters import Completed, OutputPath
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Shared, passphrase_file_option, verb
from hsmctl.cli.view import MonitoringResult, Page, View
from hsmctl.posture.commands.check import document, posture_checks, posture_timeout
from hsmctl.posture.io.html_report import html_report
from hsmctl.posture.io.pdf import pdf
from hsmctl.posture.posture import PostureOptions

_FORMATS = (".html", ".pdf")
_SIGNING_RECORD = "report-signed"
_MOST_BYTES = 256 * 1024 * 1024
_HTML_REPORT_START = rb"<!DOCTYPE html>.{0,500}<title>CloudHSM security posture"
"""Matches the beginning of an earlier HTML report. A new report may replace only a file that matches this or `_PDF`."""
_PDF = rb"%PDF-1\.\d\n%\xf0\x9f\x96\xa4"  # WeasyPrint's mark; the title is compressed
_REPORT = FileKind(earlier=_HTML_REPORT_START + b"|" + _PDF, failure=UsageError)
_SIGNED_REPORT = replace(_REPORT, beside={".sig": SIGNATURE, ".pem": PUBLIC_KEY})


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureReportWritten:
    """The answer of `posture report`. The last three fields are None if the report is not signed."""

    file: str
    says: str
    """The totals of the report in one line."""
    signature: str | None
    """The file with the signature."""
    public_key: str | None
    """The file with the key that verifies it."""
    key_sha256: str | None
    """The public key's fingerprint, which the signer sends to the recipient over a separate channel."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PostureReportVerified:
    """The answer of `posture verify`: whether the report is unchanged since it was signed."""

    file: str
    valid: bool
    key_sha256: str
    """The fingerprint of the key that was used."""
    key_came_along: bool
    """Whether the key came with the report, so that its fingerprint must be compared with the signer's."""
    key_is_known: bool = True
    """Whether the key was given with --key, or the journal has recorded it. If not, anybody may have signed."""


def _take_format_or_file(ctx: click.Context, _: click.Parameter, value: str | None) -> None:
    """Handle `-o`: its value is an output format as in every command, or else the report's file, as with `--out`."""
    if value in USUAL:
        ctx.ensure_object(Session).typed["output"] = value
    elif value is not None:
        ctx.default_map = {"file": value}


@verb(
    "report",
    "hsmctl -c prod posture report --out report.html",
    "hsmctl -c prod posture report --out report.html --sign auditor.pem",
    "hsmctl -c prod posture report --out report.html --sign 'pkcs11:token=audit;object=report'",
)
@click.argument("clusters", type=Completed("cluster"), nargs=-1, metavar="[CLUSTER]...")
@click.option(
    "--out",
    "file",
    metavar="FILE",
    type=OutputPath(_REPORT),
    required=True,
    help="File: .html or .pdf.",
)
@click.option("--sign", "key", metavar="KEY", help="RSA or EC key to sign with: PEM file or PKCS#11 URI.")
@click.option(
    "-o",
    "--output",
    cls=Shared,
    metavar="FORMAT",
    expose_value=False,
    is_eager=True,
    callback=_take_format_or_file,
    help="Output format: table, wide, json, jsonl, name. A file name means the same as --out.",
)
@passphrase_file_option
@posture_timeout
def report(session: Session, clusters: tuple[str, ...], file: Path, key: str | None) -> int:
    """Write an audit report with the result, evidence and fix for every rule.

    The signature goes to FILE.sig, the key that verifies it to FILE.pem. Exit code as posture check.
    """
    if file != STANDARD_OUTPUT and file.suffix.lower() not in _FORMATS:
        raise UsageError(str(file), "a report is a .html or .pdf file", "--out report.html")
    kind = _REPORT if key is None else _SIGNED_REPORT
    check_outputs((file, kind))
    results = posture_checks(session).check(PostureOptions(ids=clusters))
    data = html_report(session.out.runnable(results)).encode()
    if file.suffix.lower() == ".pdf":
        data = pdf(data.decode())
    signature = None if key is None else _sign_report(session, data, key)
    write_output(file, kind, data)
    answer = document(results)
    written = PostureReportWritten(
        file=str(file),
        says=answer.says,
        signature=str(_companion_file(file, ".sig")) if signature else None,
        public_key=str(_companion_file(file, ".pem")) if signature else None,
        key_sha256=signature.fingerprint if signature else None,
    )
    if signature:
        write_output(_companion_file(file, ".sig"), SIGNATURE, signature.signature)
        write_output(_companion_file(file, ".pem"), PUBLIC_KEY, signature.public_key.encode())
    warnings = _record_signer(session, signature.fingerprint) if signature else ()
    return session.show(WRITTEN, written, region=results.region, code=answer.exit, warnings=warnings)


@verb(
    "verify",
    "hsmctl posture verify report.html",
    "hsmctl posture verify report.html --key signer.pem",
    checks=True,
    rare=True,
)
@click.argument("file", type=click.Path(path_type=Path))
@click.option("--key", metavar="FILE", type=click.Path(path_type=Path), help="Public key. Default: FILE.pem.")
@click.option("--signature", metavar="FILE", type=click.Path(path_type=Path), help="Signature file. Default: FILE.sig.")
def verify(session: Session, file: Path, key: Path | None, signature: Path | None) -> int:
    """Check that a report has not been changed since it was signed. Exit code 1: it has.

    Exit code 6: the key is not given with --key, and the journal has not recorded it. Whoever changes a report can
    sign it again with another key.

    The same with OpenSSL: openssl dgst -sha256 -verify report.html.pem -signature report.html.sig report.html
    """
    from hsmctl.posture.io.detached_signature import is_signed_by, key_fingerprint

    key_file = key or _companion_file(file, ".pem")
    public_key = decode_text(_read_file(key_file), str(key_file))
    valid = is_signed_by(public_key, _read_file(signature or _companion_file(file, ".sig")), _read_file(file))
    fingerprint = key_fingerprint(public_key)
    shown = PostureReportVerified(
        file=str(file),
        valid=valid,
        key_sha256=fingerprint,
        key_came_along=key is None,
        key_is_known=key is not None or _is_recorded_signer(session, fingerprint),
    )
    code = ExitCode.OK if shown.key_is_known else ExitCode.PARTIAL
    return session.show_local(VERIFIED, shown, code=code if valid else ExitCode.NO)


def _record_signer(session: Session, fingerprint: str) -> tuple[str, ...]:
    """Write the signing key to the journal, and return a warning if that fails, as for an auditor who may only read."""
    try:
        session.connection.journal.append(_SIGNING_RECORD, {"what": "report signed", "signer": fingerprint})
    except HsmctlError as error:
        return (f"the journal has not recorded the signing key, so verifying the report needs --key: {error}",)
    return ()


def _is_recorded_signer(session: Session, fingerprint: str) -> bool:
    """Return whether the journal says that this key has signed a report or a manifest; False if it cannot be read."""
    try:
        records = session.state_connection.journal.summary().records_of(_SIGNING_RECORD, "manifest-signed")
    except HsmctlError:
        return False
    return any(record.get("signer") == fingerprint for record in records)


@dataclass(frozen=True, slots=True)
class _ReportSignature:
    signature: bytes
    public_key: str
    fingerprint: str


def _sign_report(session: Session, data: bytes, key: str) -> _ReportSignature:
    """Sign the report with a key in a file or on a token.

    Raises:
        HsmctlError: the key cannot be used.
    """
    from hsmctl.key.admin_login.signing_keys import SigningKeyOpener
    from hsmctl.posture.io.detached_signature import key_fingerprint

    signing_key = session.connection.use(SigningKeyOpener).open(
        key,
        lambda: session.connection.logins.secret_for_change(Prompt(PromptKind.PASSPHRASE, key), None),
        for_hsm=False,
    )
    return _ReportSignature(
        signing_key.sign_document(data), signing_key.public_key, key_fingerprint(signing_key.public_key)
    )


def _companion_file(file: Path, suffix: str) -> Path:
    """Return the path of the report with a further suffix, such as `report.html.sig`."""
    return file.with_name(file.name + suffix)


def _read_file(file: Path) -> bytes:
    try:
        return read_bytes(file, _MOST_BYTES)
    except OSError as error:
        raise UsageError(str(file), error.strerror or str(error), "give the file that the signer sent") from error


def _written_lines(shown: PostureReportWritten, _: Page) -> Iterator[str]:
    yield f"wrote {shown.file}: {shown.says}"
    if shown.signature:
        yield f"  signature {shown.signature}, key {shown.public_key}"
        yield f"  send the key's fingerprint to the recipient over a separate channel: SHA-256 {shown.key_sha256}"


def _verdict(shown: PostureReportVerified) -> str:
    if shown.valid and not shown.key_is_known:
        return f"the signer of {shown.file} was not checked: it only matches the key that came with it"
    if shown.valid:
        return f"{shown.file} has a valid signature"
    return f"{shown.file} has an invalid signature: it was modified, or signed with a different key"


def _verified_lines(shown: PostureReportVerified, _: Page) -> Iterator[str]:
    mark = Mark.PROVED if shown.key_is_known else Mark.UNREADABLE
    yield f"{(mark if shown.valid else Mark.BAD).glyph} {_verdict(shown)}"
    if shown.valid and not shown.key_is_known:
        yield f"  Get the key from the signer, or confirm its SHA-256 with the signer: {shown.key_sha256}"
        yield "  next: " + Command("posture verify", shown.file, cluster=None, options={"--key": Blank("FILE")})


def _verified_check(shown: PostureReportVerified) -> MonitoringResult:
    level = NagiosState.OK if shown.key_is_known else NagiosState.UNKNOWN
    return MonitoringResult(level=level if shown.valid else NagiosState.CRITICAL, says=_verdict(shown), figures={})


WRITTEN: View[PostureReportWritten] = View(
    schema="posture.report@1", document=PostureReportWritten, lines=_written_lines, names=lambda shown: [shown.file]
)
VERIFIED: View[PostureReportVerified] = View(
    schema="posture.verify@1",
    document=PostureReportVerified,
    lines=_verified_lines,
    names=lambda shown: [shown.file] if shown.valid and shown.key_is_known else [],
    check=_verified_check,
)
