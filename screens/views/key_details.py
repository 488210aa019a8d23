"""The details of a key or key pair: what is wrong and its fix, then its facts in sections."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from textwrap import wrap

from hsmctl.screens.state.capitals import capital
from hsmctl.screens.state.key_rows import KeyRow, lint_mark
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import Fact, finding_lines, muted_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign

from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL
from hsmctl.key.rules.lint_rules import Violation
from hsmctl.token.rules.key import Key, MaterialKind, ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import uri_to_type

MATERIALS = {
    MaterialKind.PUBLIC: "Public key SHA-256",
    MaterialKind.MODULUS: "Modulus SHA-256",
    MaterialKind.CHECK_VALUE: "Check value (24 bits)",
}
_KINDS = {"pair": "Key pair", "secret": "Secret key", "private": "Private key", "public": "Public key"}
_FIXES = {
    "KY-01": ("Make it non-extractable", "set {key} extractable=false"),
    "KY-02": ("Generate a new key", "generate"),
    "KY-03": ("Allow only trusted keys", "set {key} wrap_with_trusted=true"),
    "KY-04": ("Make it non-extractable", "set {key} extractable=false"),
    "KY-05": ("Generate a new key", "generate"),
    "KY-06": ("Turn off {use}", "set {key} {use}=false"),
    "KY-07": ("Rotate to a new key", "rotate {key}"),
    "KY-08": ("Rename it", "rename {key}"),
    "KY-09": ("Stop sharing it", "unshare {key}"),
}


def lint_fix(violation: Violation) -> tuple[str, str]:
    """Return the title and the `:` line of a finding's fix; empty if the UI has none."""
    rule = violation.rule.rule_id
    if rule not in _FIXES or (rule == "KY-09" and "unshare" not in violation.step):
        return "", ""
    key, use = shlex.quote(uri_to_type(violation.key.identity, violation.fingerprint)), violation.saw.split()[-1]
    return _FIXES[rule][0].format(use=use), _FIXES[rule][1].format(key=key, use=use)


def key_lines(row: KeyRow, width: int, *, checked: str, no_report: str) -> list[Spans]:
    """Show a row in full. `checked` is the age of the check; `no_report` says why owners are not known."""
    key, report, sync = row.key, row.reports[0], row.sync
    source = ", ".join(filter(None, (sync.source, checked))) if sync.source else "Press c to check now"
    lines: list[Spans] = []
    if sync.differs:
        lines += finding_lines(sync.mark, sync.says, f"{source}. Do not delete any copy.", width, fix="Open Sync")
    for index, each in enumerate(row.violations):
        fix = "" if index or sync.differs else lint_fix(each)[0]
        says = f"{capital(each.rule.why)}." + ("" if lint_fix(each)[0] else f" Next: {each.fix}")
        lines += finding_lines(lint_mark(each), f"This key {each.saw}", says, width, fix=fix, note=each.rule.rule_id)
    lines += section(_KINDS.get(row.kind, capital(row.kind)), _facts(row), width)
    if report:
        lines += section("Access", _access(report), width)
    elif no_report:
        lines += [heading("Access"), *muted_lines(no_report, width), ()]
    if key.identity.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE):
        lines += section("Protection", _protection(key), width)
    if not sync.differs:
        lines += [heading("Sync"), *note_lines(sign(sync.mark), sync.says, width), *muted_lines(source, width, 3), ()]
    materials = [half.material for half in reversed(row.halves) if half.material]
    if material := next((each for each in materials if each.kind is MaterialKind.PUBLIC), next(iter(materials), None)):
        parts = wrap(material.digest.hex(" ", -2), 39 if width > 40 else 19)
        lines += [heading(MATERIALS[material.kind]), *(((f" {part}", TextRole.PLAIN),) for part in parts)]
    return lines


def _facts(row: KeyRow) -> Iterator[Fact]:
    key, public = row.key, row.group.public
    yield "Type", key.algorithm
    yield "Usage", ", ".join(row.uses) or ("none" if key.key_type else "")
    yield "ID", key.identity.key_id.hex()
    for half, report in zip(row.halves, row.reports, strict=True):
        if report:
            yield ("Private" if half is key else "Public") if public else "Reference", report.reference
    for half in public:
        yield "Public label", text(half.identity.label) if half.identity.label != key.identity.label else ""
    yield "Paired by", row.group.joined_by or ""


def _access(report: ReportedKey) -> Iterator[Fact]:
    users = (user + " (on some HSMs)" * (coverage != FULL) for user, coverage in sorted(report.shared.items()))
    use, manage = ("unknown" if each is None else each for each in (report.use_quorum, report.manage_quorum))
    yield "Owner", ", ".join(report.owners)
    yield "Shared with", ", ".join(users) or "nobody"
    yield "Quorum", f"to use: {use}, to manage: {manage}" if use or manage else "not required"


def _protection(key: Key) -> Iterator[Fact]:
    def word(name: str, true: str = "yes", false: str = "no") -> str:
        return "not reported" if name in key.unknown else true if name in key.attributes else false

    yield "Extractable", word("extractable", word("wrap_with_trusted", "only by trusted keys", "yes"))
    yield "Sensitive", word("sensitive")
    yield "Trusted", "yes" if "trusted" in key.attributes else ""
    yield "Modifiable", word("modifiable")
    yield "Origin", word("local", "generated on the HSM", "imported or derived")
