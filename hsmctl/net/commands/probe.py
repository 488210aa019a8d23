"""`net probe`: connect from client hosts to the HSMs, and compare the results with `net explain`.

The "static" verdict is what `net explain` predicts for the same connection from the AWS network configuration, which it
reads from AWS or from a snapshot file. Each output row combines the two and says whether they agree.

A probe needs a client on which hsmctl can run commands. A static verdict needs the client's `source` setting: its
instance, interface or address in AWS.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.alarm import stop_after
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, Denied, ExitCode, HsmctlError, NotFound
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.base.marks import Mark
from hsmctl.base.scale import NagiosState
from hsmctl.base.settings.clients import client_hint, client_host_names, has_client_host
from hsmctl.base.settings.hints import ADD_CLIENT, HOST, add_login, set_client
from hsmctl.base.text_format import instant, list_names, pluralize
from hsmctl.base.time_limit import current_limit, seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare, timeout_option
from hsmctl.cli.parked import end_if_parked
from hsmctl.cli.session import Session
from hsmctl.cli.table import Column, table, wrap_words
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Case, MonitoringResult, Page, View
from hsmctl.host.rules.probe import (
    LOCAL,
    PORTS,
    ProbeAnswer,
    ProbeMethod,
    ProbePair,
    ProbeResult,
    ProbeTarget,
    probe_targets,
)
from hsmctl.net.commands import options
from hsmctl.net.commands.client_faults import ClientFaultRow, client_fault_rows, fault_lines, verdict_line
from hsmctl.net.commands.matrix_output import worst_verdict
from hsmctl.net.commands.monitoring_line import monitoring_line
from hsmctl.net.expected_clients import ExpectedClients
from hsmctl.net.explain import explain, load
from hsmctl.net.host_probes import HostProbes
from hsmctl.net.probe import NetProbes
from hsmctl.net.rules.acl import port_text, union
from hsmctl.net.rules.finding import WORST_FIRST, NetVerdict, PairResult, summary
from hsmctl.net.rules.past_probe import PastProbe
from hsmctl.net.rules.probe_verdict import Agreement, combine_verdicts


@dataclass(frozen=True, slots=True, kw_only=True)
class ProbeRow:
    """The result of probing one port of one HSM from one client."""

    client: str
    hsm: str
    address: str
    port: int
    family: int
    method: str
    answer: str | None
    """Result of the connection, or null if the client host did not answer."""
    detail: str | None
    p50: float | None
    """Median time to open a connection, in seconds."""
    p95: float | None
    handshake: float | None
    """Seconds of the TLS handshake, including the time to the client host."""
    losses: int
    """The number of connection attempts that failed."""
    fingerprint: str | None
    """SHA-256 of the server certificate; only cloudhsm-cli on the client can prove which cluster it is."""
    static: str | None
    """The verdict of net explain, or null if there is none."""
    codes: tuple[str, ...]
    """The codes of the findings that decided the static verdict."""
    agreement: str
    """How the probe's result relates to the static verdict: a value of `Agreement`."""
    verdict: str
    """The verdict from both the probe and the static analysis: reachable, degraded, unknown or blocked."""
    says: str
    """The result as a sentence for people."""
    error: str | None
    """Why the probe could not run; null if it ran."""
    hint: str | None
    denied: bool
    """Whether the probe could not run because access was denied."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetProbed:
    """Every client with every HSM and port that was tried."""

    verdict: str
    says: str
    exit: int
    pairs: tuple[ProbeRow, ...]
    client_faults: tuple[ClientFaultRow, ...] = ()
    """What the last tests of these hosts have found. The verdict and the exit code are only about the paths."""


def probe_document(rows: tuple[ProbeRow, ...]) -> NetProbed:
    """Return the command's output document: the rows with their overall verdict and exit code."""
    verdicts = [row.verdict for row in rows]
    compared = [row for row in rows if row.agreement in (Agreement.AGREES, Agreement.CONTRADICTS)]
    # This line is about verdicts. A row's `agreement` also judges the way in which a connection failed.
    predicted_count = sum(row.verdict == row.static for row in compared)
    says = summary(verdicts, tested=True)
    if predicted_count < len(compared):
        says += f"; {pluralize(len(compared) - predicted_count, 'result')} not predicted by the configuration"
    elif predicted_count == len(rows):
        says += ", as the configuration predicts"
    if tcp_only := _without_tls(rows):
        says += "; TLS was not tested" + (
            "" if len(tcp_only) == len({row.client for row in rows}) else f" from {list_names(tcp_only)}"
        )
    return NetProbed(verdict=worst_verdict(verdicts), says=says, exit=_exit_code(rows), pairs=rows)


