"""The commands `token list`, `token show` and `token doctor`.

`token doctor` tries mechanisms with temporary session keys, because a token may list a mechanism that does not work.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from hsmctl.agent.curves import ED25519
from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.marks import Mark
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.token_errors import check_session_keys
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.rules.mechanism import MechanismInfo, TokenFacts, Tried
from hsmctl.token.rules.pkcs11_uri import Uri
from hsmctl.token.rules.replica import Replica
from hsmctl.token.rules.return_values import explain
from hsmctl.token.token_opener import time_share


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenRow:
    """One token, or the error that occurred when it was read."""

    name: str
    uri: str | None
    """The token's PKCS#11 URI (RFC 7512)."""
    label: str | None
    serial: str | None
    manufacturer: str | None
    model: str | None
    firmware: str | None
    mechanisms: int | None
    error: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenShown:
    """The full description of a token."""

    name: str
    uri: str
    facts: TokenFacts


@dataclass(frozen=True, slots=True, kw_only=True)
class TriedRow:
    """A mechanism that was tried."""

    mechanism: str
    key: str
    """The kind of key it was tried on."""
    works: bool
    ended: str
    """The outcome: `ok`, `wrong` for an incorrect result, or the name of the PKCS#11 error."""
    named: bool
    """Whether the token lists this mechanism."""
    means: str | None
    """Explanation of the return value."""
    expected: bool
    """Whether the failure is expected: CloudHSM lists Ed25519 in FIPS mode too, but does not support it there."""

    @property
    def is_broken(self) -> bool:
        """Whether the token lists the mechanism, but it fails unexpectedly."""
        return self.named and not self.works and not self.expected


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenDoctor:
    """The output of `token doctor`: the mechanisms that were tried on the token `name`."""

    name: str
    tried: tuple[TriedRow, ...]


@verb("list", "hsmctl token list", "hsmctl token list -o json")
@with_token_options
def list_tokens(session: Session, choice: TokenChoice) -> int:
    """List the PKCS#11 tokens of the context, or else its clusters. In a lab, its HSMs are listed too."""
    replicas = choice.all()
    clock = session.connection.clock
    for replica in replicas:  # prompts do not count for the time limit
        with suppress(UsageError, Conflict, Unreachable):  # the token's row names the cause
            session.connection.logins.get(replica)
    end = clock.monotonic() + choice.seconds
    last = len(replicas) - 1
    # Each token but the last gets half of the remaining time, so that one that hangs does not use all of it.
    rows = tuple(
        _read_token_row(session, replica, time_share(end, clock, last - index))
        for index, replica in enumerate(replicas)
    )
    failed = any(row.error for row in rows)
    code = ExitCode.PARTIAL if failed else ExitCode.OK
    return session.show(TOKENS, rows, code=code)


@verb("show", "hsmctl token show", "hsmctl token show --on alpha -o wide")
@with_token_options
def show_token(session: Session, choice: TokenChoice) -> int:
    """Show a cluster or token and its mechanisms."""

    def describe(replica: Replica, token: Token) -> TokenShown:
        # With `only_to_show`, a client host without python-pkcs11 may answer too.
        facts = token.objects.describe(only_to_show=True)
        # If hsmctl has chosen the token, the operator is told afterwards which one answered.
        choice.note_answer(replica)
        return TokenShown(name=replica.name, uri=_token_uri(replica, facts), facts=facts)

    return session.show(SHOWN, session.connection.token_opener.read(choice.replicas(), choice.seconds, describe))


@verb("doctor", "hsmctl token doctor", "hsmctl token doctor --on alpha -o json")
@with_token_options
def examine_token(session: Session, choice: TokenChoice) -> int:
    """Test which mechanisms of a cluster or token work. Only temporary session keys are used.

    Exit code 1 if a listed mechanism does not work.
    """

    def try_mechanisms(replica: Replica, token: Token) -> TokenDoctor:
        facts = token.objects.describe()
        check_session_keys(facts, f"cannot test {replica.name}")
        return TokenDoctor(name=replica.name, tried=tuple(_tried_row(facts, tried) for tried in token.objects.probe()))

    document = session.connection.token_opener.change(choice.single_token(), choice.seconds, try_mechanisms)
    broken = any(row.is_broken for row in document.tried)
    code = ExitCode.NO if broken else ExitCode.OK
    return session.show(EXAMINED, document, code=code)


noun = Noun("token", "Show and test PKCS#11 tokens.", list_tokens, show_token, examine_token)


def _read_token_row(session: Session, replica: Replica, seconds: float) -> TokenRow:
    """Describe a token, or report the error. A refused login stops the list: other tokens may use the same PIN."""
    try:
        opener = session.connection.token_opener
        facts = opener.read([replica], seconds, lambda _, token: token.objects.describe(only_to_show=True))
    except Denied:
        raise
    except HsmctlError as error:
        if replica.is_implied and error.hint:
            session.out.advise(error.hint)
        empty_fields = dict.fromkeys(("uri", "label", "serial", "manufacturer", "model", "firmware", "mechanisms"))
        return TokenRow(name=replica.name, error=str(error), **empty_fields)
    return TokenRow(
        name=replica.name,
        uri=_token_uri(replica, facts),
        label=facts.label,
        serial=facts.serial,
        manufacturer=facts.manufacturer,
        model=facts.model,
        firmware=facts.firmware,
        mechanisms=len(facts.mechanisms),
        error=None,
    )


