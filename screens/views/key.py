"""The keys of a cluster as one replica lists them, and details of the selected key."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import ClassVar

from hsmctl.screens.state.background_threads import call
from hsmctl.screens.state.command import ArgumentKind, UiCommand
from hsmctl.screens.state.command_list import COPY, DESCRIBE, FILTER, HELP, LINE, SYNC
from hsmctl.screens.state.context_session import ContextSession
from hsmctl.screens.state.hints import ui_hint
from hsmctl.screens.views.base_screen import Description
from hsmctl.screens.views.cluster_screen import ClusterBaseScreen
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import fact_lines, note_lines
from hsmctl.screens.widgets.facts import Fact, error_details, error_lines
from hsmctl.screens.widgets.glyph import Spans, TextRole, role, sign
from hsmctl.screens.widgets.table import Table
from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.findings import Severity
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import age
from hsmctl.key.keys import Listing
from hsmctl.key.rules.lint import lint
from hsmctl.key.rules.lint_rules import Violation
from hsmctl.token.rules.key import Identity, Key, MaterialKind, text
from hsmctl.token.rules.pkcs11_uri import Uri, exact_uris


def _form(verb: str, says: str, *, changes: bool = True, key: str = "") -> UiCommand:
    """Make the command that opens the form of `hsmctl key VERB`."""
    return UiCommand(name=verb, help=says, form=("key", verb), changes=changes, key=key)


GENERATE = _form("generate", "create a key for one purpose")
MARK = UiCommand(name="mark", help="mark or unmark the selected key, and go to the next", key="space")
MARK_ALL = UiCommand(name="mark_all", help="mark all keys shown, or unmark them", key="asterisk,m")
EXPORT = _form("export", "write a public key or a certificate to a file", changes=False)
SIGN = _form("sign", "sign a file with this key", changes=False)
VERIFY = _form("verify", "verify a signature with this key", changes=False)
KEYS = (
    MARK,
    MARK_ALL,
    GENERATE,
    _form("import", "import a key or a certificate from a file"),
    EXPORT,
    _form("wrap", "export this key, encrypted (wrapped) with another key"),
    _form("unwrap", "import a wrapped key"),
    _form("copy", "copy the marked keys, or this one, to another token")._replace(name="copy_keys"),
    SIGN,
    VERIFY,
    _form("mac", "compute the MAC of a file with this key", changes=False),
    _form("encrypt", "encrypt a file with this key", changes=False),
    _form("decrypt", "decrypt a file with this key", changes=False),
    _form("derive", "derive a secret from this key"),
    _form("csr", "create a certificate signing request for this key", changes=False),
    _form("selfsign", "create a self-signed certificate for this key", changes=False),
    _form("issue", "issue a certificate for a request with this CA key", changes=False),
    _form("set", "change attributes of this key"),
    _form("rename", "change the label of this key"),
    _form("rotate", "create a new key that replaces this one"),
    _form("disable", "disable the marked keys, or this one"),
    _form("enable", "enable the marked keys, or this one"),
    _form("delete", "delete the marked keys, or this one"),
)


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


_READING = (((f"{Mark.PENDING.glyph} reading the keys from an HSM", TextRole.ACCENT),),)
_NO_KEY = (
    (("This user can see no key.", TextRole.STRONG),),
    (("A crypto user sees its own keys, those shared with it, and public keys.", TextRole.MUTED),),
    ((":generate aes --label NAME", TextRole.ACCENT), ("  creates one", TextRole.MUTED)),
)


_TOLD = 6
"""Number of keys that a form names; the others are counted."""
SEVERE = (Severity.HIGH, Severity.MEDIUM, Severity.LOW)
SEVERITIES = {Severity.HIGH: Mark.BAD, Severity.MEDIUM: Mark.ATTENTION, Severity.LOW: Mark.ATTRIBUTES}
"""The symbol of each severity."""


class KeyScreen(ClusterBaseScreen):
    """The list of keys."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterBaseScreen.commands, *KEYS)
    reload_seconds = 120.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (DESCRIBE, MARK, COPY, SYNC, FILTER, LINE, HELP)

    def __init__(self, session: ContextSession, cluster: Cluster) -> None:
        self._listing: Listing | None = None
        self._error: HsmctlError | None = None
        self._asking = False
        self._findings: Mapping[Identity, tuple[Violation, ...]] = {}
        self.keys_table: Table[Key] = Table(self._columns(), lambda key: key.identity, id="keys", empty=_READING)
        super().__init__(session, cluster, self.keys_table)

    @property
    def data_time(self) -> datetime | None:
        """When the keys were listed."""
        return self._listing.inventory.taken_at if self._listing else None

    @property
    def reloads_by_itself(self) -> bool:
        """Not after a login was refused or a password was not entered."""
        return not isinstance(self._error, Denied | UsageError)

    @property
    def selected_id(self) -> str | None:
        """The label of the selected key."""
        key = self.keys_table.current
        return str(key.identity) if key else None

    def on_mount(self) -> None:
        """List the keys."""
        super().on_mount()
        self.verdict.draw(lambda _: [((" ", TextRole.PLAIN), *self._source())])
        self.ask_keys()

    def describe(self, width: int) -> Description | None:
        """Details of the selected key, or the error."""
        key = self.keys_table.current
        if key:
            return str(key.identity), fact_lines(self._facts(key), width)
        return error_details(self._error) if self._error else None

    def action_refresh(self) -> None:
        """List the keys again."""
        self.ask_keys()

    def reload(self) -> None:
        """List the keys again."""
        self.ask_keys()

    def action_mark(self) -> None:
        """Mark or unmark the selected key, and go to the next."""
        if self.keys_table.current:
            self.keys_table.mark([self.keys_table.current])
            self.keys_table.action_move(1)
            self.verdict.refresh()

    def action_mark_all(self) -> None:
        """Mark all keys shown, or unmark them if all are marked."""
        self.keys_table.mark(self.keys_table.rows.shown)
        self.verdict.refresh()

    @property
    def chosen(self) -> tuple[Key, ...]:
        """The marked keys, or the selected one."""
        current = self.keys_table.current
        return self.keys_table.marked_items or ((current,) if current else ())

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the cluster and the chosen keys."""
        known, field = dict(super().form_values(form) or {}), form.field("keys") or form.field("key")
        if field is None:
            return known
        if not self.chosen or (len(self.chosen) > 1 and not field.several):
            self.warn(f"{form.path[-1]} takes one key" if self.chosen else "no key is selected")
            return None
        known[field.name] = tuple(
            map(exact_uris(self.keys_table.rows.items) if form.changes else _pair_uri, self.chosen)
        )
        return known | ({"terms": ()} if form.field("terms") else {})

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the listed keys for completion, too."""
        if takes is ArgumentKind.KEY and self._listing:
            return sorted({str(key.identity) for key in self._listing.inventory.keys})
        if takes is ArgumentKind.KEY_ID and self._listing:
            return sorted({key.identity.key_id.hex() for key in self._listing.inventory.keys if key.identity.key_id})
        return super().arguments(takes)

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the chosen keys in the form."""
        if not (form.field("keys") or form.field("key")):
            return ()
        more = len(self.chosen) - _TOLD
        lines = [
            ((f"  {key.identity.object_class}  ", TextRole.MUTED), (str(key.identity), TextRole.STRONG))
            for key in self.chosen[:_TOLD]
        ]
        return [*lines, *(((("  ", TextRole.PLAIN), (f"and {more:,} more", TextRole.STRONG)),) if more > 0 else ())]

    @work(group="keys", exclusive=True)
    async def ask_keys(self) -> None:
        """List the keys in the background; the old list stays until the new one arrives."""
        self._asking = True
        self._redraw()
        try:
            self._listing, self._error = await self.session.keys(self.cluster), None
            self._findings, ordered = await call(partial(_judged, self._listing.inventory.keys))
            self.keys_table.set_empty_text(_NO_KEY)
            self.keys_table.show(ordered)
        except HsmctlError as error:
            self._error = error
            self.keys_table.set_empty_text(error_lines(error, self.size.width))
        finally:
            self._asking = False
            self._redraw()

    def _redraw(self) -> None:
        self.verdict.refresh()
        self.update_header()

    def _source(self) -> Spans:
        """Which replica listed the keys, as which user, and when."""
        pending: Spans = (sign(Mark.PENDING), (" loading", TextRole.ACCENT)) if self._asking else ()
        if self._listing is None:
            unread: Spans = (
                (sign(Mark.UNREADABLE), (" the keys could not be read", TextRole.BAD)) if self._error else ()
            )
            return pending or unread
        failed: Spans = (sign(Mark.UNREADABLE), (f" refresh failed, d shows details: {self._error}", TextRole.BAD))
        inventory = self._listing.inventory
        total = f" of {inventory.total:,}" if inventory.total is not None else ""
        when = age(self.session.connection.clock.now(), inventory.taken_at)
        seen = f"{len(inventory.keys):,}{total} objects as {inventory.user}"
        words = f"{seen} on {self._listing.replica.name}, {when} old"
        picked = len(self.keys_table.marked_items)
        marked: Spans = ((f"   • {picked:,} marked", TextRole.ACCENT),) if picked else ()
        read: Spans = (sign(Mark.REPORTED), (f" {words}", TextRole.PLAIN), *self._lint())
        return *(failed if self._error else read), *marked, ("  ", TextRole.PLAIN), *pending

    def _lint(self) -> Spans:
        """How many keys break a lint rule, by severity."""
        worst = Counter(found[0].rule.severity for found in self._findings.values())
        counts = ((SEVERITIES[each], worst[each]) for each in SEVERE if worst[each])
        told = [(f" {mark.glyph} {count:,}", role(mark)) for mark, count in counts]
        return (("   lint", TextRole.MUTED), *told) if told else ()

    def _detail(self, room: Size) -> list[Spans]:
        key = self.keys_table.current
        if key is None:
            return []
        lines: list[Spans] = []
        for each in self._findings.get(key.identity, ()):
            rule, says = finding_fact(each)
            lines += note_lines(sign(SEVERITIES[each.rule.severity]), f"{rule}  {says}", room.width)
        told = fact_lines(key_facts(key), room.width)
        gap: list[Spans] = [()] if lines and len(lines) + len(told) < room.height else []
        return [*lines, *gap, *told]

    def _facts(self, key: Key) -> Iterable[Fact]:
        """Broken lint rules and facts of a key."""
        yield from map(finding_fact, self._findings.get(key.identity, ()))
        yield from key_facts(key)

    def _columns(self) -> tuple[TableColumn[Key], ...]:
        """The columns. They read the current findings each time they are drawn."""

        def found(key: Key) -> tuple[Violation, ...]:
            return self._findings.get(key.identity, ())

        def drawn(key: Key) -> Spans:
            worst = next(iter(found(key)), None)
            return (sign(SEVERITIES[worst.rule.severity]), (f" {_rules(found(key))}", TextRole.PLAIN)) if worst else ()

        lint = TableColumn(
            heading=("LINT",),
            text=lambda key: _rules(found(key)),
            draw=drawn,
            sort_key=lambda key: [SEVERE.index(each.rule.severity) for each in found(key)] or [len(SEVERE)],
            width=7,
            grows=True,
        )
        return (*KEY_COLUMNS[:3], lint, *KEY_COLUMNS[3:])


def _order(key: Key) -> tuple[bytes, str, bytes]:
    return key.identity.label, key.identity.object_class, key.identity.key_id


def _judged(keys: Sequence[Key]) -> tuple[Mapping[Identity, tuple[Violation, ...]], Sequence[Key]]:
    """Return the lint findings of each key, and the keys sorted by severity, then by name."""
    found: dict[Identity, tuple[Violation, ...]] = {}
    for finding in lint(keys):
        found[finding.key.identity] = (*found.get(finding.key.identity, ()), finding)
    return found, sorted(keys, key=lambda key: (_severity(found.get(key.identity, ())), *_order(key)))


def _severity(found: Sequence[Violation]) -> int:
    """Return the worst severity as a number; beyond the last one if there is no finding."""
    return min((SEVERE.index(each.rule.severity) for each in found), default=len(SEVERE))


def _rules(found: Sequence[Violation]) -> str:
    """Return the id of the worst broken rule, and how many more there are."""
    rules = list(dict.fromkeys(finding.rule.rule_id for finding in found))
    return "".join(rules[:1]) + (f" +{len(rules) - 1}" if len(rules) > 1 else "")


def _pair_uri(key: Key) -> str:
    """Return a URI without the object class, so that a command can take the half of a key pair that it needs."""
    return str(Uri(label=key.identity.label, key_id=key.identity.key_id))
