"""The Keys tab: the keys of a cluster or a PKCS#11 token, one row for each key or key pair, worst first.

The keys, their owners and their sharing come from the session's newest listing by `cloudhsm-cli`, the *reports*. Each
sync check renews them. The screen itself reads the PKCS#11 library, which alone has certificates and data objects.

The `hsmctl key` commands open as forms, filled in with the *chosen* keys: the rows *marked* with the space bar, or else
the row under the cursor. The class `Mark` and `row.mark` have nothing to do with that; they are a row's status symbol.
"""

from collections.abc import Callable, Hashable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta
from functools import partial
from typing import ClassVar

from textual import work
from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, HsmctlError, UsageError
from hsmctl.base.fix import Fix
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.progress import Activity, record_activity
from hsmctl.base.row_filter import Filter, FilterTerm
from hsmctl.base.shell_lines import posix_line
from hsmctl.base.text_format import and_more, clock_time, pluralize
from hsmctl.key.finding.all_users import visible_keys
from hsmctl.key.finding.listing import ReplicaListing
from hsmctl.key.finding.partial_listing import keys_so_far
from hsmctl.key.rules.key_conditions import (
    PROPERTIES,
    KeyFacts,
    parse_condition,
    unknown_conditions,
    unreported_attributes,
)
from hsmctl.screens.frame.base_screen import token_values
from hsmctl.screens.frame.cluster_screen import ClusterOrTokenScreen
from hsmctl.screens.frame.data_screen import Description
from hsmctl.screens.frame.own_data import OwnData, missing_host_fix
from hsmctl.screens.frame.unavailable_command import read_line, why_refused
from hsmctl.screens.state.background.asking import NotAsked
from hsmctl.screens.state.background.background_threads import call
from hsmctl.screens.state.commands.command import ArgumentKind, UiCommand, form_command, report_command, shows_cluster
from hsmctl.screens.state.commands.command_list import CHECK, DESCRIBE, FILTER, FIX, SYNC
from hsmctl.screens.state.commands.key_actions import NEEDED_USES, why_unfit_for
from hsmctl.screens.state.commands.shared_forms import MECHANISMS, TEST_TOKEN
from hsmctl.screens.state.content.key_rows import (
    KeyGroupRow,
    KeyRows,
    key_rows,
    keys_seen_by,
    list_keys,
    list_token_keys,
    read_reports,
    rows_so_far,
)
from hsmctl.screens.state.facts.cli_listing import CliListing, count_gaps
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.facts.sync_check import CheckOptions
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
)
from hsmctl.screens.views.key.details import key_lines, lint_fix
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.column import TableColumn, wrap_beside
from hsmctl.screens.widgets.facts import section, status_line
from hsmctl.screens.widgets.glyph import SPACE, Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.table import RowProperties, Table
from hsmctl.status.rules.problem import Problem
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.key import Key, text
from hsmctl.token.rules.pkcs11_uri import exact_uris, pair_uri


def _key_command(verb: str, says: str, *, changes: bool = True, key: str = "", label: str = "") -> UiCommand:
    """Make the command that opens the form of `hsmctl key VERB`."""
    return UiCommand(name=verb, help=says, form=("key", verb), changes=changes, key=key, label=label)