def _without_tls(rows: Sequence[ProbeRow]) -> list[str]:
    """Return the clients that opened a connection without a TLS handshake."""
    return list(dict.fromkeys(row.client for row in rows if row.answer == ProbeAnswer.OPEN))


def _exit_code(rows: Sequence[ProbeRow]) -> ExitCode:
    """Return the exit code of the worst verdict, or DENIED if access was denied for every row.

    If the worst verdict is unknown, only the unknown rows need to have been denied.
    """
    code = NetVerdict(worst_verdict([row.verdict for row in rows])).exit_code
    deciding_rows = rows
    if code is ExitCode.UNKNOWN:
        deciding_rows = [row for row in rows if row.verdict == NetVerdict.UNKNOWN]
    if all(row.denied for row in deciding_rows):
        return ExitCode.DENIED
    return code


def _lines(document: NetProbed, page: Page) -> Iterator[str]:
    tcp_only = _without_tls(document.pairs)
    mark = Mark.UNPROVEN if tcp_only else Mark.PROVED
    if document.exit:
        mark = NetVerdict(document.verdict).mark
    yield verdict_line(mark, document.says, document.client_faults)
    yield from _path_lines(document, page)
    yield from fault_lines(document.client_faults)
    if unchecked := [name for name in tcp_only if all(fault.client != name for fault in document.client_faults)]:
        yield "next: " + Command("client check", *unchecked, cluster=SAME_CLUSTER)


def _path_lines(document: NetProbed, page: Page) -> Iterator[str]:
    rows = sorted(document.pairs, key=lambda row: WORST_FIRST.index(NetVerdict(row.verdict)))
    if not page.wide and not any(row.error or _needs_sentence(row) for row in rows):
        return
    yield ""
    yield from _table(rows, page)
    explained_rows = [row for row in rows if _needs_sentence(row)]
    errors = dict.fromkeys((row.error, row.hint) for row in rows if row.error)
    if explained_rows or errors:
        yield ""
    for line in _sentences(explained_rows):
        yield from wrap_words("", line.split(" "), page.width, indent=2)
    if any(row.codes for row in explained_rows):
        yield "next: " + Command("net explain", cluster=SAME_CLUSTER)
    elif explained_rows:
        yield "next: unless an HSM has failed, ask the network's owner about firewalls and proxies"
    for error, hint in errors:
        yield f"{Mark.UNREADABLE.glyph} {error}"
        yield from (f"  {line}" for line in (hint or "").splitlines())


def _sentences(rows: Sequence[ProbeRow]) -> Iterator[str]:
    """Yield one line per result, with all HSMs and ports that have it."""
    ports_by_result: dict[tuple[str, str, str], dict[str, list[int]]] = {}
    for row in rows:
        ports_by_result.setdefault((row.client, row.says, row.agreement), {}).setdefault(row.hsm, []).append(row.port)
    for (client, sentence, agreement), ports_by_hsm in ports_by_result.items():
        targets = [
            f"{hsm} tcp/{port_text(union((port, port) for port in ports))}" for hsm, ports in ports_by_hsm.items()
        ]
        line = f"{client} to {', '.join(targets)}: {sentence}"
        if agreement == Agreement.CONTRADICTS:
            line = f"{Mark.ATTENTION.glyph} Unexpected: {line}"
        yield line


def _needs_sentence(row: ProbeRow) -> bool:
    """Return whether the row needs a sentence below the table.

    A probe that ran needs one if it found a problem or contradicts the static verdict. One that could not run has its
    error printed instead, and needs a sentence only if the path is known to be blocked.
    """
    if row.error:
        return row.verdict == NetVerdict.BLOCKED
    return row.verdict != NetVerdict.REACHABLE or row.agreement == Agreement.CONTRADICTS


