"""Summarizes the results of `key` commands for the terminal UI.

After a form has run a command, `app/forms.py` passes the command's result document to `key_result`. The returned
`ResultSummary` has a headline that says what happened, and facts as pairs of name and value. The UI shows it instead of
the command's text output.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

from hsmctl.app.form_fields import ResultSummary
from hsmctl.app.key_reports import inventory_summary, lint_summary
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import pluralize
from hsmctl.key.commands.access_options import sharing_lines
from hsmctl.key.commands.data_key import DataKeyFiles
from hsmctl.key.commands.derive import KeyDerived
from hsmctl.key.commands.file_output import DataMade, KeyWritten
from hsmctl.key.commands.generate import KeyMade, coverage_lines
from hsmctl.key.commands.import_export import ImportedKey
from hsmctl.key.commands.inventory_output import KeyInventory
from hsmctl.key.commands.issue_output import CertificateWritten
from hsmctl.key.commands.key_table import KeyRow
from hsmctl.key.commands.lint_output import KeyLint
from hsmctl.key.commands.sign import SignatureChecked, SignatureMade
from hsmctl.token.rules.key import MaterialKind, ObjectClass, text
from hsmctl.token.rules.key_name import name_in_result
from hsmctl.token.rules.key_purpose import USES


def key_result(verb: str, document: object) -> ResultSummary | None:
    """Return the summary of a key command's result; None for a list, or for a text to copy such as a PEM.

    Args:
        verb: The last word of the command, such as `unwrap`.
    """
    if isinstance(document, KeyLint):
        return lint_summary(document)
    if isinstance(document, KeyInventory):
        return inventory_summary(document)
    if isinstance(document, DataKeyFiles):
        return _data_key(document, is_new=verb == "generate")
    if isinstance(document, KeyMade):
        return _summarize_new_key("Created", document.keys, document)
    if isinstance(document, ImportedKey):
        return _summarize_import(document, is_unwrapped=verb == "unwrap")
    if isinstance(document, KeyDerived) and document.made:
        summary = _summarize_new_key("Derived", [document.made], document)
        return replace(summary, facts=(*summary.facts, ("Derived with", f"{document.algorithm} from {document.key}")))
    if isinstance(document, SignatureChecked):
        return _summarize_verification(document)
    return _summarize_written_file(document)


def _summarize_new_key(
    action: str, keys: Sequence[KeyRow], document: KeyMade | ImportedKey | KeyDerived
) -> ResultSummary:
    """Return the summary of a key that was created, imported or derived.

    Its notes say whether the key has reached every HSM and, except for a derived key, with whom it is shared.

    Args:
        action: The first word of the headline, such as "Created".
        keys: The new objects, such as both halves of a pair. The first gives the label, type and ID.
    """
    key = keys[0]
    fingerprint_label = "Check value" if key.fingerprint_kind == MaterialKind.CHECK_VALUE else "Fingerprint"
    facts = (
        ("Type", key.algorithm),
        ("Objects", ", ".join(row.object_class.replace("-", " ") for row in keys)),
        ("Usage", ", ".join(use for use in USES if any(use in row.attributes for row in keys))),
        ("Extractable", _extractable_text(keys)),
        ("ID", key.key_id.hex()),
        (fingerprint_label, (key.fingerprint or b"").hex()),
        ("Present on", ", ".join(document.seen_on)),
    )
    notes = coverage_lines(document.missing_on, document.coverage)
    if not isinstance(document, KeyDerived):
        notes += sharing_lines(document.sharing)
    return ResultSummary(headline=f"{action} {key.label}", facts=facts, notes=notes)


def _extractable_text(keys: Sequence[KeyRow]) -> str:
    """Return yes or no for a secret or private key; empty if there are only public objects."""
    secrets = [row for row in keys if row.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE)]
    if not secrets:
        return ""
    return "yes" if "extractable" in secrets[0].attributes else "no"


def _summarize_import(imported: ImportedKey, *, is_unwrapped: bool) -> ResultSummary:
    summary = _summarize_new_key("Imported", [imported.key, *imported.certificates], imported)
    notes = list(summary.notes)
    if is_unwrapped and imported.key.fingerprint:
        notes.append("Compare these facts with those of the original key.")
    elif is_unwrapped:
        notes.append("It has no check value to compare with that of the original key.")
    return replace(summary, facts=(*summary.facts, ("Source", imported.source)), notes=notes)


def _summarize_verification(verification: SignatureChecked) -> ResultSummary:
    facts = (("Key", name_in_result(verification.key)), ("Reason", verification.why or ""))
    if verification.fits:
        return ResultSummary(mark=Mark.PROVED, headline="The signature is valid", facts=facts)
    return ResultSummary(mark=Mark.BAD, headline="The signature is not valid", facts=facts)


def _data_key(files: DataKeyFiles, *, is_new: bool) -> ResultSummary:
    facts = [("Protected by", name_in_result(files.key)), ("Encrypted key", str(Path(files.encrypted).absolute()))]
    notes = []
    if files.plaintext:
        facts.append(("Plain key", str(Path(files.plaintext).absolute())))
        notes.append(f"{Mark.ATTENTION.glyph} Delete the plain key after use.")
    action = "Created" if is_new else "Decrypted"
    return ResultSummary(headline=f"{action} a {files.bits}-bit data key", facts=facts, notes=notes)


def _summarize_written_file(document: object) -> ResultSummary | None:
    """Return the summary of a result that was saved to a file; None for any other result."""
    if not isinstance(document, SignatureMade | KeyWritten | DataMade | KeyDerived | CertificateWritten):
        return None
    public_text = document.text if isinstance(document, KeyWritten | CertificateWritten) else None
    if not (document.written_to or public_text):
        return None
    facts = [("Key", name_in_result(document.key))]
    if isinstance(document, SignatureMade):
        facts += [("Algorithm", f"{document.algorithm} {document.hash}".strip().upper()), ("Made on", document.replica)]
    elif isinstance(document, CertificateWritten):
        certificate = document.certificate
        facts += [
            ("Purpose", " and ".join(document.purposes)),
            ("Subject", text(certificate.subject.encode())),
            ("Names", text(", ".join(document.names).encode())),
            ("Issuer", text(certificate.issuer.encode())),
            ("Serial", certificate.serial),
            ("Valid until", certificate.not_after[:10]),
        ]
    elif isinstance(document, KeyWritten):
        facts += [("Other keys", ", ".join(document.other_keys)), ("Format", document.format)]
        facts.append(("Size", pluralize(document.bytes, "byte")))
    else:
        facts += [("Algorithm", document.algorithm.upper()), ("Size", pluralize(document.bytes, "byte"))]
    if not document.written_to:
        return ResultSummary(headline="Ready to copy or save", facts=facts, document=public_text or "")
    path = Path(document.written_to).absolute()
    return ResultSummary(headline=f"Saved {path.name}", facts=(*facts, ("Folder", str(path.parent))))