GENERATE = _key_command("generate", "create a key for one purpose", key="plus")
IMPORT = _key_command("import", "import a key or a certificate from a file", key="i")
USE = UiCommand(name="use", help="sign, encrypt or do anything else that this key allows", key="U")
ROTATE = _key_command("rotate", "create a new key that replaces this one", key="T")
DISABLE = _key_command("disable", "disable the marked keys, or this one", key="D")
DELETE = _key_command("delete", "delete the marked keys, or this one", key="ctrl+d")
ACCEPT = UiCommand(name="accept", help="accept the advice on this key, with a reason and an end date", key="w")
MARK = UiCommand(name="mark", help="mark or unmark the selected key, and go to the next", key="space")
MARK_ALL = UiCommand(name="mark_all", help="mark all keys shown, or unmark them", key="asterisk,m")
EXPORT = _key_command("export", "save a public key or certificate, or wrap a secret key", changes=False, key="E")
WRAP = _key_command("wrap", "export this key, encrypted with another key")
SIGN = _key_command("sign", "sign a file with this key", changes=False)
VERIFY = _key_command("verify", "verify a signature with this key", changes=False)
KEYS = (
    MARK,
    MARK_ALL,
    GENERATE,
    USE,
    ACCEPT,
    IMPORT,
    EXPORT,
    WRAP,
    _key_command("unwrap", "import a wrapped key"),
    _key_command("copy", "copy the marked keys, or this one, to another cluster or token")._replace(name="copy_keys"),
    SIGN,
    VERIFY,
    _key_command("mac", "compute the MAC of a file with this key", changes=False, label="compute MAC"),
    _key_command("encrypt", "encrypt a file with this key", changes=False),
    _key_command("decrypt", "decrypt a file with this key", changes=False),
    _key_command("derive", "derive a secret from this key"),
    _key_command("csr", "create a certificate signing request for this key", changes=False, label="create CSR"),
    _key_command("selfsign", "create a self-signed certificate for this key", changes=False, label="self-sign"),
    _key_command(
        "issue", "issue a certificate for a request with this CA key", changes=False, label="issue certificate"
    ),
    _key_command("set", "change attributes of this key", label="set attributes"),
    _key_command("rename", "change the label of this key"),
    _key_command("share", "let other crypto users use the marked keys, or this one")._replace(available=shows_cluster),
    _key_command("unshare", "stop sharing the marked keys, or this one")._replace(available=shows_cluster),
    ROTATE,
    DISABLE,
    _key_command("enable", "enable the marked keys, or this one"),
    DELETE,
    form_command("import_certificate", "store a certificate, or renew a stored one", "key", "cert", "import")._replace(
        aliases=("renew", "renewal")
    ),
    form_command(
        "export_certificate", "write the certificate of this key to a file", "key", "cert", "export", changes=False
    ),
    form_command(
        "data_key",
        "create a data key, encrypted with this key",
        "key",
        "data-key",
        "generate",
        changes=False,
        label="generate data key",
    ),
    form_command("decrypt_data_key", "decrypt a data key with this key", "key", "data-key", "decrypt", changes=False),
    form_command(
        "inventory", "count the objects by type, or export them as CSV or CBOM", "key", "inventory", changes=False
    ),
)
REPORTS = (
    report_command("public_values", "show the attributes and public values of this key", "key", "show"),
    report_command("certificates", "list the stored certificates and their expiry", "key", "cert", "list"),
    report_command(
        "lint", "list what is weak, unsafe, old or shared too widely", "key", "lint", label="check key rules"
    ),
    MECHANISMS,
)
_STORE_CERTIFICATE = ("key", "cert", "import")
"""The form that imports a certificate. It is not given the selected key, because the certificate may belong to another
key or to none."""
_VERBS_FOR_WHOLE_PAIR = ("disable", "enable", "delete")
"""The commands that act on both the private and the public key of a pair."""
_MAX_NAMED_KEYS = 6
"""Number of keys that a form names; the others are counted."""
_NEVER_SHOWN = 10_000
"""A `from_width` that no terminal reaches, for a column that only filters and saved files use."""
_NO_KEY = (
    (("This user can see no key.", TextRole.STRONG),),
    (("A crypto user sees its own keys, those shared with it, and public keys.", TextRole.MUTED),),
    keycap("+", "Generate a key"),
)
_NO_KEY_ON_TOKEN = (
    (("This token has no keys yet.", TextRole.STRONG),),
    (),
    (*keycap("+", "Generate a key"), *keycap("i", "Import a key or certificate")),
)
_TALLY_GROUPS = (
    (Mark.BAD, "with problems", (Mark.BAD, Mark.DIFFERENT)),
    (Mark.ATTENTION, "with warnings", (Mark.ATTENTION, Mark.ATTRIBUTES, Mark.PARTIAL)),
    (Mark.UNPROVEN, "not checked", (Mark.UNPROVEN, Mark.UNREADABLE)),
    (Mark.PENDING, "being copied", (Mark.PENDING,)),
)
"""The counts in the banner: each one's symbol, its label, and the row marks that it includes."""
_KINDS = {"secret": "secret key", "private": "private key", "public": "public key", "data": "data object"}


def _name_cell(row: KeyGroupRow) -> Spans:
    if row.mark.tone is Tone.GOOD and row.is_disabled:
        return ((f"– {row.key.identity}", TextRole.MUTED),)
    return sign(row.mark), (f" {row.key.identity}", TextRole.PLAIN)


def _status_cell(row: KeyGroupRow) -> Spans:
    """Return the STATUS cell. It is empty for a healthy key, because the banner covers those."""
    if row.mark.tone is Tone.GOOD:
        return ()
    return ((row.status, role(row.mark)),)


def _row_id(row: KeyGroupRow) -> Hashable:
    """Return the value by which the cursor and the marks find a row again.

    The owner is included only for a foreign key. That of any other key becomes known later, with the reports, and must
    not change the row's identity.
    """
    digest = row.key.material.digest if row.key.material else None  # whichever listing it is from
    return row.key.identity, digest, row.owner if row.is_foreign else ""


def _fingerprint(row: KeyGroupRow) -> str:
    if row.key.material:
        return row.key.material.digest[:4].hex()
    return ""


def _classes(row: KeyGroupRow) -> str:
    return " ".join((row.kind, *(half.identity.object_class for half in row.halves)))


def _broken_rules(row: KeyGroupRow) -> str:
    return " ".join(dict.fromkeys(violation.rule.rule_id for violation in row.violations))


