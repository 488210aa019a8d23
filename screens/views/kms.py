"""The screen of AWS KMS: the region's CloudHSM key stores with their keys, and keys with imported material.

Stores and keys share one table, so both are converted to `KmsLine` rows. The `hsmctl kms` commands open as forms that
are filled in from the selected row.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import ClassVar

from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.key_store import KEY_STORE_ERRORS, KeyStore, KeyStoreState
from hsmctl.base.evidence import Ok
from hsmctl.base.fix import NO_FIX, Fix
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import instant, pluralize
from hsmctl.kms.key_reading import KmsKeyReader
from hsmctl.kms.rules.key import KmsKey
from hsmctl.kms.rules.key_list import KmsKeyEntry, KmsKeyList
from hsmctl.kms.rules.store import FAILED, cause, next_command
from hsmctl.screens.frame.base_screen import BaseScreen
from hsmctl.screens.frame.fix import fix_title
from hsmctl.screens.frame.own_data import OwnData
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import UiCommand, form_command
from hsmctl.screens.state.commands.command_list import CHECK, COPY, FILTER, FIX, REFRESH
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.session.context_session import ContextSession
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
)
from hsmctl.screens.state.words.capitals import capital
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.detail import note_lines
from hsmctl.screens.widgets.facts import Fact, command_lines, finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, sign
from hsmctl.screens.widgets.table import Table


@dataclass(frozen=True, slots=True, kw_only=True)
class KmsLine:
    """One table row: a key store or a KMS key."""

    identity: str
    """The id of the key store, or the ARN of the key."""
    kind: str
    mark: Mark
    state: str
    note: str
    facts: Sequence[Fact]
    """The (label, value) pairs for the detail pane."""
    store: str
    """The name of the key store; empty for an imported key."""
    key: str = ""
    """The name of the key; empty for a key store."""
    problem: str = ""
    """What is wrong; empty if nothing is."""
    advice: str = ""
    """What to do about the problem, as a sentence."""
    fix: str = ""
    """The command that fixes the problem; empty if there is none."""

    @property
    def name(self) -> str:
        """The name of the key, or else of the key store."""
        return self.key or self.store


def kms_lines(stores: Sequence[KeyStore], entries: Sequence[KmsKeyEntry]) -> Iterator[KmsLine]:
    """Yield each key store followed by its keys, failed stores first, and then the imported keys.

    An entry without a `key` stands for a key in the cluster that has no KMS key, and gets no row.
    """
    keys = [_key_line(entry, entry.key) for entry in entries if entry.key]
    for store in sorted(stores, key=lambda store: (store.state != FAILED, store.name)):
        yield _store_line(store)
        yield from (line for line in keys if line.store == store.name)
    yield from (line for line in keys if not line.store)


def _store_line(store: KeyStore) -> KmsLine:
    known_error = KEY_STORE_ERRORS.get(store.error)
    problem = cause(store.error)
    if not problem and next_command(store):
        problem = f"the key store is {store.state.lower()}"
    advice = known_error.next if known_error else ""
    return KmsLine(
        identity=store.store_id,
        kind="key store",
        mark=KeyStoreState(store.state).mark,
        state=store.state,
        note=store.error or store.cluster_id,
        facts=_facts({"cluster": store.cluster_id, "ID": store.store_id}),
        problem=problem,
        advice=advice,
        fix=next_command(store),
        store=store.name,
    )


def _key_line(entry: KmsKeyEntry, key: KmsKey) -> KmsLine:
    times = {"created": key.created, "expires": key.expires, "deletion": key.deletion}
    facts = {
        "type": f"{key.spec}, {key.usage}",
        "material": entry.store and f"not compared with {key.cluster_id}; :kms_compare does",
        **{name: instant(time) for name, time in times.items() if time},
        "about": key.description,
        "ARN": key.arn,
    }
    kind = "key" if entry.store else "imported"
    if entry.deletion_date:
        note = f"ends {entry.deletion_date}"
    else:
        note = entry.problem or key.description
    return KmsLine(
        identity=key.arn,
        kind=kind,
        mark=entry.mark,
        state=key.state,
        note=note,
        facts=_facts(facts),
        store=entry.store or "",
        key=key.name,
        problem=entry.problem or "",
        fix=entry.fix or "",
    )


def _facts(values: Mapping[str, object]) -> Sequence[Fact]:
    return [(name, str(value)) for name, value in values.items() if value]


def _state_cell(line: KmsLine) -> Spans:
    return sign(line.mark), (f" {line.state}", TextRole.PLAIN)


def _indented_name(line: KmsLine) -> str:
    if line.store and line.key:
        return f"  {line.name}"
    return line.name


COLUMNS: tuple[TableColumn[KmsLine], ...] = (
    TableColumn(heading=("NAME",), text=_indented_name, width=22, grows=True),
    TableColumn(heading=("KIND",), text=lambda line: line.kind, role=TextRole.MUTED, width=9),
    TableColumn(heading=("STATE",), text=lambda line: line.state, draw=_state_cell, width=17),
    TableColumn(heading=("NOTE",), text=lambda line: line.note, role=TextRole.MUTED, width=20, fills=True),
)


_NO_KEY_STORE_LINES: tuple[Spans, ...] = (
    (("No key store and no imported key was found.", TextRole.STRONG),),
    ((":preflight_store", TextRole.ACCENT), ("  checks whether a cluster can have a key store", TextRole.MUTED)),
)


def _kms_command(name: str, help_text: str, *path: str, changes: bool = True, label: str = "") -> UiCommand:
    return form_command(name, help_text, "kms", *path, changes=changes, label=label)


KMS_FORMS = (
    _kms_command(
        "check_store", "check the key store's cluster against the requirements", "store", "show", changes=False
    ),
    _kms_command("repair_store", "repair the key store", "store", "repair"),
    _kms_command("connect_store", "connect the key store", "store", "connect"),
    _kms_command("disconnect_store", "disconnect the key store", "store", "disconnect"),
    _kms_command(
        "preflight_store",
        "check whether a cluster can have a key store",
        "store",
        "preflight",
        changes=False,
        label="check cluster",
    ),
    _kms_command("create_store", "create a key store", "store", "create"),
    _kms_command("delete_store", "delete the key store", "store", "delete"),
    _kms_command(
        "kms_compare",
        "find missing and orphaned keys in the key store's cluster",
        "key",
        "list",
        changes=False,
        label="compare keys",
    ),
    _kms_command("kms_usage", "show who uses the KMS key", "key", "usage", changes=False, label="show key usage"),
    _kms_command("kms_create", "create a KMS key in the key store", "key", "create", label="create key"),
    _kms_command("kms_import", "import a key of an HSM into KMS", "key", "import", label="import key"),
    _kms_command("kms_enable", "enable the KMS key", "key", "enable", label="enable key"),
    _kms_command("kms_disable", "disable the KMS key", "key", "disable", label="disable key"),
    _kms_command("kms_delete", "schedule the deletion of the KMS key", "key", "delete", label="delete key"),
    _kms_command("kms_undelete", "cancel the deletion of the KMS key", "key", "undelete", label="undelete key"),
)


class KmsScreen(BaseScreen):
    """Key stores and KMS keys. It is not about one cluster, because a key store can outlive its cluster."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*BaseScreen.commands, *KMS_FORMS, CHECK)
    has_verdict = True
    main_commands: ClassVar[tuple[UiCommand, ...]] = (FIX, COPY, REFRESH, FILTER)
    own: OwnData[KmsKeyList]
    """The screen's background read. It calls `_read_stores_and_keys`, keeps the result as `value`, fills the table with
    `_show_rows`, and draws the banner above the table with `_verdict`."""

    def __init__(self, session: ContextSession) -> None:
        self._stores: Sequence[KeyStore] = ()
        self.lines: Table[KmsLine] = Table(COLUMNS, lambda line: line.identity, id="kms")
        self.own = OwnData(
            self,
            "KMS",
            self._read_stores_and_keys,
            show=self._show_rows,
            judge=self._verdict,
            empty=_NO_KEY_STORE_LINES,
        )
        super().__init__(session, self.lines)

    @property
    def selected_id(self) -> str | None:
        """Return the id of the selected key store, or the ARN of the key."""
        return self.lines.current.identity if self.lines.current else None

    @property
    def row_name(self) -> str | None:
        """Return the name of the selected key store or key."""
        return self.lines.current.name if self.lines.current else None

    @property
    def detail_title(self) -> str:
        """Return the name of the selected key store or key."""
        return self.row_name or "Details"

    @property
    def selected_fix(self) -> Fix:
        """Return the fix of the selected key store or key."""
        line = self.lines.current
        if line:
            return Fix.from_hint(line.fix)
        return NO_FIX

    def form_values(self, form: Form) -> FieldValues | None:
        """Fill in the selected key store and key, in those fields that the form has.

        `compare` sets the flag --compare of `kms key list`, with which that command looks for missing and orphaned
        keys.
        """
        line = self.lines.current
        values = {}
        if line:
            values = {"store": line.store, "kms_key": line.key, "compare": "yes"}
        return {name: (value,) for name, value in values.items() if value and form.field(name)}

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the key store or key that the form is about."""
        values = self.form_values(form) or {}
        return [((f"  {values[name][0]}", TextRole.STRONG),) for name in ("store", "kms_key") if name in values]

    async def _read_stores_and_keys(self) -> KmsKeyList:
        """Read and show the key stores, then return the keys, which take longer and need more permissions.

        The stores are also shared with the other screens. The epoch, a counter of changes, lets the session drop them
        if they are outdated by then.
        """
        connection = self.session.connection
        epoch = self.session.epoch
        self._stores = await call(lambda: connection.key_stores.all())
        for cluster in self.session.fleet.clusters or ():
            self.session.share(cluster, epoch, stores=Ok(self._stores))
        self._show_rows(self.own.value)
        return await call(lambda: connection.use(KmsKeyReader).list(self._stores, imported=True))

    def show(self) -> None:
        """Read the keys again if a newer status has other key stores."""
        facts = self.fleet.facts(next(iter(self.fleet.clusters or ()), None))
        if not (facts and isinstance(facts.stores, Ok) and self.own.at and facts.at > self.own.at):
            return
        if facts.stores.value != self._stores and not self.busy:
            self._stores = facts.stores.value
            self._show_rows(self.own.value)
            self.reload()

    def _show_rows(self, keys: KmsKeyList | None) -> None:
        entries = keys.entries if keys else ()
        self.lines.show(list(kms_lines(self._stores, entries)))
        if keys:
            self.lines.point_out_new_rows()

    def _verdict(self, keys: KmsKeyList, width: int) -> Iterator[Spans]:
        """Yield the banner: the numbers of stores, keys and problems, and what could not be read."""
        problem_marks = [line.mark for line in self.lines.rows.items if line.mark in (Mark.BAD, Mark.ATTENTION)]
        counts = f"{pluralize(len(self._stores), 'key store')}, {pluralize(len(keys.entries), 'KMS key')}"
        if problem_marks:
            word = "failed" if Mark.BAD in problem_marks else "warning"
            yield from verdict_lines(
                min(problem_marks, key=rank), word, f"{pluralize(len(problem_marks), 'problem')} in {counts}", width
            )
        elif keys.unknown:
            yield from verdict_lines(Mark.UNREADABLE, "incomplete", counts, width)
        else:
            word = "healthy" if self.lines.rows.items else "not used"
            yield from verdict_lines(*self.banner_verdict((NO_FINDING, word, counts)), width)
        for unknown in keys.unknown:
            yield from note_lines(sign(Mark.UNREADABLE), unknown, width)

    def _detail(self, room: Size) -> list[Spans]:
        """Return the detail pane of the selected row: its problem, its fix and its facts."""
        line = self.lines.current
        width = room.width
        if line is None:
            return []
        fix = fix_title(self.selected_fix)
        lines: list[Spans] = []
        if line.problem:
            lines += finding_lines(line.mark, capital(line.problem), capital(line.advice), width, fix=fix)
        if not fix:
            lines += command_lines((line.fix,), width)
        return [*lines, *section("", line.facts, width)]