def _token_uri(replica: Replica, facts: TokenFacts) -> str:
    if replica.is_implied:  # every cluster's token has the same label
        return f"pkcs11:token={replica.cluster_id}"
    parts = (facts.label, facts.serial, facts.manufacturer, facts.model)
    label, serial, manufacturer, model = (part.encode() or None for part in parts)
    return str(Uri(token=label, serial=serial, manufacturer=manufacturer, model=model))


def _tried_row(facts: TokenFacts, tried: Tried) -> TriedRow:
    """Return the row for one test, with the explanation of a PKCS#11 error if hsmctl knows it."""
    ended = tried.ended
    meaning = None
    if ended not in ("ok", "wrong") and (return_value := explain(ended)):
        ended = return_value.name
        meaning = return_value.says
    expected = facts.is_cloudhsm and (tried.on, tried.ended) == (ED25519.name, "CKR_ATTRIBUTE_VALUE_INVALID")
    return TriedRow(
        mechanism=tried.mechanism,
        key=tried.on,
        works=tried.ended == "ok",
        ended=ended,
        named=facts.offers(tried.mechanism),
        means=meaning,
        expected=expected,
    )


def _shown_lines(document: TokenShown, page: Page) -> Iterator[str]:
    facts = document.facts
    yield from details(
        [
            ("label", facts.label),
            ("serial", facts.serial),
            ("manufacturer", facts.manufacturer),
            ("model", facts.model),
            ("firmware", facts.firmware),
            ("library", facts.library),
            ("uri", document.uri),
        ]
    )
    columns: tuple[Column[MechanismInfo], ...] = (
        Column(title="MECHANISM", cell=lambda mechanism: mechanism.name),
        Column(title="SIZES", cell=_sizes_cell),
        Column(title="USES", cell=lambda mechanism: " ".join(mechanism.uses)),
    )
    yield ""
    yield from table(columns, facts.mechanisms, wide=page.wide, width=page.width)


def _sizes_cell(mechanism: MechanismInfo) -> str:
    if mechanism.most:
        return f"{mechanism.least}–{mechanism.most}"
    return "–"


def _doctor_lines(document: TokenDoctor, page: Page) -> Iterator[str]:
    columns: tuple[Column[TriedRow], ...] = (
        Column(title="", cell=lambda row: _result_mark(row).glyph),
        Column(title="MECHANISM", cell=lambda row: row.mechanism),
        Column(title="KEY", cell=lambda row: row.key),
        Column(title="LISTED", cell=_listed_cell),
        Column(title="RESULT", cell=_result_cell),
        Column(title="MEANING", cell=lambda row: row.means or "", wide=True),
    )
    yield from table(columns, document.tried, wide=page.wide, width=page.width)
    passed = sum(row.works for row in document.tried)
    yield ""
    yield f"{passed} of {len(document.tried)} mechanisms work on {document.name}; tested with temporary session keys"


def _listed_cell(row: TriedRow) -> str:
    return "yes" if row.named else "no"


def _result_cell(row: TriedRow) -> str:
    return "only in NON_FIPS mode" if row.expected else row.ended


def _result_mark(row: TriedRow) -> Mark:
    if row.works:
        return Mark.PROVED
    return Mark.BAD if row.is_broken else Mark.UNPROVEN


def _token_glyph(row: TokenRow) -> str:
    mark = Mark.UNREADABLE if row.error else Mark.REPORTED
    return mark.glyph


def _model_cell(row: TokenRow) -> str:
    return row.model or row.error or "–"


_COLUMNS: tuple[Column[TokenRow], ...] = (
    Column(title="", cell=_token_glyph),
    Column(title="NAME", cell=lambda row: row.name),
    Column(title="LABEL", cell=lambda row: row.label or "–"),
    Column(title="SERIAL", cell=lambda row: row.serial or "–"),
    Column(title="MODEL", cell=_model_cell),
    Column(title="MECHANISMS", cell=lambda row: str(row.mechanisms or ""), right=True),
    Column(title="URI", cell=lambda row: row.uri or "–", wide=True),
)
TOKENS = list_view("token.list@1", TokenRow, _COLUMNS, lambda row: row.name, nothing="the context has no tokens")
SHOWN: View[TokenShown] = View(
    schema="token.show@1",
    document=TokenShown,
    lines=_shown_lines,
    names=lambda document: [document.uri],
    items=lambda document: document.facts.mechanisms,
)
EXAMINED: View[TokenDoctor] = View(
    schema="token.doctor@1",
    document=TokenDoctor,
    lines=_doctor_lines,
    names=lambda document: [row.mechanism for row in document.tried if row.works],
    items=lambda document: document.tried,
)
