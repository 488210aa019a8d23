"""All facts about a key, as names and values and as columns."""

from __future__ import annotations

from collections.abc import Iterable

from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import Fact
from hsmctl.screens.widgets.glyph import TextRole

from hsmctl.key.rules.lint_rules import Violation
from hsmctl.token.rules.key import Key, MaterialKind, text

_USES = ("extractable", "encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "derive")
"""Attributes shown in a column: whether a key can be exported, and what it can do."""


MATERIALS = {
    MaterialKind.PUBLIC: "public key",
    MaterialKind.MODULUS: "modulus",
    MaterialKind.CHECK_VALUE: "check value (24 bits)",
}
"""Sources of a fingerprint, in words."""


def finding_fact(finding: Violation) -> Fact:
    """Return a broken lint rule and how to fix it."""
    return finding.rule.rule_id, f"{finding.saw}; {ui_hint(finding.rule.fix)}"


def key_facts(key: Key) -> Iterable[Fact]:
    """Return the facts that the listing contains. Text from the token is made printable."""
    yield "label", text(key.identity.label)
    yield "id", key.identity.key_id.hex()
    yield "class", str(key.identity.object_class)
    yield "type", key.algorithm
    yield "attributes", " ".join(sorted(key.attributes))
    yield "fingerprint", f"{key.material.digest.hex()}" if key.material else "none; this object cannot be compared"
    yield "computed from", MATERIALS[key.material.kind] if key.material else ""


def _uses(key: Key) -> str:
    return " ".join(name for name in _USES if name in key.attributes)


def _fingerprint(key: Key) -> str:
    return key.material.digest[:4].hex() if key.material else "–"


KEY_COLUMNS: tuple[TableColumn[Key], ...] = (
    TableColumn(heading=("KEY",), text=lambda key: str(key.identity), role=TextRole.STRONG, width=20, grows=True),
    TableColumn(
        heading=("CLASS",), text=lambda key: str(key.identity.object_class), width=10, grows=True, from_width=70
    ),
    TableColumn(heading=("TYPE",), text=lambda key: key.algorithm, width=9, grows=True),
    TableColumn(
        heading=("ID",),
        text=lambda key: key.identity.key_id.hex(),
        role=TextRole.MUTED,
        width=8,
        grows=True,
        from_width=100,
    ),
    TableColumn(heading=("USES",), text=_uses, role=TextRole.MUTED, width=16, grows=True),
    TableColumn(heading=("PRINT",), text=_fingerprint, role=TextRole.MUTED, width=8, from_width=100),
)
