"""`net explain`: show which clients can reach which HSMs, and where and why a path is blocked.

The command analyzes a snapshot of the AWS network configuration and sends no packets.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.cli.parameters import CLUSTER_NAME, Completed
from hsmctl.cli.session import Session
from hsmctl.cli.time_limit import time_limited
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.net.commands import options
from hsmctl.net.commands.client_faults import ClientFaultRow, client_fault_rows, fault_lines, verdict_line
from hsmctl.net.commands.matrix_output import matrix, worst_verdict
from hsmctl.net.commands.monitoring_line import monitoring_line
from hsmctl.net.commands.path_output import PairRow, draw_pairs, fix_grouping_key, format_remarks, pair_row
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import NetReport
from hsmctl.net.explain import explain as explained
from hsmctl.net.rules.finding import WORST_FIRST, FindingCode, NetVerdict, summary

_MAX_DRAWN = 10
"""The maximum number of causes whose path is drawn below the table; further paths are only counted."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetExplained:
    """Every client with every HSM, port and address family that was checked."""

    verdict: str
    """The worst verdict."""
    says: str
    """The result as a sentence for people."""
    exit: int
    pairs: tuple[PairRow, ...]
    asked: PairRow | None
    """The pair that the snapshot or --hsm selects."""
    client_faults: tuple[ClientFaultRow, ...] = ()
    """What the last tests of these hosts have found. The verdict and the exit code are only about the paths."""


