"""Builds the detail pane of the Keys tab: a key's problems and their fixes, then its attributes."""

import shlex
from collections.abc import Callable, Iterator
from textwrap import wrap

from hsmctl.base.marks import Mark
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import is_uneven
from hsmctl.key.rules.lint_rules import Violation
from hsmctl.screens.state.content.key_rows import KeyGroupRow
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.detail import heading, note_lines
from hsmctl.screens.widgets.facts import Fact, finding_lines, muted_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, sign
from hsmctl.token.rules.key import Key, MaterialKind, ObjectClass, text
from hsmctl.token.rules.pkcs11_uri import uri_to_type

MATERIALS = {
    MaterialKind.PUBLIC: "Public key SHA-256",
    MaterialKind.MODULUS: "Modulus SHA-256",
    MaterialKind.CHECK_VALUE: "Check value (24 bits)",
}
"""The heading for each kind of key digest."""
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
"""For each lint rule, the title of its fix and the UI command that applies it."""


def lint_fix(violation: Violation) -> tuple[str, str]:
    """Return the title of a violation's fix and the UI command that applies it.

    Both are empty if there is none. KY-09 has a fix only if the key is shared with too many users. `{use}` becomes the
    use to turn off, for a key that combines two conflicting uses.
    """
    rule = violation.rule.rule_id
    if rule not in _FIXES or (rule == "KY-09" and not violation.is_overshared):
        return "", ""
    key = shlex.quote(uri_to_type(violation.key.identity, violation.fingerprint))
    if violation.shares_id:
        return "Give it another id", f"set {key}"
    use = violation.surplus_use
    return _FIXES[rule][0].format(use=use), _FIXES[rule][1].format(key=key, use=use)


def key_lines(
    row: KeyGroupRow, width: int, runnable: Callable[[str], str], *, checked: str, no_report: str
) -> list[Spans]:
    """Return the detail pane's lines for a key or key pair.

    Pressing `f` runs only one fix, so only the first problem shows a fix's title.

    Args:
        runnable: Adds the context's options to the commands in a text, so that they work in a shell.
        checked: The time of the sync check, as text; empty if it is not known.
        no_report: The text for the Access section if cloudhsm-cli has not reported the key; empty omits the section.
    """
    key = row.key
    report = row.reports[0]
    sync = row.sync
    if sync.source:
        source = ", ".join(filter(None, (sync.source, checked)))
    else:
        source = "Press c to check now"
    lines: list[Spans] = []
    if sync.differs:
        lines += finding_lines(sync.mark, sync.says, f"{source}. Do not delete any copy.", width, fix="Next step")
    for index, violation in enumerate(row.violations):
        fix, _ = lint_fix(violation)
        says = f"{capital(violation.rule.why)}."
        if not fix:
            says += " Next: " + runnable(violation.fix)
        if index > 0 or sync.differs:
            fix = ""  # pressing `f` runs only the first problem's fix
        title = f"This key {violation.saw}"
        lines += finding_lines(Mark.ATTENTION, title, says, width, fix=fix)
    if row.violations:
        lines += [((" ", TextRole.PLAIN), *keycap("w", "Accept with a reason")), ()]
    if row.accepted:
        lines.append(heading("Accepted"))
        for waived in row.accepted:
            lines += muted_lines(f"{capital(waived.says)}: {waived.waiver.terms}", width)
        lines.append(())
    lines += section(_KINDS.get(row.kind, capital(row.kind)), _general_facts(row), width)
    if report:
        lines += section("Access", _access_facts(report), width)
    elif no_report:
        lines += [heading("Access"), *muted_lines(runnable(no_report), width), ()]
    if key.identity.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE):
        lines += section("Protection", _protection_facts(key), width)
    if sync.says and not sync.differs:
        lines += [
            heading("Sync"),
            *note_lines(sign(sync.mark), runnable(sync.says), width),
            *muted_lines(source, width, 3),
            (),
        ]
    materials = [half.material for half in reversed(row.halves) if half.material]
    if materials:
        material = next((material for material in materials if material.kind is MaterialKind.PUBLIC), materials[0])
        line_length = 39 if width > 40 else 19
        parts = wrap(material.digest.hex(" ", -2), line_length)
        lines += [heading(MATERIALS[material.kind]), *(((f" {part}", TextRole.PLAIN),) for part in parts)]
    return lines


def _general_facts(row: KeyGroupRow) -> Iterator[Fact]:
    key = row.key
    public = row.group.public
    yield "Type", key.algorithm
    without_use = "none" if key.key_type else ""
    yield "Usage", ", ".join(row.uses) or (without_use)
    yield "ID", key.identity.key_id.hex()
    for half, report in zip(row.halves, row.reports, strict=True):
        if not report:
            continue
        if not public:
            yield "Reference", report.reference
        elif half is key:
            yield "Private", report.reference
        else:
            yield "Public", report.reference
    for half in public:
        if half.identity.label != key.identity.label:
            yield "Public label", text(half.identity.label)
    yield "Paired by", row.group.joined_by or ""


def _access_facts(report: ReportedKey) -> Iterator[Fact]:
    """Yield a key's owners, the users it is shared with, and the approvals needed to use or manage it."""
    users = []
    for user, coverage in sorted(report.shared.items()):
        if not is_uneven(coverage):
            users.append(user)
        else:
            users.append(f"{user} (on some HSMs)")
    to_use = "unknown" if report.use_quorum is None else report.use_quorum
    to_manage = "unknown" if report.manage_quorum is None else report.manage_quorum
    yield "Owner", ", ".join(report.owners)
    yield "Shared with", ", ".join(users) or "nobody"
    if to_use or to_manage:
        yield "Quorum", f"to use: {to_use}, to manage: {to_manage}"
    else:
        yield "Quorum", "not required"


def _protection_facts(key: Key) -> Iterator[Fact]:
    def attribute_text(name: str, true: str = "yes", false: str = "no") -> str:
        if name in key.unknown:
            return "not reported"
        if name in key.attributes:
            return true
        return false

    yield (
        "Extractable",
        attribute_text("extractable", attribute_text("wrap_with_trusted", "only by trusted keys", "yes")),
    )
    yield "Sensitive", attribute_text("sensitive")
    if "trusted" in key.attributes:
        yield "Trusted", "yes"
    yield "Modifiable", attribute_text("modifiable")
    yield "Origin", attribute_text("local", "generated on the HSM", "imported or derived")