def _table(rows: Sequence[ProbeRow], page: Page) -> list[str]:
    columns: tuple[Column[ProbeRow], ...] = (
        Column(title="", cell=lambda row: probe_mark(row).glyph),
        Column(title="CLIENT", cell=lambda row: row.client),
        Column(title="HSM", cell=lambda row: row.hsm, shrinks=True),
        Column(title="PORT", cell=lambda row: str(row.port)),
        Column(title="ADDRESS", cell=lambda row: row.address, wide=True),
        Column(title="PROBE", cell=answer_words),
        Column(title="P50", cell=lambda row: _format_milliseconds(row.p50), right=True),
        Column(title="P95", cell=lambda row: _format_milliseconds(row.p95), right=True),
        Column(title="TLS", cell=lambda row: _format_milliseconds(row.handshake), right=True, wide=True),
        Column(title="LOST", cell=lambda row: str(row.losses), right=True, wide=True),
        Column(title="EXPECTED", cell=_static_cell),
        Column(title="VERDICT", cell=lambda row: row.verdict, wide=True),
        Column(title="CERTIFICATE", cell=lambda row: row.fingerprint or "", wide=True),
    )
    return table(columns, rows, wide=page.wide, width=page.width)


def probe_mark(row: ProbeRow) -> Mark:
    """Return the mark for a row's verdict; a successful probe gets the mark for "proved"."""
    if row.verdict == NetVerdict.REACHABLE:
        return Mark.PROVED
    return NetVerdict(row.verdict).mark


def answer_words(row: ProbeRow) -> str:
    """Return the result of the connection, in words."""
    return (row.answer or "not probed").replace("open_tls", "open, TLS").replace("_", " ").replace("tls", "TLS")


def _static_cell(row: ProbeRow) -> str:
    """Return the static verdict, marked where the probe contradicts it."""
    text = row.static or "–"
    if row.agreement == Agreement.CONTRADICTS:
        text += f" {Mark.ATTENTION.glyph}"
    return text


def _format_milliseconds(seconds: float | None) -> str:
    if seconds is None:
        return ""
    return f"{seconds * 1000:.1f} ms"


def _monitoring_result(document: NetProbed) -> MonitoringResult:
    unreachable = [row for row in document.pairs if row.verdict != NetVerdict.REACHABLE]
    problems = list(dict.fromkeys(row.error or _describe_problem(row) for row in unreachable))
    contradicting = sum(row.agreement == Agreement.CONTRADICTS for row in document.pairs)
    return MonitoringResult(
        level=NetVerdict(document.verdict).level,
        says=monitoring_line(document.says, problems),
        figures={"pairs": len(document.pairs), "wrong": len(unreachable), "contradictions": contradicting},
        cases=[_monitoring_case(row) for row in document.pairs],
    )


def _describe_problem(row: ProbeRow) -> str:
    return " ".join([f"{row.client} to {row.hsm} tcp/{row.port} {answer_words(row)}", *row.codes])


def _monitoring_case(row: ProbeRow) -> Case:
    level: NagiosState = NetVerdict(row.verdict).level
    labels = {"client": row.client, "hsm": row.hsm, "port": str(row.port), "family": f"ipv{row.family}"}
    measured = {"open_p50": row.p50, "open_p95": row.p95, "handshake": row.handshake}
    seconds = {name: value for name, value in measured.items() if value is not None}
    says = ""
    if level is not NagiosState.OK:
        says = row.error or f"{answer_words(row)}: {row.says}"
    return Case(labels=labels, level=level, says=says, seconds=seconds)


def _unreachable_names(document: NetProbed) -> list[str]:
    return [f"{row.client} {row.hsm} {row.port}" for row in document.pairs if row.verdict != NetVerdict.REACHABLE]


PROBE: View[NetProbed] = View(
    schema="net.probe@1",
    document=NetProbed,
    lines=_lines,
    names=_unreachable_names,
    items=lambda document: document.pairs,
    check=_monitoring_result,
)


type _PairKey = tuple[str, str, int, int]
"""Client, HSM, port and address family."""


