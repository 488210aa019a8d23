"""The screen that lists the PKCS#11 tokens of the open contexts and whether each can be reached.

A `ShownToken` is a token's entry in the configuration together with its context's session; its `identity` is (context
name, token name). Each token is read in the background, which logs in and yields `TokenFacts` such as its model and
serial. A token whose PIN must be typed is not read until the user opens its keys.

By identity, `_facts.outcomes` has the last result of each token (`Ok` or `Failed`), and `_facts.awaited` the tokens
that are being read.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial
from typing import ClassVar

from textual.geometry import Size

from hsmctl.app.form_fields import FieldValues, Form
from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Denied, HsmctlError
from hsmctl.base.evidence import Failed, Ok, value_or
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.settings import Context
from hsmctl.base.settings.hints import FILE, NAME, set_token
from hsmctl.base.text_format import pluralize
from hsmctl.screens.frame.command_runner import HandedOver
from hsmctl.screens.frame.overall_screen import OverallScreen
from hsmctl.screens.frame.row_data import RowData
from hsmctl.screens.state.commands.command import UiCommand, has_several_tokens
from hsmctl.screens.state.commands.command_list import CHECK, DESCRIBE, FILTER, KEY, OPEN, SYNC
from hsmctl.screens.state.commands.shared_forms import COMPARE, FAILED_LOGINS, MECHANISMS, RESET_LOGIN, TEST_TOKEN
from hsmctl.screens.state.content.token_reader import TokenReader
from hsmctl.screens.state.session.context_session import ContextSession, ShownToken
from hsmctl.screens.state.session.session_group import SessionGroup
from hsmctl.screens.state.words.hints import error_hint
from hsmctl.screens.state.words.shell_commands import for_shell
from hsmctl.screens.widgets.banner import verdict_lines
from hsmctl.screens.widgets.check_verdict import check_verdict, token_status
from hsmctl.screens.widgets.column import TableColumn
from hsmctl.screens.widgets.facts import Fact, finding_lines, section
from hsmctl.screens.widgets.glyph import Spans, TextRole, keycap, role, sign
from hsmctl.screens.widgets.table import Table
from hsmctl.token.rules.mechanism import TokenFacts

_MECHANISMS = MECHANISMS._replace(key="i")
_TEST = TEST_TOKEN._replace(key="T")
_COMPARE_ALL = CHECK._replace(
    label="check sync", help="check now that every token has every key", available=has_several_tokens
)


def _no_token_lines(context: Context) -> tuple[Spans, ...]:
    add_token = for_shell(set_token(NAME, module=FILE), context)
    return (
        (("The context has no PKCS#11 token.", TextRole.STRONG),),
        (("A cluster with a client host and a crypto user needs none: open its Keys.", TextRole.MUTED),),
        (("Add others in a shell, then start hsmctl again:", TextRole.MUTED),),
        (),
        (("  " + add_token, TextRole.ACCENT),),
    )


class TokensScreen(OverallScreen):
    """A row for each token."""

    commands: ClassVar[tuple[UiCommand, ...]] = (
        *OverallScreen.commands,
        _COMPARE_ALL,
        COMPARE,
        _MECHANISMS,
        _TEST,
        FAILED_LOGINS,
        RESET_LOGIN,
    )
    has_verdict = True
    reload_logs_in = True

    def __init__(self, sessions: SessionGroup) -> None:
        self._reader = TokenReader()
        self._facts: RowData[TokenFacts] = RowData(self)
        no_token = _no_token_lines(sessions.members[0].connection.context)
        self.tokens: Table[ShownToken] = Table(
            self._columns(sessions), lambda token: token.identity, id="tokens", empty=no_token
        )
        super().__init__(sessions, self.tokens)

    @property
    def token(self) -> ShownToken | None:
        """Return the selected token."""
        return self.tokens.current

    @property
    def cluster(self) -> Cluster | None:
        """Return the cluster that the selected token belongs to."""
        if self.token:
            return self.token.cluster
        return None

    @property
    def selected_id(self) -> str | None:
        """Return the name of the selected token."""
        if self.token:
            return self.token.name
        return None

    @property
    def data_time(self) -> datetime | None:
        """Return when the last token answered."""
        return self._facts.at

    @property
    def current_commands(self) -> tuple[UiCommand, ...]:
        """Return the commands for the footer."""
        if self.token is None:
            return ()
        return OPEN._replace(label="keys"), _COMPARE_ALL, _MECHANISMS, _TEST, DESCRIBE, FILTER

    @property
    def reloads_by_itself(self) -> bool:
        """Whether to reload periodically. A refused login stops that."""
        return not any(isinstance(error, Denied) for error in self.read_errors)

    def on_screen_resume(self) -> None:
        """Read the tokens that were not read yet; a PIN may have been typed meanwhile."""
        for token in self._sessions.tokens:
            is_known = token.identity in self._facts.outcomes or token.identity in self._facts.awaited
            if not is_known:
                self._read(token)
        self.show()

    @property
    def read_errors(self) -> Sequence[HsmctlError]:
        """Return why tokens could not be read."""
        return self._facts.errors

    def reload(self) -> None:
        """Read all tokens again."""
        for token in self._sessions.tokens:
            self._read(token)

    def show(self) -> None:
        """Show the tokens in the order of the configuration."""
        self.tokens.show(self._sessions.tokens)
        self.tokens.redraw()
        self.verdict.draw(self._verdict)
        self.detail.update()

    def action_refresh(self) -> None:
        """Read all tokens again, also after a refused PIN."""
        self._reader.forget_refusals()
        self.reload()

    def action_open(self) -> None:
        """Open the keys of the selected token."""
        if self.token:
            self.hsmctl_app.go_to_token(KEY.name, self.token)
            self.hsmctl_app.let_screen_ask()

    def action_check(self, arguments: str = "") -> None:
        """Compare the tokens of the selected one's context, and show the result."""
        if self.token:
            self.hsmctl_app.go_to_token(SYNC.name, self.token)
            self.app.screen.post_message(HandedOver(CHECK.name, arguments))

    def form_values(self, form: Form) -> FieldValues | None:
        """Return the initial values for a command's form; None if the form cannot be opened.

        A form with the field `on` (the option --on) works on a token, so it needs a selected one. The form of `sync
        diff` gets the selected token as `first`, the first of the two sides to compare.
        """
        if self.token is None and form.field("on"):
            self.warn("no token is selected")
            return None
        if self.token and form.field("first"):
            return {"first": (self.token.name,)}
        return super().form_values(form)

    def _read(self, token: ShownToken) -> None:
        """Start reading a token in the background, unless its PIN would have to be typed."""
        if not self._reader.needs_typing(token):
            self._facts.read(token.identity, partial(self._reader.read, token))

    def _status(self, token: ShownToken) -> tuple[Mark, str]:
        """Return a token's symbol and status text. A read error comes first, then the result of a comparison."""
        outcome = self._facts.outcomes.get(token.identity)
        if isinstance(outcome, Failed):
            return Mark.UNREADABLE, f"UNKNOWN: {outcome.error.why}"
        if comparison_status := token_status(token):
            return comparison_status
        if outcome:
            return Mark.REPORTED, "logged in"
        if token.identity in self._facts.awaited:
            return Mark.PENDING, "reading"
        return Mark.UNPROVEN, "not read; enter asks for its PIN"

    def _facts_of(self, token: ShownToken) -> TokenFacts | None:
        return value_or(self._facts.outcomes.get(token.identity), None)

    def _columns(self, sessions: SessionGroup) -> list[TableColumn[ShownToken]]:
        def name(token: ShownToken) -> Spans:
            return sign(self._status(token)[0]), (f" {token.name}", TextRole.STRONG)

        def model(token: ShownToken) -> str:
            if facts := self._facts_of(token):
                return facts.model
            return "–"

        def serial(token: ShownToken) -> str:
            if facts := self._facts_of(token):
                return facts.serial
            return token.entry.serial or "–"

        def status(token: ShownToken) -> Spans:
            mark, words = self._status(token)
            if mark.tone is Tone.GOOD:
                return ((words, TextRole.MUTED),)
            return ((words, role(mark)),)

        columns = [TableColumn(heading=("TOKEN",), text=lambda token: token.name, draw=name, width=8, grows=True)]
        if sessions.contexts > 1:
            columns.append(TableColumn(heading=("CONTEXT",), text=lambda token: token.identity[0], width=8, grows=True))
        columns.append(TableColumn(heading=("MODEL",), text=model, width=10, grows=True))
        columns.append(TableColumn(heading=("SERIAL",), text=serial, role=TextRole.MUTED, width=16, from_width=100))
        columns.append(TableColumn(heading=("HOST",), text=_host_name, width=8, grows=True))
        if any(token.entry.cluster for token in sessions.tokens):
            columns.append(TableColumn(heading=("CLUSTER",), text=_cluster_name, width=10, grows=True))
        columns.append(
            TableColumn(
                heading=("STATUS",), text=lambda token: self._status(token)[1], draw=status, width=20, fills=True
            )
        )
        return columns

    def _verdict(self, room: Size) -> list[Spans]:
        """Return the banner for all tokens."""
        tokens = self._sessions.tokens
        outcomes = [self._facts.outcomes.get(token.identity) for token in tokens]
        total = pluralize(len(tokens), "token")
        if not tokens:
            return verdict_lines(Mark.UNPROVEN, "empty", "No tokens", room.width)
        sessions: list[ContextSession] = [token.session for token in tokens]
        for session in sessions:
            check = session.fleet.token_check
            if check and check.judgement and check.judgement.wrong:
                return verdict_lines(*check_verdict(check), room.width)
        if failed := sum(isinstance(outcome, Failed) for outcome in outcomes):
            return verdict_lines(Mark.UNREADABLE, "unknown", f"Could not read {failed} of {total}", room.width)
        answered = sum(isinstance(outcome, Ok) for outcome in outcomes)
        if answered == len(tokens):
            return verdict_lines(Mark.REPORTED, "reachable", f"Logged in to {total}", room.width)
        if self._facts.awaited:
            return verdict_lines(Mark.PENDING, "reading", f"Read {answered} of {total}", room.width)
        says = f"{len(tokens) - answered} of {total} not read: a PIN is asked for when you open its token"
        return verdict_lines(Mark.UNPROVEN, "not read", says, room.width)

    def _detail(self, room: Size) -> list[Spans]:
        token = self.token
        if token is None:
            return []
        lines: list[Spans] = []
        outcome = self._facts.outcomes.get(token.identity)
        if isinstance(outcome, Failed):
            hint = self.runnable(error_hint(outcome.error))
            lines += finding_lines(Mark.UNREADABLE, str(outcome.error), hint, room.width)
        if facts := self._facts_of(token):
            lines += section("Token", _reported_facts(facts), room.width)
        lines += section("Configuration", _configured_facts(token), room.width)
        return [*lines, keycap("enter", "Open its keys")]


def _host_name(token: ShownToken) -> str:
    return token.entry.host or "this machine"


def _cluster_name(token: ShownToken) -> str:
    if token.cluster:
        return token.cluster.name or token.cluster.cluster_id
    return token.entry.cluster or "–"


def _reported_facts(facts: TokenFacts) -> Iterator[Fact]:
    yield "Label", facts.label
    yield "Model", f"{facts.model}, firmware {facts.firmware}"
    yield "Manufacturer", facts.manufacturer
    yield "Serial", facts.serial
    yield "Mechanisms", str(len(facts.mechanisms))


def _configured_facts(token: ShownToken) -> Iterator[Fact]:
    entry = token.entry
    yield "Module", entry.module
    yield "Host", _host_name(token)
    yield "Cluster", entry.cluster
    yield "User", entry.user
    yield "Site", entry.site
