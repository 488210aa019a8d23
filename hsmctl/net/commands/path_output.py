"""Converts the results of `net explain` to output rows, and draws a path hop by hop with its findings.

The request path and the reply path consist of hops such as security groups, route tables and gateways. A finding is
"deciding" if it keeps the verdict from being reachable. A deciding finding is a "cause", unless an earlier one has the
same fix. "Remarks" are the findings that are summarized once below all paths. The row classes are also the JSON output.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from hsmctl.base.command import advice_lines
from hsmctl.base.marks import Mark
from hsmctl.base.text_format import and_more, pluralize, shorten
from hsmctl.cli.table import USUAL_WIDTH, display_width, wrap_words
from hsmctl.net.rules.finding import FindingCode, Hop, HopKind, NetFinding, NetSeverity, NetVerdict, PairResult

_INDENT = 9
_SHORT_ID = 15
"""Length of an id at a hop without findings: `tgw-000…d583c34`."""
_MAX_SIMILAR = 12
"""The maximum number of further pairs to list below a drawn path that has the same cause."""
_DECIDING = (NetSeverity.BLOCK, NetSeverity.UNKNOWN, NetSeverity.DEGRADED)
_STANDING_NOTES = (FindingCode.MTU_RISK, FindingCode.ONPREM_UNVERIFIABLE)
"""The finding codes that hold for every link of a kind, and so are shown only by `-o wide`."""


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
    """One finding of the network analysis, with its fix."""

    code: str
    severity: str
    direction: str
    sentence: str
    evidence: tuple[str, ...]
    """The ids of the AWS resources that the finding is based on."""
    fix: str
    cause_of: str | None
    """The code of the finding this one explains."""
    action: str | None
    """The IAM action that reads what is missing."""
    ranges: tuple[str, ...]
    """If the client is an address range: the parts that this concerns."""
    account: str | None
    """The account in which the fix must be run."""
    region: str | None
    caution: str | None = None
    """What to know before the fix is run."""
    plan: str | None = None
    """The command of hsmctl that can be run instead of the fix."""
    is_consequence: bool = False
    """Whether an earlier finding of the path has the same fix."""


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
    """The hops of the request, from the client to the HSM."""
    back: tuple[HopRow, ...]
    """The hops of the reply, from the HSM to the client."""

    @property
    def client_label(self) -> str:
        """Return the client's registered name, else its id or address."""
        return self.name or self.client

    @property
    def deciding_findings(self) -> list[NetFindingRow]:
        """The findings that keep the verdict from being reachable."""
        return [finding for finding in self.findings if finding.severity in _DECIDING]

    @property
    def causes(self) -> list[NetFindingRow]:
        """Return the deciding findings that need a fix of their own."""
        return [finding for finding in self.deciding_findings if not finding.is_consequence]


def pair_row(pair: PairResult, name: str | None = None) -> PairRow:
    """Convert a pair's result to an output row; `name` is the client's registered name, if it has one."""
    return PairRow(
        client=pair.client,
        name=name,
        hsm=pair.hsm,
        port=pair.port,
        family=pair.family,
        verdict=pair.verdict.value,
        findings=tuple(_finding_rows(pair)),
        there=tuple(map(_hop_row, pair.forward.hops)),
        back=tuple(map(_hop_row, pair.reply.hops)),
    )


def _finding_rows(pair: PairResult) -> Iterator[NetFindingRow]:
    causes = pair.causes
    for finding in pair.findings:
        row = finding_row(finding)
        yield replace(row, is_consequence=True) if finding.decides and finding not in causes else row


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
        account=finding.account or None,
        region=finding.region or None,
        caution=_network_owner_note(finding),
    )


def _network_owner_note(finding: NetFinding) -> str | None:
    """Return advice to ask the network's owner if a fault's fix only shows details; otherwise None."""
    if finding.severity in (NetSeverity.BLOCK, NetSeverity.DEGRADED) and finding.only_shows_details:
        return "If no other step repairs this, ask the network's owner. This command only shows the details."
    return None


def draw_pairs(rows: Sequence[PairRow], width: int | None, printed_fixes: set[str], *, wide: bool) -> Iterator[str]:
    """Draw the path of the first pair, show the causes of all pairs, and list the other pairs.

    The title ends with the verdict, in which reachable is called "allowed" (`untested_word`) because no connection was
    tried.

    Args:
        rows: Pairs with the same cause; at least one.
        printed_fixes: The fixes printed so far, updated in place. Each fix is printed only once, because AWS refuses
            most commands the second time.
        wide: Also show full ids, a direction without findings, findings that follow from others, remarks, and the AWS
            CLI's alternative to an hsmctl command.
    """
    row = rows[0]
    columns = width or USUAL_WIDTH
    title = f"{row.client_label} → {row.hsm}   tcp/{row.port}  IPv{row.family}"
    verdict = f"{NetVerdict(row.verdict).mark.glyph} {NetVerdict(row.verdict).untested_word.upper()}"
    yield f"{title}{' ' * max(3, columns - display_width(title) - display_width(verdict))}{verdict}"
    directions = {"request": row.there, "reply": row.back}
    with_findings = {name: hops for name, hops in directions.items() if any(hop.codes for hop in hops)}
    if with_findings and not wide:
        directions = with_findings
    for name, hops in directions.items():
        yield from _path_lines(name, row, hops, columns, wide=wide)
    deciding = row.deciding_findings
    non_deciding = [
        finding for finding in row.findings if finding not in deciding and (wide or finding.code not in _STANDING_NOTES)
    ]
    shown = deciding if wide else row.causes
    for cause in (cause for other in rows[1:] for cause in other.causes):
        if all(cause.fix != earlier.fix for earlier in shown):
            shown.append(cause)
    for finding in (*shown, *non_deciding):
        yield from _finding_lines(finding, columns, printed_fixes, wide=wide)
    if rows[1:]:
        yield from wrap_words("   also", _similar_pairs(row, rows[1:]), columns, indent=8)