@verb(
    "probe",
    "hsmctl -c prod net probe --local",
    "hsmctl -c prod net probe cluster-a2b3c4d5e6f --client app1 --client app2 --timeout 1m",
    "hsmctl -c prod net probe --client app1 --from-snapshot net.json -o nagios",
    checks=True,
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--client",
    "typed_clients",
    type=Completed("client"),
    metavar="NAME",
    multiple=True,
    help="Registered client to probe from. Default: all.",
)
@click.option("--local", is_flag=True, help="Probe from this machine.")
@options.port_option
@click.option(
    "--method",
    cls=Rare,
    type=click.Choice([str(method) for method in ProbeMethod]),
    help="channel: through the client, with TLS. command: with a shell there, TCP only. Default: the best that works.",
)
@timeout_option()
@options.snapshot_option
@options.fresh_option
def probe(
    session: Session,
    *,
    cluster: str | None,
    typed_clients: tuple[str, ...],
    local: bool,
    ports: tuple[int, ...] | None,
    method: str | None,
    from_snapshot: Path | None,
) -> int:
    """Test real connections from client hosts to the HSMs.

    It connects only to the HSMs' own ports and does not log in.

    To find out what blocks a connection use `net explain`.
    """
    net_options = options.NetOptions(
        cluster=cluster, typed_clients=typed_clients, ports=ports or (PORTS[0],), file=from_snapshot
    )
    # The cluster is not known yet. Unless clients were typed, they are selected again for it below.
    clients = _select_clients(session, typed_clients, "", local=local)
    if from_snapshot:
        probed_cluster, static_pairs, warnings = _analyze_snapshot_file(session, net_options)
    else:
        probed_cluster, static_pairs, warnings = _analyze_aws_network(
            session, net_options, clients, _SHARE_FOR_AWS * seconds_left()
        )
    if not typed_clients:
        clients = _select_clients(session, typed_clients, probed_cluster.cluster_id, local=local)
    if not (typed_clients or from_snapshot):
        # Leave out the hosts that are configured for another cluster, unless no client would remain.
        hosts_of_other_clusters = session.connection.use(ExpectedClients).hosts_of_other_clusters(probed_cluster)
        clients = tuple(client for client in clients if client not in hosts_of_other_clusters) or clients
    if not probe_targets(probed_cluster, net_options.ports or ()):
        raise Conflict("nothing to probe", "no HSM has an address", Command("hsm list", cluster=SAME_CLUSTER))
    # Even if AWS has used up the time limit, the probes get one second, or the whole limit if that is less.
    seconds = max(min(current_limit().seconds, 1.0), seconds_left())
    rows = _probe_all(
        session,
        probed_cluster,
        clients,
        net_options.ports or (),
        static_pairs,
        method=ProbeMethod(method) if method else None,
        seconds=seconds,
    )
    if probed_cluster.cluster_id and any(row.verdict == NetVerdict.UNKNOWN for row in rows):
        blocked = session.connection.use(NetProbes).recently_blocked(probed_cluster.cluster_id)
        rows = tuple(_apply_last_failed_probe(row, blocked) for row in rows)
    if not (typed_clients or local) and (untested := _names_without_login(session, probed_cluster.cluster_id)):
        warnings += (f"did not test {list_names(untested)}, where hsmctl has no login",)
    document = probe_document(rows)
    if probed_cluster.cluster_id:
        faults = client_fault_rows(session, probed_cluster, ((row.client, row.verdict) for row in rows))
        document = replace(document, client_faults=faults)
    return session.show(PROBE, document, region=probed_cluster.region or None, warnings=warnings, code=document.exit)


def _names_without_login(session: Session, cluster_id: str) -> list[str]:
    """Return the registered clients on which hsmctl cannot run commands, and so cannot probe from."""
    context = session.connection.context_of(cluster_id)
    return [entry.name for entry in context.clients if entry.name not in client_host_names(context)]


