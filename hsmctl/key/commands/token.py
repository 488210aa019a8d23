"""`token`: the tokens of a context, their mechanisms, and which of those work."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, Unreachable, UsageError
from hsmctl.base.marks import Mark
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, details, table
from hsmctl.cli.verb import Noun, verb
from hsmctl.cli.view import Page, View, list_view
from hsmctl.key.commands.token_options import TokenChoice, with_token_options
from hsmctl.key.refusals import check_session_keys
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
    """RFC 7512."""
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
    """`ok`, `wrong`, or the return value's name."""
    named: bool
    """Whether the token lists this mechanism."""
    means: str | None
    """Explanation of the return value."""
    expected: bool
    """Whether the refusal is no fault: CloudHSM lists Ed25519 also in FIPS mode, where it has none."""

    @property
    def is_broken(self) -> bool:
        """Whether it should work and does not."""
        return self.named and not self.works and not self.expected


@dataclass(frozen=True, slots=True, kw_only=True)
class TokenDoctor:
    """Which mechanisms work."""

    name: str
    tried: tuple[TriedRow, ...]


@verb("list", "hsmctl token list", "hsmctl token list -o json")
@with_token_options
def list_tokens(session: Session, choice: TokenChoice) -> int:
    """List the tokens of the context. In a lab, its HSMs are listed too."""
    replicas = choice.all()
    clock = session.connection.clock
    for replica in replicas:  # prompts do not count for the time limit
        with suppress(UsageError, Conflict, Unreachable):  # the token's row names the cause
            session.connection.login(replica)
    end = clock.monotonic() + choice.seconds
    last = len(replicas) - 1
    rows = tuple(_row(session, each, time_share(end, clock, last - index)) for index, each in enumerate(replicas))
    failed = any(shown.error for shown in rows)
    return session.show(TOKENS, rows, code=ExitCode.PARTIAL if failed else ExitCode.OK)


@verb("show", "hsmctl token show", "hsmctl token show --on alpha -o wide")
@with_token_options
def show_token(session: Session, choice: TokenChoice) -> int:
    """Show a token and its mechanisms."""

    def look(replica: Replica, token: Token) -> TokenShown:
        facts = token.objects.describe()
        return TokenShown(name=replica.name, uri=_uri(facts), facts=facts)

    return session.show(SHOWN, session.connection.token_opener.look(choice.replicas(), choice.seconds, look))


@verb("doctor", "hsmctl token doctor", "hsmctl token doctor --on alpha -o json")
@with_token_options
def examine_token(session: Session, choice: TokenChoice) -> int:
    """Test which mechanisms of a token work. Only temporary session keys are used.

    Exit code 1 if a listed mechanism does not work.
    """

    def look(replica: Replica, token: Token) -> TokenDoctor:
        facts = token.objects.describe()
        check_session_keys(facts, f"cannot test {replica.name}")
        return TokenDoctor(name=replica.name, tried=tuple(_tried_row(facts, each) for each in token.objects.probe()))

    found = session.connection.token_opener.change(choice.single_token(), choice.seconds, look)
    broken = any(shown.is_broken for shown in found.tried)
    return session.show(EXAMINED, found, code=ExitCode.NO if broken else ExitCode.OK)


noun = Noun("token", "Show and test PKCS#11 tokens.", list_tokens, show_token, examine_token)


def _row(session: Session, replica: Replica, seconds: float) -> TokenRow:
    """Describe a token, or report the error. A refused login stops the list: other tokens may use the same PIN."""
    try:
        facts = session.connection.token_opener.look([replica], seconds, lambda _, token: token.objects.describe())
    except Denied:
        raise
    except HsmctlError as error:
        nothing = dict.fromkeys(("uri", "label", "serial", "manufacturer", "model", "firmware", "mechanisms"))
        return TokenRow(name=replica.name, error=str(error), **nothing)
    return TokenRow(
        name=replica.name,
        uri=_uri(facts),
        label=facts.label,
        serial=facts.serial,
        manufacturer=facts.manufacturer,
        model=facts.model,
        firmware=facts.firmware,
        mechanisms=len(facts.mechanisms),
        error=None,
    )