def fix_grouping_key(row: PairRow) -> object:
    """Return a value that is equal for pairs that need the same fix, or have the same note without one."""
    return row.verdict, row.family, tuple((finding.code, finding.fix or finding.sentence) for finding in row.causes)


def format_remarks(rows: Iterable[PairRow], width: int | None) -> Iterator[str]:
    """Yield the findings of reachable pairs, which are not drawn: the first of each code, with its number of pairs.

    Each client's blocked interfaces are named.
    """
    first_and_count_by_code: dict[tuple[str, ...], tuple[NetFindingRow, int]] = {}
    for row in rows:
        for finding in row.findings:
            if row.verdict == NetVerdict.REACHABLE and finding.code not in _STANDING_NOTES:
                names = finding.evidence if finding.code == FindingCode.SERVICE_INTERFACE_BLOCKED else ()
                first, count = first_and_count_by_code.get((finding.code, *names), (finding, 0))
                first_and_count_by_code[finding.code, *names] = first, count + 1
    for finding, count in first_and_count_by_code.values():
        sign = Mark.ATTENTION.glyph if finding.severity == NetSeverity.WARN else " "
        text = f"{sign} {finding.code}, {pluralize(count, 'path')}: {finding.sentence}"
        yield from wrap_words("", text.split(" "), width, indent=2)


def _path_lines(direction: str, row: PairRow, hops: Sequence[HopRow], columns: int, *, wide: bool) -> Iterator[str]:
    """Draw one direction; if nothing is known about it, there are no hops between its ends."""
    words = [_format_hop(hop, row.client_label, wide=wide) for hop in hops]
    joined = [f"{hop} ─" for hop in words[:-1]] + words[-1:]
    yield from wrap_words(f" {direction}", joined, columns, _INDENT)


def _format_hop(hop: HopRow, client: str, *, wide: bool) -> str:
    """Return the text of one hop: the client appears by name, and a hop with findings by its full id.

    An `OTHER_LINK` is a VPN or virtual interface with findings that the path does not take, so it is in parentheses.
    """
    length = _SHORT_ID
    if wide or hop.codes:
        length = USUAL_WIDTH
    if hop.kind == HopKind.CLIENT:
        text = client
    else:
        text = shorten(hop.id, length)
    if hop.leads_to:
        text += f" →{shorten(hop.leads_to, length)}"
    drawn = " ".join([NetVerdict(hop.verdict).mark.glyph, text, *hop.codes])
    if hop.kind == HopKind.OTHER_LINK:
        return f"(other link: {drawn})"
    return drawn


def _similar_pairs(drawn_row: PairRow, rows: Sequence[PairRow]) -> Iterator[str]:
    """Yield the other pairs, without the client or port that they share with the drawn pair."""
    for row in rows[:_MAX_SIMILAR]:
        text = row.hsm
        if row.client_label != drawn_row.client_label:
            text = f"{row.client_label} → {text}"
        if row.port != drawn_row.port:
            text += f" tcp/{row.port}"
        if row is not rows[-1]:
            text += ","
        yield text
    if len(rows) > _MAX_SIMILAR:
        yield and_more(len(rows) - _MAX_SIMILAR)


def _finding_lines(finding: NetFindingRow, columns: int, printed_fixes: set[str], *, wide: bool) -> Iterator[str]:
    """Yield a finding's sentence and, for a deciding finding, its fix; add the fix to `printed_fixes`."""
    heading = finding.code
    if finding.cause_of:
        heading += f" (causes {finding.cause_of})"
    if finding.ranges:
        heading += f" for {', '.join(finding.ranges)}"
    yield from wrap_words("", f" {heading}: {finding.sentence}".split(" "), columns, indent=3)
    if finding.severity not in _DECIDING or not finding.fix:
        return
    if finding.fix in printed_fixes:
        yield "   the same fix as above"
        return
    printed_fixes.add(finding.fix)
    if finding.caution:
        yield f"   {finding.caution}"
    if finding.plan:
        yield from advice_lines("   next: ", finding.plan)
        if not wide:
            return
        yield "   Or with the AWS CLI."
    yield from advice_lines("   next: ", finding.fix)
    if finding.account:
        yield f"         in account {finding.account}"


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