def _optional_column(name: str, text: Callable[[KeyGroupRow], str], from_width: int) -> TableColumn[KeyGroupRow]:
    """Return a dimmed column that appears only if the table is at least `from_width` wide."""
    return TableColumn(heading=(name,), text=text, role=TextRole.MUTED, width=5, grows=True, from_width=from_width)


_COLUMNS: tuple[TableColumn[KeyGroupRow], ...] = (
    TableColumn(heading=("KEY",), text=lambda row: str(row.key.identity), draw=_name_cell, width=18, grows=True),
    TableColumn(heading=("TYPE",), text=lambda row: row.key.algorithm, width=8, grows=True),
    TableColumn(
        heading=("CLASS",),
        text=_classes,
        draw=lambda row: ((row.kind, TextRole.MUTED),),
        width=6,
        grows=True,
        from_width=66,
    ),
    TableColumn(
        heading=("USES",),
        text=lambda row: " ".join((*row.uses, *({"extractable"} & row.key.attributes))),
        draw=lambda row: ((row.usage, TextRole.PLAIN),),
        width=7,
        grows=True,
        from_width=66,
    ),
    _optional_column("OWNER", lambda row: row.owner, 100)._replace(measures_all=True),
    _optional_column("ID", lambda row: row.key.identity.key_id.hex(), 116),
    _optional_column("PRINT", _fingerprint, 150),
    TableColumn(
        heading=("STATUS",),
        text=lambda row: row.status,
        draw=_status_cell,
        sort_key=lambda row: rank(row.mark),
        width=6,
        grows=True,
        fills=True,
    ),
    _optional_column("LINT", _broken_rules, _NEVER_SHOWN),
)
_NARROW_WIDTHS = {"OWNER": 0, "CLASS": 76}
_COLUMNS_OF_SEVERAL_USERS = tuple(
    column._replace(from_width=_NARROW_WIDTHS.get(column.name, column.from_width)) for column in _COLUMNS
)
"""The columns if keys have different owners. OWNER then stays visible at any width."""
_RANDOM_COLUMNS = tuple(number for number, column in enumerate(_COLUMNS) if column.name in ("ID", "PRINT"))
"""The indexes of the hexadecimal columns, which a filter term can match by accident."""


def _filter_cells(row: KeyGroupRow) -> list[str]:
    """Return the texts that a filter matches when it marks keys.

    The first is the label alone, although the table shows the id as the name of a key without a label.
    """
    return [text(row.key.identity.label), *(column.text(row) for column in _COLUMNS[1:])]


def _rows_meeting(conditions: Sequence[FilterTerm], rows: Sequence[KeyGroupRow]) -> tuple[Sequence[KeyGroupRow], str]:
    """Return the rows that meet a filter's conditions, and a note about undecided rows.

    A row is undecided, and left out, if no condition is false but one needs a value that is not known.
    """
    try:
        tests = [parse_condition(condition) for condition in conditions]
    except UsageError as error:
        return (), error.why
    matching_rows = []
    unknown_names = []
    for row in rows:
        # None if a condition is false; else the names of the undecided ones, so empty if all hold.
        unknown = unknown_conditions(tests, KeyFacts(row.halves, row.reports[0], row.age))
        if unknown:
            unknown_names.append(unknown[0])
        elif unknown is not None:
            matching_rows.append(row)
    if unknown_names:
        return (
            matching_rows,
            f"{' or '.join(sorted({*unknown_names}))} unknown for {pluralize(len(unknown_names), 'key')}",
        )
    return matching_rows, ""


def _selected_by_text(row_filter: Filter, row: KeyGroupRow) -> bool:
    """Return whether a filter's text terms select a key.

    If the token does not report some attributes, the key must match both with and without them.
    """
    variants = [row]
    if unreported := unreported_attributes(row.key):
        key = replace(row.key, attributes=row.key.attributes | unreported)
        variants.append(row._replace(group=row.group._replace(key=key)))
    return all(row_filter.selects(_filter_cells(variant), _RANDOM_COLUMNS) for variant in variants)