def _select_clients(session: Session, typed_clients: Sequence[str], cluster_id: str, *, local: bool) -> tuple[str, ...]:
    """Return the names of the clients to probe from.

    These are the typed clients, and this machine if `local` is set. With neither, they are all clients of the cluster
    that have a login.

    Raises Conflict if a typed client is not registered or has no login, or if there is no client at all.
    """
    registered_names = client_host_names(session.connection.context_of(cluster_id))
    names = tuple(dict.fromkeys(typed_clients))
    for name in names:
        if name in _names_without_login(session, cluster_id):
            fix = "run the test there with --local, or name its SSH host: " + set_client(name, host=HOST)
            raise Conflict(f"cannot test from {name}", "hsmctl has no login there", fix)
        if name not in registered_names:
            raise NotFound(
                f"no client {name}",
                f"the context has {', '.join(registered_names) or 'none'}",
                "add it: " + add_login(name),
            )
    if local:
        return tuple(dict.fromkeys((LOCAL, *names)))
    names = names or registered_names
    if not names:
        why = "the context has none"
        if cluster_id:
            why += f" for {cluster_id}"
        context = session.connection.context
        fix = ADD_CLIENT if has_client_host(context) else client_hint(context, "host")
        raise Conflict("no client host", why, "--local, or " + fix)
    return names


_SHARE_FOR_AWS = 2 / 3
"""The part of the time limit after which the static analysis is given up, so that the probes still run."""


def _analyze_snapshot_file(
    session: Session, net_options: options.NetOptions
) -> tuple[Cluster, Mapping[_PairKey, PairResult], tuple[str, ...]]:
    """Return a stand-in cluster with the snapshot's HSMs, the static verdicts, and no warnings.

    The `inquiry` is the parsed snapshot with the clients, HSMs and ports to analyze. `asked=None` drops its choice of
    one HSM.
    """
    inquiry = options.load_snapshot_file(replace(net_options, typed_clients=())).inquiry
    cluster = Cluster(cluster_id="", state=ClusterState.ACTIVE, region="", hsms=inquiry.hsms)
    all_pairs = replace(inquiry, ports=net_options.ports or inquiry.ports, families=(4, 6), asked=None)
    return cluster, _index_by_client_name(session, explain(all_pairs).pairs), ()


def _analyze_aws_network(
    session: Session, net_options: options.NetOptions, clients: Sequence[str], seconds: float
) -> tuple[Cluster, Mapping[_PairKey, PairResult], tuple[str, ...]]:
    """Return the cluster, the static verdicts for the clients that have a `source`, and warnings.

    If the network cannot be read within `seconds`, there are no verdicts and a warning says why. If the cluster is
    parked, which means kept without HSMs on purpose, the command ends here with exit code 0.
    """
    cluster = options.resolve_cluster(session, net_options)
    end_if_parked(session, cluster)
    if net_options.typed_clients:  # a client that was named need not be one of this cluster
        entries = session.connection.context_of(None).clients
    else:
        entries = session.connection.context_of(cluster).clients
    sources = [entry.name for entry in entries if entry.source and entry.name in clients]
    if not sources:
        return cluster, {}, ()
    try:
        with stop_after(seconds):
            ends, _ = options.resolve_endpoints(
                session, cluster, replace(net_options, typed_clients=tuple(sources), family="both")
            )
            inquiry = load(options.collect_snapshot(session, ends, net_options).document)
    except HsmctlError as error:
        return cluster, {}, (f"the AWS network configuration was not checked: {error}",)
    all_pairs = replace(inquiry, ports=net_options.ports or inquiry.ports, families=ends.families, asked=None)
    return cluster, _index_by_client_name(session, explain(all_pairs).pairs), ()


def _index_by_client_name(session: Session, pairs: Sequence[PairResult]) -> Mapping[_PairKey, PairResult]:
    """Return the static verdicts by registered client name, HSM, port and IP version.

    The analysis names a client by its `source`. Results for a source that no registered client has are dropped.
    """
    names = {entry.source: entry.name for entry in session.connection.context.clients if entry.source}
    return {(names[pair.client], pair.hsm, pair.port, pair.family): pair for pair in pairs if pair.client in names}