@verb(
    "explain",
    "hsmctl -c prod net explain --client i-0a1b2c3d4e5f60718",
    "hsmctl -c prod net explain cluster-a2b3c4d5e6f --client 192.168.0.0/16 --port 2223-2225 --family both",
    "hsmctl net explain --from-snapshot net.json -o json --query 'pairs[].findings[].code'",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@options.client_option
@click.option("--hsm", type=Completed("hsm"), metavar="ID", help="Check only this HSM.")
@options.port_option
@options.family_option
@options.snapshot_option
@options.fresh_option
@time_limited()
def explain(
    session: Session,
    *,
    cluster: str | None,
    typed_clients: tuple[str, ...],
    hsm: str | None,
    ports: tuple[int, ...] | None,
    family: str | None,
    from_snapshot: Path | None,
) -> int:
    """Show which clients can reach the HSMs, and what blocks the rest.

    It reads the AWS configuration and sends no packets. To test real connections use `net probe`.
    """
    net_options = options.NetOptions(
        cluster=cluster,
        typed_clients=typed_clients,
        hsm=hsm,
        ports=ports,
        family=family,
        file=from_snapshot,
    )
    loaded = options.load_inquiry(session, net_options)
    report = explained(loaded.inquiry)
    answer = document(report, loaded.names)
    if loaded.cluster:
        pairs = tuple(_add_hsmctl_fixes(session, loaded.cluster, answer.pairs))
        faults = client_fault_rows(session, loaded.cluster, ((row.name, row.verdict) for row in pairs if row.name))
        answer = replace(answer, pairs=pairs, client_faults=faults)
    return loaded.with_link_advice(report.pairs).show(session, EXPLAIN, answer, report.exit_code)


def _add_hsmctl_fixes(session: Session, cluster: Cluster, rows: Sequence[PairRow]) -> Iterator[PairRow]:
    """Yield the rows, adding advice where the HSMs' security group does not allow a registered client.

    The advice is a caution, such as that the host may serve another cluster, and in `plan` the hsmctl command that
    allows the client. Either may be absent. Only a registered client has a `name`.
    """
    admissions: dict[str, tuple[str, str]] = {}
    for row in rows:
        findings = list(row.findings)
        # `client add` allows the host's own address, which the HSM does not see behind NAT or a pod's node.
        translations = (FindingCode.NAT_REWRITES_SOURCE, FindingCode.POD_SOURCE_TRANSLATED)
        is_translated = any(finding.code in translations for finding in findings)
        for index, finding in enumerate(findings):
            if row.name and finding.code == FindingCode.SG_INGRESS_NO_MATCH and not is_translated:
                if row.name not in admissions:
                    admissions[row.name] = session.connection.use(ExpectedClients).admission_advice(cluster, row.name)
                caution, plan = admissions[row.name]
                findings[index] = replace(finding, caution=caution or None, plan=plan or None)
        yield replace(row, findings=tuple(findings))


def document(report: NetReport, names: Mapping[str, str]) -> NetExplained:
    """Convert the report to the command's output document.

    Args:
        names: The registered names of clients, by their id or address in AWS.
    """
    verdicts = [pair.verdict for pair in report.pairs]
    selected_row = None
    if report.asked:
        verdicts.append(report.asked.verdict)
        selected_row = pair_row(report.asked, names.get(report.asked.client))
    return NetExplained(
        verdict=worst_verdict(verdicts),
        says=summary([pair.verdict for pair in report.pairs]),
        exit=report.exit_code,
        pairs=tuple(pair_row(pair, names.get(pair.client)) for pair in report.pairs),
        asked=selected_row,
    )


def _lines(document: NetExplained, page: Page) -> Iterator[str]:
    """Yield the text output."""
    yield from _path_lines(document, page)
    yield from fault_lines(document.client_faults)


def _path_lines(document: NetExplained, page: Page) -> Iterator[str]:
    mark = NetVerdict(document.verdict).mark
    if document.verdict == NetVerdict.REACHABLE and not page.wide:
        clients = list(dict.fromkeys(row.client_label for row in document.pairs))
        hsms = pluralize(len({row.hsm for row in document.pairs}), "HSM")
        sentence = f"The AWS configuration lets {list_names(clients)} reach {hsms}"
        line = verdict_line(mark, sentence, document.client_faults)
        yield line if document.client_faults else f"{line}. To test it: " + Command("net probe", cluster=SAME_CLUSTER)
        yield from format_remarks(document.pairs, page.width)
        return
    yield verdict_line(mark, document.says, document.client_faults)
    if page.wide or len(_group_by_cause(_not_reachable(document.pairs))) > 1:
        yield ""
        yield from matrix(document.pairs, page)
    if page.wide:
        printed_fixes: set[str] = set()
        for row in document.pairs:
            yield ""
            yield from draw_pairs([row], page.width, printed_fixes, wide=True)
    else:
        yield from _problem_lines(document.pairs, page.width)


def _problem_lines(rows: Sequence[PairRow], width: int | None) -> Iterator[str]:
    """Yield one drawn path for each cause, then the remarks about all paths."""
    groups = _group_by_cause(_not_reachable(rows))
    printed_fixes: set[str] = set()
    for group in groups[:_MAX_DRAWN]:
        yield ""
        yield from draw_pairs(group, width, printed_fixes, wide=False)
    undrawn_count = sum(map(len, groups[_MAX_DRAWN:]))
    if undrawn_count:
        yield ""
        yield f"{pluralize(undrawn_count, 'more path')} not reachable: -o wide shows them"
    remark_lines = list(format_remarks(rows, width))
    if remark_lines:
        yield ""
        yield from remark_lines


def _group_by_cause(rows: Sequence[PairRow]) -> list[list[PairRow]]:
    """Group the rows that need the same fix.

    Groups with the same clients and finding codes are merged: they need that kind of fix for different subnets.
    """
    groups: dict[object, list[PairRow]] = {}
    for row in rows:
        groups.setdefault(fix_grouping_key(row), []).append(row)
    joined_groups: dict[object, list[PairRow]] = {}
    for group in groups.values():
        first = group[0]
        kind = (first.verdict, first.family, tuple(finding.code for finding in first.causes))
        joined_groups.setdefault((kind, frozenset(row.client for row in group)), []).extend(group)
    return list(joined_groups.values())


def _not_reachable(rows: Sequence[PairRow]) -> list[PairRow]:
    """Return the pairs that are not reachable, worst first."""
    order = list(map(str, WORST_FIRST))
    unreachable = [row for row in rows if row.verdict != NetVerdict.REACHABLE]
    return sorted(unreachable, key=lambda row: order.index(NetVerdict(row.verdict)))


def _pair_name(row: PairRow) -> str:
    return f"{row.client_label} {row.hsm} {row.port}"


def _monitoring_result(document: NetExplained) -> MonitoringResult:
    unreachable = _not_reachable(document.pairs)
    problems = [f"{row.client_label} to {row.hsm} tcp/{row.port} {_deciding_codes(row)}" for row in unreachable]
    counts = Counter(row.verdict for row in document.pairs)
    return MonitoringResult(
        level=NetVerdict(document.verdict).level,
        says=monitoring_line(document.says, problems),
        figures={"pairs": len(document.pairs), **{str(verdict): counts[verdict] for verdict in WORST_FIRST}},
        cases=[_monitoring_case(row) for row in document.pairs],
    )


def _deciding_codes(row: PairRow) -> str:
    """Return the codes of the findings that make a pair blocked, degraded or unknown, joined by `+`."""
    return "+".join(dict.fromkeys(finding.code for finding in row.deciding_findings))


def _monitoring_case(row: PairRow) -> Case:
    lines = []
    for finding in row.deciding_findings:
        lines.append(f"{finding.code}: {finding.sentence}")
        if finding.fix:
            lines.append("fix: " + finding.fix)
    labels = {"client": row.client_label, "hsm": row.hsm, "port": str(row.port), "family": f"ipv{row.family}"}
    return Case(labels=labels, level=NetVerdict(row.verdict).level, says="\n".join(lines))


EXPLAIN: View[NetExplained] = View(
    schema="net.explain@1",
    document=NetExplained,
    lines=_lines,
    names=lambda document: dict.fromkeys(map(_pair_name, _not_reachable(document.pairs))),
    items=lambda document: document.pairs,
    check=_monitoring_result,
)

verbs = (explain,)