class KeyScreen(ClusterOrTokenScreen):
    """The list of keys, with the details of the selected one beside it."""

    commands: ClassVar[tuple[UiCommand, ...]] = (*ClusterOrTokenScreen.commands, *KEYS, CHECK, *REPORTS, TEST_TOKEN)
    reload_logs_in = True
    reload_seconds = 120.0
    main_commands: ClassVar[tuple[UiCommand, ...]] = (GENERATE, USE, EXPORT, DESCRIBE, DELETE, IMPORT, FILTER)
    split = "-beside"
    own: OwnData[ReplicaListing]
    """Loads the listing in the background, and passes partial and complete results to the table."""

    def __init__(self, session: ContextSession, subject: Cluster | ShownToken) -> None:
        self._rows = KeyRows()
        self._row_sources: tuple[object, ...] = ()
        self._reports_error: HsmctlError | None = None
        self._reports_activity = Activity()
        self._asked_for: tuple[int, frozenset[Hashable]] | None = None
        """The epoch and the gaps for which cloudhsm-cli was asked. It is slow and logs in, so no timer asks again."""
        self._must_ask = False
        self.keys_table: Table[KeyGroupRow] = Table(_COLUMNS, _row_id, id="keys")
        self.keys_table.lists_targets = True
        self.keys_table.rows.properties = RowProperties(PROPERTIES, _rows_meeting)
        self.own = OwnData(
            self,
            "the keys",
            self._list_keys,
            show=self._show_listing,
            judge=self._verdict,
            show_part=self._show_partial_listing,
        )
        super().__init__(session, subject, self.keys_table)

    @property
    def reloads_by_itself(self) -> bool:
        """Whether to reload periodically. A refused login or a cancelled prompt stops that."""
        return isinstance(self.own.error, NotAsked) or not isinstance(self.own.error, Denied | UsageError)

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer. Without any key, these are the commands that create one."""
        row = self.keys_table.current
        if missing_host_fix(self):
            return (FIX._replace(label="add a client host"),)
        if row and row.violations:
            return FIX, ACCEPT, *self.main_commands
        if row and row.sync.differs:
            return FIX, *self.main_commands
        if self.keys_table.rows.items:
            return self.main_commands
        return GENERATE, IMPORT

    @property
    def problem(self) -> Problem | None:
        """Return the problem that names the selected key."""
        row = self.keys_table.current
        names = [str(half.identity) for half in row.halves] if row else []
        return next((problem for problem in self.subject_problems() if problem.about in names), None)

    @property
    def selected_fix(self) -> Fix:
        """Return the fix for the selected key. If reading keys needs a client host, the fix is to add one."""
        return missing_host_fix(self) or super().selected_fix

    @property
    def fix_label(self) -> str:
        """What `f` will do for the selected key."""
        row = self.keys_table.current
        if self.problem or row is None:
            return super().fix_label
        if row.sync.differs:
            return "Open Sync"
        if row.violations:
            title, _ = lint_fix(row.violations[0])
            return title or "Show the advice"
        return super().fix_label

    @property
    def selected_id(self) -> str | None:
        """Return the label of the selected key."""
        row = self.keys_table.current
        if row:
            return str(row.key.identity)
        return None

    @property
    def chosen(self) -> tuple[KeyGroupRow, ...]:
        """Return the marked rows, or the selected one."""
        if marked_rows := self.keys_table.marked_items:
            return marked_rows
        if self.keys_table.current:
            return (self.keys_table.current,)
        return ()

    @property
    def target_name(self) -> str | None:
        """Return the label of the chosen key, or the number of several."""
        rows = self.chosen
        if len(rows) > 1:
            return pluralize(len(rows), "marked key")
        return next((str(row.key.identity) for row in rows), None)

    def _why_no_target(self, verb: str, *, several: bool) -> str:
        """Return why `verb` cannot act on the chosen keys, or an empty string if it can.

        Args:
            several: Whether the command accepts more than one key.
        """
        if self.own.value is None and self._rows.rows:
            return "not all keys have been read, so a key may lack its other half"
        if hidden := self.keys_table.hidden_marks:
            return f"the filter hides {pluralize(hidden, 'marked key')}; esc removes the filter"
        if not self.chosen:
            return "no key is selected"
        if len(self.chosen) > 1 and not several:
            return f"{verb} takes one key"
        return ""

    @property
    def data_time(self) -> datetime | None:
        """Return when the keys were last listed."""
        reports = self._reports
        if reports and self.own.at:
            return max(reports.at, self.own.at)
        return self.own.at

    @property
    def _reports(self) -> CliListing | None:
        listing = self.own.value
        if listing is None or (self.cluster and not self.cluster.hsms):
            return None
        return self.fleet.key_listings.get(listing.replica.cluster_id)

    @property
    def _is_asking(self) -> bool:
        return any(worker.group == "reports" and not worker.is_finished for worker in self.workers)

    def tick(self) -> None:
        """Let the ticks of the rows age, too."""
        super().tick()
        if self.on_top:
            self.show()

    def show(self) -> None:
        """Rebuild the rows if one of their sources has changed or become old."""
        if self.own.value and not self.check.running and self._sources() != self._row_sources:
            self._rebuild_rows()

    def _sources(self) -> tuple[object, ...]:
        check = self.check.current
        return check.at, self._reports, self._are_reports_valid, self._key_problems(), check.judgement, check.coverage

    def _key_problems(self) -> KnownProblems:
        check = self.check.current
        reports = self._reports
        is_replaced = check.at is None or (check.report is None and reports is not None and reports.at > check.at)
        has_old_ticks = not is_replaced and self.session.is_check_old(self.cluster)
        return KnownProblems(self.subject_problems(), self.known_problems.is_old or has_old_ticks)

    @property
    def _are_reports_valid(self) -> bool:
        """Whether the reports still show that every HSM has a key. Otherwise they only give the owners."""
        reports = self._reports
        if reports is None or self.session.is_old(self.cluster, reports.at):
            return False
        return self._active_ids() <= reports.hsm_ids and count_gaps(self.subject_problems()) <= reports.gaps

    def _active_ids(self) -> frozenset[str]:
        return frozenset(hsm.hsm_id for hsm in self.cluster.active_hsms) if self.cluster else frozenset()

    def list_note(self, shown: int, total: int) -> str:
        """Return the note on the table's border: the number of marked rows, or of rows of each kind."""
        if marked_rows := self.keys_table.marked_items:
            return f"{len(marked_rows):,} marked · {super().list_note(shown, total)}"
        if shown < total:
            return super().list_note(shown, total)
        note = ", ".join(pluralize(count, _KINDS.get(kind, kind)) for kind, count in self._rows.kinds.most_common(3))
        return f"{note} (a pair is 2 keys)" if self._rows.kinds["pair"] else note

    def describe(self, width: int) -> Description | None:
        """Describe the selected key with all its attributes, or the error."""
        row = self.keys_table.current
        if row is None:
            return super().describe(width)
        halves = (
            (half.identity.object_class.removesuffix("-key"), " ".join(sorted(half.attributes))) for half in row.halves
        )
        return str(row.key.identity), [*self._detail(Size(width, 0)), (), *section("Attributes", halves, width)]

    def action_refresh(self) -> None:
        """List the keys again, also with cloudhsm-cli."""
        self._must_ask = True
        super().action_refresh()

    def action_check(self, arguments: str = "") -> None:
        """Run a sync check, with the options that were typed in `arguments`.

        A cluster's PKCS#11 token hides the individual HSMs. So if the context has both tokens and client hosts, and no
        options were typed, the check logs in with `cloudhsm-cli` (`--via login`) instead.
        """
        context = self.session.connection.context
        if self.cluster and context.tokens and context.clients and not arguments:
            self.check_everything(self.cluster, CheckOptions(via=EvidenceLevel.LOGIN))
        else:
            super().action_check(arguments)

    def action_mark(self) -> None:
        """Mark or unmark the selected key, and go to the next."""
        if self.keys_table.current:
            self.keys_table.mark([self.keys_table.current])
            self.keys_table.action_move(1)
            self.update_header()

    def action_mark_all(self) -> None:
        """Mark all keys that the filter shows, or unmark them if all are marked.

        Marked keys may be deleted next, so a key is skipped if it matches only by its id or fingerprint, or by an
        attribute that is not known.
        """
        rows = self.keys_table.rows
        if term := rows.unknown_column():
            self.warn(f"not marked: unknown column in {term}")
            return
        # While typing, owner: finds parts of names. For a change it is a condition, as on the command line.
        columns = ["" if name == "OWNER" else name for name in rows.names]
        row_filter = Filter.parse(rows.query, columns, PROPERTIES)
        selected, unknown = _rows_meeting(row_filter.conditions, rows.shown)
        if unknown:
            self.warn(f"not marked: {unknown}")
        if row_filter.terms:
            matching_count = len(selected)
            selected = [row for row in selected if _selected_by_text(row_filter, row)]
            if accidental_count := matching_count - len(selected):
                why = "matched only by id or fingerprint, or by an unknown attribute; filter with id:HEX"
                self.warn(f"not marked: {pluralize(accidental_count, 'key')} {why}")
        self.keys_table.mark(selected)
        self.update_header()

    def why_unfit(self, command: UiCommand) -> str:
        """Return why a command does not apply to the one chosen key, or an empty string if it does."""
        if len(self.chosen) != 1:
            return ""
        if command is ACCEPT and not self.chosen[0].violations:
            return "there is no advice on this key"
        return why_unfit_for(self.chosen[0], command.name)

    def fitting_command(self, command: UiCommand) -> UiCommand | None:
        """Return the command to run in place of `command`: exporting a secret key becomes wrapping it.

        If that key cannot be wrapped, show a warning and return None.
        """
        if command.form != EXPORT.form or [row.kind for row in self.chosen] != ["secret"]:
            return command
        if why := self.why_unfit(WRAP) or why_refused(WRAP, self):
            self.warn(f"cannot export it: {why}")
            return None
        return WRAP

    def action_use(self) -> None:
        """Open the menu of what the selected key can do."""
        if why := self._why_no_target("use", several=False):
            self.warn(why)
            return
        row = self.chosen[0]
        names = {WRAP.name, *(name for name, use in NEEDED_USES.items() if use in row.uses)}
        allowed = [name for name in names if not why_unfit_for(row, name)]
        if offers := [offer for offer in self.menu.offers() if offer.command.name in allowed]:
            self.menu.open(f"Use {row.key.identity}", offers)
        elif {"wrap", "unwrap"} & {*row.uses}:
            self.warn(f"{row.key.identity} only wraps other keys: select one and press U, or press . for Unwrap")
        else:
            self.warn(f"{row.key.identity} allows no use; if it was disabled, press . for Enable")

    def action_accept(self) -> None:
        """Ask for a waiver of the findings on the selected key."""
        from hsmctl.screens.views.key.accept import ask_to_accept

        if why := self._why_no_target(ACCEPT.name, several=False) or self.why_unfit(ACCEPT):
            self.warn(why)
        elif self.own.value:
            ask_to_accept(self, self.chosen[0], self.own.value.replica, self._rebuild_rows)

    async def action_fix(self) -> None:
        """Open the fix for the selected key, or for the worst problem."""
        row = self.keys_table.current
        if self.problem:
            await super().action_fix()
        elif row and row.sync.differs:
            self.action_go(SYNC.name)
        elif row and row.violations and self.chosen != (row,):
            self.warn(f"f fixes only {row.key.identity}; unmark the other keys first")
        elif row and row.violations:
            command, arguments = read_line(lint_fix(row.violations[0])[1], self.commands, self)
            if owner := self._other_owner(row):  # the token's own user may have a key of the same name
                arguments += posix_line(t" --crypto-user {owner}")
            if command is None:
                self.action_describe()
            elif why := why_refused(command, self):
                self.warn(why)
            else:
                await self.perform(command, arguments)
        else:
            await super().action_fix()

    def form_values(self, form: Form) -> FieldValues | None:
        """Return a form's initial values: the cluster, the listed token, the user and the chosen keys.

        Keys are named by URI, because a label can be doubled, or pass to another key while the form is open. None,
        after a warning, keeps the form closed.
        """
        values = dict(super().form_values(form) or {})
        listing = self.own.value
        if listing and listing.replica.is_implied:
            if form.field("source"):
                values["source"] = (listing.replica.name,)
        elif listing and len(self.session.tokens) > 1 and not self.session.conveniences.hsms_are_tokens:
            values |= token_values(form, listing.replica.name)
        field = form.field("keys") or form.field("key")
        if field is None or form.path == _STORE_CERTIFICATE:
            return values
        verb = form.path[-1]
        if why := self._why_no_target(verb, several=field.several):
            self.warn(why)
            return None
        user, *other_users = self._acting_users(form)
        if other_users:
            self.warn(f"the marked keys have different owners; {verb} takes the keys of one")
            return None
        if user:
            values["crypto_user"] = (user,)
        if verb in _VERBS_FOR_WHOLE_PAIR:
            keys = [half for row in self.chosen for half in row.halves]
        else:
            keys = [row.key for row in self.chosen]
        seen_keys = keys_seen_by(user, self._rows.rows)
        if form.changes:
            values[field.name] = tuple(map(exact_uris(seen_keys), keys))
        else:
            values[field.name] = tuple(pair_uri(row.halves, seen_keys) for row in self.chosen)
        # The keys are named one by one, so the form's search terms stay empty.
        if form.field("terms"):
            values["terms"] = ()
        return values

    def _other_owner(self, row: KeyGroupRow) -> str:
        """Return the owner of a key, unless that is the token's own user or unknown."""
        listing = self.own.value
        if listing is None or row.owner == listing.inventory.user.lower():
            return ""
        return row.owner

    def _acting_users(self, form: Form) -> set[str]:
        """Return the crypto users that a form's command must log in as to act on the chosen keys.

        An empty string stands for the token's own user, or the one that the operator types. Only its owner can change
        or wrap a key, so the owner is needed for `wrap` and for each command that makes a plan (`form.plans`). Any user
        that sees a key can use it, so other commands need the owner only for a foreign key.
        """
        if not form.field("crypto_user"):
            return {""}
        needs_owner = form.plans or form.path[-1] == "wrap"
        return {self._other_owner(row) if needs_owner or row.is_foreign else "" for row in self.chosen}

    def arguments(self, takes: ArgumentKind) -> Sequence[str]:
        """Offer the listed keys for completion, too."""
        if takes is ArgumentKind.KEY and self._rows.rows:
            return sorted({str(key.identity) for key in self._keys()})
        if takes is ArgumentKind.KEY_ID and self._rows.rows:
            return sorted({key.identity.key_id.hex() for key in self._keys() if key.identity.key_id})
        return super().arguments(takes)

    def form_subject(self, form: Form) -> Sequence[Spans]:
        """Name the chosen keys in the form."""
        if not (form.field("keys") or form.field("key")) or form.path == _STORE_CERTIFICATE:
            return ()
        more = len(self.chosen) - _MAX_NAMED_KEYS
        lines: list[Spans] = [
            (
                (f"  {row.key.identity}", TextRole.STRONG),
                (f"  {row.key.algorithm} {_KINDS.get(row.kind, row.kind)}", TextRole.MUTED),
            )
            for row in self.chosen[:_MAX_NAMED_KEYS]
        ]
        if more > 0:
            lines.append(((f"  {and_more(more)}", TextRole.STRONG),))
        if user := ", ".join(self._acting_users(form)):
            lines.append((("  Logs in as the owner, ", TextRole.MUTED), (user, TextRole.STRONG)))
        return lines

    def _keys(self) -> list[Key]:
        return [half for row in self._rows.rows for half in row.halves]

    async def _list_keys(self) -> ReplicaListing:
        connection = self.session.connection
        if isinstance(self._subject, ShownToken):
            ask = partial(list_token_keys, connection, self._subject.name)
        else:
            ask = partial(list_keys, connection, self.cluster or self._subject, self.check)
        return await call(ask)

    @work(group="rows", exclusive=True)
    async def _show_partial_listing(self, activity: Activity) -> None:
        """Show the keys that have arrived, from the library or else from cloudhsm-cli."""
        rows = await call(lambda: rows_so_far(keys_so_far(activity)))
        if self.own.value is None:
            self._rows = rows
            self.keys_table.show(rows.rows, _COLUMNS)
            self.verdict.update()

    def _show_listing(self, listing: ReplicaListing) -> None:
        """Show a complete listing, and read the reports of `cloudhsm-cli` again if they are outdated."""
        self._update_list_title(listing)
        self.session.opened_tokens.add(listing.replica.name)
        self._rebuild_rows()
        if listing.replica.cluster_id and (self._must_ask or self._needs_reports(listing)):
            self._must_ask = False
            self._read_reports(listing)

    def _needs_reports(self, listing: ReplicaListing) -> bool:
        """Return whether cloudhsm-cli must be asked, because no check has just done that."""
        epoch = self.session.epoch
        asked_epoch, asked_gaps = self._asked_for or (None, frozenset())
        if asked_epoch == epoch and count_gaps(self.subject_problems()) <= asked_gaps:
            return False
        reports = self._reports
        if reports is None or reports.epoch != epoch or self.check.is_overtaken or not self._are_reports_valid:
            return True
        is_due = self.session.connection.clock.now() - reports.at > timedelta(seconds=self.reload_seconds)
        return is_due or listing.inventory.user.lower() not in reports.listing.listed_by

    def _update_list_title(self, listing: ReplicaListing) -> None:
        users = self._rows.scope.listed_by if self._rows.scope else ()
        if len(users) > 1:
            title = f"Keys of {len(users)} crypto users"
        elif listing.inventory.user:
            title = f"Keys visible to {listing.inventory.user}"
        else:
            title = f"Keys on {listing.replica.name}"
        if listing.no_library:
            title += ", from cloudhsm-cli"
        self.list_panel.entitle(title)

    @work(group="reports", exclusive=True)
    async def _read_reports(self, listing: ReplicaListing) -> None:
        """Read owners and sharing with `cloudhsm-cli`, showing its progress, then rebuild the rows."""
        epoch = self.session.epoch
        gaps = count_gaps(self.subject_problems())
        hsm_ids = self._active_ids()
        self._asked_for = epoch, gaps
        self._reports_activity = Activity()
        progress_timer = self.set_interval(1.0, self.verdict.update)
        try:
            ask = partial(read_reports, self.session.connection, listing)
            with record_activity(self._reports_activity):
                reports = await call(ask)
        except HsmctlError as error:
            self._reports_error = error
        else:
            self._reports_error = None
            reports = reports._replace(epoch=epoch, gaps=gaps, hsm_ids=hsm_ids)
            self.session.share_keys(listing.replica.cluster_id, reports)
            if failures := reports.listing.scope.failures:
                self.warn(f"not all keys were listed: {'; '.join(failures)}")
        finally:
            progress_timer.stop()
        self._rebuild_rows()

    @work(group="rows", exclusive=True)
    async def _rebuild_rows(self) -> None:
        """Combine the listing, the reports, the sync check and the problems into the table's rows."""
        if self.own.value is None:
            return
        check = self.check.current
        reports = self._reports
        if reports and not self._are_reports_valid:
            reports = reports._replace(connected=0)
        self._row_sources = self._sources()
        problems = self._key_problems()
        build_rows = partial(key_rows, self.session.connection, self.cluster, self.own.value, check, reports, problems)
        try:
            self._rows = await call(build_rows)
        except HsmctlError as error:
            self.own.error = error
        if not self.own.error:
            self.keys_table.set_empty_text(_NO_KEY if self.cluster else _NO_KEY_ON_TOKEN)
        has_other_owners = any(map(self._other_owner, self._rows.rows))
        self.keys_table.show(self._rows.rows, _COLUMNS_OF_SEVERAL_USERS if has_other_owners else _COLUMNS)
        self._update_list_title(self.own.value)
        if reports or self._reports_error or not self.own.value.replica.cluster_id:
            self.keys_table.point_out_new_rows()
        self.verdict.update()
        self.update_header()
        self._repeat_contradicted_check(reports)

    def _repeat_contradicted_check(self, reports: CliListing | None) -> None:
        """Start another sync check if the reports contradict the last one, so that all tabs agree.

        After a refused login nothing is repeated, because wrong passwords lock the user.
        """
        check = self.check
        if not (self.cluster and reports and check.ended) or check.login_refused:
            return
        is_named = any(problem.sync_finding and problem.sync_finding.references for problem in self.subject_problems())
        if reports.at > check.ended and not is_named and any(row.sync.is_uneven for row in self._rows.rows):
            self.hsmctl_app.check(self.cluster)

    def _scope(self, listing: ReplicaListing) -> KeyScope:
        """Return whose keys the rows cover and how many keys that is, for the line below the banner.

        If the scope covers the keys of every crypto user (`complete`), its count is raised to that of the rows, which
        include keys that a sync check has found but the listed HSM lacks.
        """
        scope = self._rows.scope or visible_keys(listing).scope
        scope = scope or KeyScope.of(listing.inventory.key_count, (), (), listing.inventory.total_keys)
        kinds = self._rows.kinds
        shown_keys = kinds["secret"] + kinds["private"] + kinds["public"] + 2 * kinds["pair"]
        return replace(scope, listed_keys=max(scope.listed_keys, shown_keys)) if scope.complete else scope

    def _verdict(self, listing: ReplicaListing, width: int) -> list[Spans]:
        """Return the banner, and a line with the scope and the number of rows in each tally group."""
        rows = self._rows
        inventory = listing.inventory
        counts = [(mark, word, sum(rows.marks[row_mark] for row_mark in marks)) for mark, word, marks in _TALLY_GROUPS]
        (_, _, failed), (_, _, warned), (_, _, unchecked), (_, _, copying) = counts
        is_asking = self._is_asking
        holders = "HSMs" if self.cluster else "tokens"
        if rows.differing:
            sync_mark = Mark.ATTENTION if rows.marks[Mark.ATTRIBUTES] == rows.differing else Mark.BAD
            verdict = sync_mark, "not in sync", f"The {holders} differ in {pluralize(rows.differing, 'key')}"
        elif failed:
            verdict = Mark.BAD, "unresolved", f"An open problem names {pluralize(failed, 'key')}"
        elif warned:
            verdict = Mark.ATTENTION, "advice", f"{pluralize(warned, 'key')} could be safer; f fixes, w accepts"
        elif rows.rows and self.cluster is None:
            verdict = NO_FINDING, "passed", self._token_passed_text()
        elif rows.left_out and rows.left_out == len(rows.rows):
            verdict = Mark.UNPROVEN, "not compared", "A sync check compares only keys, and there are none"
        elif rows.left_out and rows.left_out == unchecked:
            says = f"Every HSM has these keys; {pluralize(rows.left_out, 'other object')} not compared"
            verdict = NO_FINDING, "passed", says
        elif unchecked and (self.check.running or is_asking):
            verdict = Mark.PENDING, "checking", "Checking that every HSM has every key"
        elif unchecked:
            verdict = Mark.UNPROVEN, "not checked", "Press c to check that every HSM has every key."
        elif copying:
            verdict = Mark.PENDING, "copying", f"AWS is still copying {pluralize(copying, 'new key')}"
        elif rows.rows:
            verdict = NO_FINDING, "passed", "Every HSM has these keys"
        elif inventory.keys:
            verdict = Mark.PENDING, "reading", "Reading the keys"
        else:
            verdict = Mark.UNPROVEN, "empty", "No keys"
        verdict = self.banner_verdict(verdict)
        tally = status_line((mark, f"{count:,} {word}") for mark, word, count in counts if count)
        scope = (SPACE, (self._scope(listing).line, TextRole.MUTED))
        if is_asking and (progress := self._reports_activity.slowest):
            scope = (SPACE, (f"cloudhsm-cli has {progress.with_estimate}", TextRole.MUTED))
        return [*verdict_lines(*verdict, width), *wrap_beside(scope, tally, width)]

    def _token_passed_text(self) -> str:
        says = "All passed the rules for keys"
        if self.check.running:
            return f"{says}; comparing the tokens"
        if len(self.session.tokens) > 1 and not self.check.complete:
            return f"{says}; c compares the tokens"
        return says

    def _detail(self, room: Size) -> list[Spans]:
        """Return the details of the selected key."""
        row = self.keys_table.current
        if row is None:
            return []
        reports = self._reports
        checked_at = row.sync.at or (reports.at if reports else None)
        if self._reports_error:
            no_report = f"Unknown: only cloudhsm-cli reports owners and sharing ({self._reports_error})"
        elif reports is None or self._is_asking:
            no_report = "Asking cloudhsm-cli" if self._asked_for else ""
        else:
            no_report = ""
            if row.key.key_type:
                no_report = "Unknown: cloudhsm-cli does not list this key"
        check_time_text = ""
        if checked_at:
            check_time_text = f"{clock_time(self.session.connection.clock.now(), checked_at)} UTC"
        return key_lines(row, room.width, self.runnable, checked=check_time_text, no_report=no_report)