def _probe_all(
    session: Session,
    cluster: Cluster,
    clients: Sequence[str],
    ports: Sequence[int],
    static: Mapping[_PairKey, PairResult],
    *,
    method: ProbeMethod | None,
    seconds: float,
) -> tuple[ProbeRow, ...]:
    """Probe every HSM from every client; on a terminal, each result is shown when it arrives.

    Args:
        static: The results of `net explain` to compare with, by client name, HSM, port and IP version.
        seconds: The time limit for all probes together.
    """
    connection = session.connection
    deadline = connection.clock.monotonic() + seconds
    rows: dict[ProbePair, ProbeRow] = {}
    outcomes = connection.use(HostProbes).probe(cluster, clients, ports, deadline=deadline, method=method)
    for pair, outcome in outcomes:
        target = pair.target
        static_pair = static.get((pair.client, target.hsm_id, target.port, _family(target)))
        rows[pair] = _probe_row(pair, outcome, static_pair, method or ProbeMethod.CHANNEL)
        if session.out.interactive:
            session.out.say(f"{probe_mark(rows[pair]).glyph} {pair}: {answer_words(rows[pair])}")
    pairs = (ProbePair(client, target) for client in clients for target in probe_targets(cluster, ports))
    return tuple(rows[pair] for pair in pairs if pair in rows)


def _family(target: ProbeTarget) -> int:
    return 6 if ":" in target.address else 4


def _probe_row(
    pair: ProbePair, outcome: Outcome[ProbeResult], static: PairResult | None, method: ProbeMethod
) -> ProbeRow:
    """Combine a probe's result or error with the static verdict, if there is one, into an output row."""
    static_verdict = None
    codes: tuple[str, ...] = ()
    if static:
        static_verdict = static.verdict.value
        codes = tuple(dict.fromkeys(finding.code.value for finding in static.findings if finding.decides))
    result = None if isinstance(outcome, Failed) else outcome.value
    combined = combine_verdicts(static_verdict, result)
    verdict = combined.verdict
    # Without a probe result the verdict is unknown, unless the static analysis says that the path is blocked.
    if combined.agreement is Agreement.STATIC_DECIDES and verdict is not NetVerdict.BLOCKED:
        verdict = NetVerdict.UNKNOWN
    unmeasured_row = ProbeRow(
        client=pair.client,
        hsm=pair.target.hsm_id,
        address=pair.target.address,
        port=pair.target.port,
        family=_family(pair.target),
        method=(result.method if result else method).value,
        answer=None,
        detail=None,
        p50=None,
        p95=None,
        handshake=None,
        losses=0,
        fingerprint=None,
        static=static_verdict,
        codes=codes,
        agreement=combined.agreement.value,
        verdict=verdict.value,
        says=_append_codes(combined.sentence, codes, result),
        error=None,
        hint=None,
        denied=False,
    )
    if isinstance(outcome, Failed):
        error = outcome.error
        return replace(unmeasured_row, error=str(error), hint=error.hint or None, denied=isinstance(error, Denied))
    return _with_measurements(unmeasured_row, outcome.value)


def _apply_last_failed_probe(row: ProbeRow, blocked: Sequence[PastProbe]) -> ProbeRow:
    """Change an unknown verdict to blocked if the last stored probe of the same path was blocked.

    Only probes of the first HSM port are stored, so rows for other ports stay as they are.
    """
    for test in blocked:
        if row.verdict == NetVerdict.UNKNOWN and (row.client, row.address, row.port) == (
            test.client,
            test.address,
            PORTS[0],
        ):
            says = f"{row.says}; the last test, at {instant(test.at)}, failed: {test.why}"
            return replace(row, verdict=NetVerdict.BLOCKED.value, says=says)
    return row


def _with_measurements(row: ProbeRow, result: ProbeResult) -> ProbeRow:
    return replace(
        row,
        answer=result.answer.value,
        detail=result.detail or None,
        p50=result.p50,
        p95=result.p95,
        handshake=result.handshake,
        losses=result.losses,
        fingerprint=result.fingerprint,
    )


def _append_codes(sentence: str, codes: Sequence[str], result: ProbeResult | None) -> str:
    """Return the sentence with the finding codes, and a note if a port other than 2223 was refused.

    AWS does not confirm that HSMs listen on those other ports.
    """
    notes = list(codes)
    if result and result.answer is ProbeAnswer.REFUSED and result.target.port != PORTS[0]:
        notes.append(f"Client SDK 5 needs only port {PORTS[0]}")
    if notes:
        return sentence + f" ({', '.join(notes)})"
    return sentence


verbs = (probe,)
