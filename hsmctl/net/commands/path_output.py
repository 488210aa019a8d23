"""Draw the path from a client to an HSM and back, hop by hop, with findings and their fixes."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import lru_cache

from hsmctl.base.marks import Mark
from hsmctl.base.text_format import counted, shortened
from hsmctl.cli.table import USUAL_WIDTH, display_width, wrapped
from hsmctl.net.rules.finding import FindingCode, Hop, HopKind, NetFinding, NetSeverity, NetVerdict, PairResult

_INDENT = 9
_SHORT_ID = 15
"""Length of an id at a hop without findings: `tgw-000…d583c34`."""
_MAX_SIMILAR = 12
"""Most pairs to list that have the same findings."""
_DECIDING = (NetSeverity.BLOCK, NetSeverity.UNKNOWN, NetSeverity.DEGRADED)
_REMARKS = (FindingCode.MTU_RISK, FindingCode.ONPREM_UNVERIFIABLE)
"""Found on most paths, so a table shows them once."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HopRow:
    """One hop of a path."""

    kind: str
    id: str
    leads_to: str | None
    """Where a route table sends the packet."""
    verdict: str
    codes: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class NetFindingRow:
    """One finding."""

    code: str
    severity: str
    direction: str
    sentence: str
    evidence: tuple[str, ...]
    """Ids of the resources that show it."""
    fix: str
    cause_of: str | None
    """The code of the finding this one explains."""
    action: str | None
    """The IAM action that is missing."""
    ranges: tuple[str, ...]
    """If the client is an address range: the parts that this concerns."""


@dataclass(frozen=True, slots=True, kw_only=True)
class PairRow:
    """The answer for one client, HSM, port and address family."""

    client: str
    name: str | None
    """Name that the client is registered under."""
    hsm: str
    port: int
    family: int
    verdict: str
    findings: tuple[NetFindingRow, ...]
    there: tuple[HopRow, ...]
    back: tuple[HopRow, ...]

    @property
    def called(self) -> str:
        """The client's registered name, else its id or address."""
        return self.name or self.client

    @property
    def deciding(self) -> list[NetFindingRow]:
        """Findings because of which the verdict is not reachable."""
        return [found for found in self.findings if found.severity in _DECIDING]


def pair_row(pair: PairResult, name: str | None = None) -> PairRow:
    """Convert the pair for output."""
    return PairRow(
        client=pair.client,
        name=name,
        hsm=pair.hsm,
        port=pair.port,
        family=pair.family,
        verdict=pair.verdict.value,
        findings=tuple(map(finding_row, pair.findings)),
        there=tuple(map(_hop_row, pair.forward.hops)),
        back=tuple(map(_hop_row, pair.reply.hops)),
    )


@lru_cache(maxsize=4096)
def finding_row(finding: NetFinding) -> NetFindingRow:
    """Convert the finding for output."""
    return NetFindingRow(
        code=finding.code.value,
        severity=finding.severity.value,
        direction=finding.direction.value,
        sentence=finding.sentence,
        evidence=finding.evidence,
        fix=finding.fix,
        cause_of=finding.cause_of.value if finding.cause_of else None,
        action=finding.action or None,
        ranges=finding.ranges,
    )


def draw_pairs(rows: Sequence[PairRow], width: int | None, *, wide: bool) -> Iterator[str]:
    """Draw the first pair with its path and findings, and list the other pairs.

    Only `wide` shows full ids and the remarks about the path.
    """
    row, columns = rows[0], width or USUAL_WIDTH
    title = f"{row.called} → {row.hsm}   tcp/{row.port}  IPv{row.family}"
    verdict = f"{NetVerdict(row.verdict).mark.glyph} {NetVerdict(row.verdict).untested_word.upper()}"
    yield f"{title}{' ' * max(3, columns - display_width(title) - display_width(verdict))}{verdict}"
    yield from _path("request", row, row.there, columns, wide=wide)
    yield from _path("reply", row, row.back, columns, wide=wide)
    deciding = row.deciding
    others = [found for found in row.findings if found not in deciding and (wide or found.code not in _REMARKS)]
    for found in (*deciding, *others):
        yield from _finding(found, columns)
    if rows[1:]:
        yield from wrapped("   also", _similar_pairs(row, rows[1:]), columns, indent=8)


def needed_fix(row: PairRow) -> object:
    """Equal for pairs that need the same fix."""
    return row.verdict, row.family, tuple((found.code, found.fix) for found in row.deciding)


def remarks(rows: Iterable[PairRow], width: int | None) -> Iterator[str]:
    """Findings that are not drawn with a path: the first of each code, with the number of pairs that have it."""
    told: dict[str, tuple[NetFindingRow, int]] = {}
    for row in rows:
        for found in row.findings:
            if row.verdict == NetVerdict.REACHABLE or found.code in _REMARKS:
                first, number = told.get(found.code, (found, 0))
                told[found.code] = first, number + 1
    for found, number in told.values():
        sign = Mark.ATTENTION.glyph if found.severity == NetSeverity.WARN else " "
        text = f"{sign} {found.code}, {counted(number, 'path')}: {found.sentence}"
        yield from wrapped("", text.split(" "), width, indent=2)


def _path(word: str, row: PairRow, hops: Sequence[HopRow], columns: int, *, wide: bool) -> Iterator[str]:
    """Draw one direction; if nothing is known about it, there are no hops between its ends."""
    words = [_hop(hop, row.called, wide=wide) for hop in hops]
    joined = [f"{hop} ─" for hop in words[:-1]] + words[-1:]
    yield from wrapped(f" {word}", joined, columns, _INDENT)


def _hop(hop: HopRow, client: str, *, wide: bool) -> str:
    """One hop: the client by its name, a hop with findings by its full id."""
    length = USUAL_WIDTH if wide or hop.codes else _SHORT_ID
    name = client if hop.kind == HopKind.CLIENT else shortened(hop.id, length)
    leads = f" →{shortened(hop.leads_to, length)}" if hop.leads_to else ""
    return " ".join([f"{NetVerdict(hop.verdict).mark.glyph} {name}{leads}", *hop.codes])


def _similar_pairs(draw_pairs: PairRow, rows: Sequence[PairRow]) -> Iterator[str]:
    """The other pairs, without the client or port that they share with the drawn pair."""
    for row in rows[:_MAX_SIMILAR]:
        client = f"{row.called} → " if row.called != draw_pairs.called else ""
        port = f" tcp/{row.port}" if row.port != draw_pairs.port else ""
        yield f"{client}{row.hsm}{port}{'' if row is rows[-1] else ','}"
    if len(rows) > _MAX_SIMILAR:
        yield f"and {len(rows) - _MAX_SIMILAR:,} more"


def _finding(found: NetFindingRow, columns: int) -> Iterator[str]:
    cause = f" (causes {found.cause_of})" if found.cause_of else ""
    ranges = f" for {', '.join(found.ranges)}" if found.ranges else ""
    yield from wrapped("", f" {found.code}{cause}{ranges}: {found.sentence}".split(" "), columns, indent=3)
    if found.severity in _DECIDING:
        yield f"   fix  {found.fix}"


@lru_cache(maxsize=4096)
def _hop_row(hop: Hop) -> HopRow:
    """Convert the hop for output; most pairs have the same hops and share their rows."""
    return HopRow(
        kind=hop.kind.value,
        id=hop.id,
        leads_to=hop.leads_to or None,
        verdict=hop.verdict.value,
        codes=tuple(code.value for code in hop.codes),
    )