def _uri(facts: TokenFacts) -> str:
    parts = (facts.label, facts.serial, facts.manufacturer, facts.model)
    label, serial, manufacturer, model = (part.encode() or None for part in parts)
    return str(Uri(token=label, serial=serial, manufacturer=manufacturer, model=model))


def _tried_row(facts: TokenFacts, tried: Tried) -> TriedRow:
    known = None if tried.ended in ("ok", "wrong") else explain(tried.ended)
    expected = facts.is_cloudhsm and (tried.on, tried.ended) == ("Ed25519", "CKR_ATTRIBUTE_VALUE_INVALID")
    return TriedRow(
        mechanism=tried.mechanism,
        key=tried.on,
        works=tried.ended == "ok",
        ended=known.name if known else tried.ended,
        named=facts.offers(tried.mechanism),
        means=known.says if known else None,
        expected=expected,
    )


def _shown_lines(shown: TokenShown, page: Page) -> Iterator[str]:
    facts = shown.facts
    yield from details(
        [
            ("label", facts.label),
            ("serial", facts.serial),
            ("manufacturer", facts.manufacturer),
            ("model", facts.model),
            ("firmware", facts.firmware),
            ("library", facts.library),
            ("uri", shown.uri),
        ]
    )
    columns: tuple[Column[MechanismInfo], ...] = (
        Column(title="MECHANISM", cell=lambda each: each.name),
        Column(title="SIZES", cell=lambda each: f"{each.least}–{each.most}" if each.most else "–"),
        Column(title="USES", cell=lambda each: " ".join(each.uses)),
    )
    yield ""
    yield from table(columns, facts.mechanisms, wide=page.wide, width=page.width)


def _doctor_lines(found: TokenDoctor, page: Page) -> Iterator[str]:
    columns: tuple[Column[TriedRow], ...] = (
        Column(title="", cell=lambda shown: _mark(shown).glyph),
        Column(title="MECHANISM", cell=lambda shown: shown.mechanism),
        Column(title="KEY", cell=lambda shown: shown.key),
        Column(title="LISTED", cell=lambda shown: "yes" if shown.named else "no"),
        Column(title="RESULT", cell=lambda shown: "only in NON_FIPS mode" if shown.expected else shown.ended),
        Column(title="MEANING", cell=lambda shown: shown.means or "", wide=True),
    )
    yield from table(columns, found.tried, wide=page.wide, width=page.width)
    works = sum(shown.works for shown in found.tried)
    yield ""
    yield f"{works} of {len(found.tried)} mechanisms work on {found.name}; tested with temporary session keys"


def _mark(shown: TriedRow) -> Mark:
    if shown.works:
        return Mark.PROVED
    return Mark.BAD if shown.is_broken else Mark.UNPROVEN


_COLUMNS: tuple[Column[TokenRow], ...] = (
    Column(title="", cell=lambda shown: (Mark.UNREADABLE if shown.error else Mark.REPORTED).glyph),
    Column(title="NAME", cell=lambda shown: shown.name),
    Column(title="LABEL", cell=lambda shown: shown.label or "–"),
    Column(title="SERIAL", cell=lambda shown: shown.serial or "–"),
    Column(title="MODEL", cell=lambda shown: shown.model or shown.error or "–"),
    Column(title="MECHANISMS", cell=lambda shown: str(shown.mechanisms or ""), right=True),
    Column(title="URI", cell=lambda shown: shown.uri or "–", wide=True),
)
TOKENS = list_view("token.list@1", TokenRow, _COLUMNS, lambda shown: shown.name, nothing="the context has no tokens")
SHOWN: View[TokenShown] = View(
    schema="token.show@1",
    document=TokenShown,
    lines=_shown_lines,
    names=lambda shown: [shown.uri],
    items=lambda shown: shown.facts.mechanisms,
)
EXAMINED: View[TokenDoctor] = View(
    schema="token.doctor@1",
    document=TokenDoctor,
    lines=_doctor_lines,
    names=lambda found: [shown.mechanism for shown in found.tried if shown.works],
    items=lambda found: found.tried,
)
