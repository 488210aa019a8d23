"""`net probe`: connect from client hosts to the HSMs, and compare the results with `net explain`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.base.alarm import stopped_after
from hsmctl.base.errors import Conflict, Denied, HsmctlError
from hsmctl.base.evidence import Failed, Outcome
from hsmctl.cli.session import Session
from hsmctl.cli.verb import Seconds, verb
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
from hsmctl.net.commands import options as ask
from hsmctl.net.commands.probe_output import PROBE, ProbeRow, answer_words, probe_document, symbol
from hsmctl.net.explain import explain, load
from hsmctl.net.rules.finding import PairResult
from hsmctl.net.rules.probe_verdict import Agreement, ProbeVerdict, combine

_PairKey = tuple[str, str, int, int]
"""Client, HSM, port and address family."""


@verb(
    "probe",
    "hsmctl -c prod net probe --local",
    "hsmctl -c prod net probe cluster-a2b3c4d5e6f --client app1 --client app2 --timeout 1m",
    "hsmctl -c prod net probe --client app1 --from-snapshot net.json -o nagios",
    checks=True,
)
@click.argument("cluster", required=False)
@click.option("--client", "words", metavar="NAME", multiple=True, help="Registered client to probe from. Default: all.")
@click.option("--local", is_flag=True, help="Probe from this machine.")
@ask.port_option
@click.option(
    "--method",
    type=click.Choice([str(method) for method in ProbeMethod]),
    default=str(ProbeMethod.CHANNEL),
    show_default=True,
    help="channel: through the client's sshd. command: with a shell there, TCP only.",
)
@click.option("--deadline", type=Seconds(), default="30s", show_default=True, help="Time limit.")
@ask.snapshot_option
@ask.fresh_option
def probe(
    session: Session,
    *,
    cluster: str | None,
    words: tuple[str, ...],
    local: bool,
    ports: tuple[int, ...] | None,
    method: str,
    deadline: float,
    from_snapshot: Path | None,
    fresh: bool,
) -> int:
    """Connect from client hosts to the HSMs, to test the network.

    It connects only to the HSMs' own ports and does not log in.
    """
    question = ask.NetOptions(cluster=cluster, words=words, ports=ports or (PORTS[0],), file=from_snapshot, fresh=fresh)
    clients = _clients(session, words, local=local)
    if from_snapshot:
        estate, static, warnings = _from_file(session, question)
    else:
        estate, static, warnings = _from_aws(session, question, clients, _PART_FOR_AWS * deadline)
    targets = probe_targets(estate, question.ports or ())
    if not targets:
        raise Conflict("nothing to probe", "no HSM has an address", "hsmctl hsm list")
    left = max(min(deadline, 1.0), deadline - session.lived())
    rows = _probe_all(session, clients, targets, static, (ProbeMethod(method), left))
    document = probe_document(rows)
    return session.show(PROBE, document, region=estate.region or None, warnings=warnings, code=document.exit)


def _clients(session: Session, words: Sequence[str], *, local: bool) -> tuple[str, ...]:
    """The named clients; if none are named, only this machine (--local) or all clients with a host.

    Raises:
        Conflict: the context has no such client, or none at all.
    """
    known = [entry.name for entry in session.hsmctl.context.clients if entry.host]
    chosen = tuple(dict.fromkeys(words)) or (() if local else tuple(known))
    for name in chosen:
        if name not in known:
            raise Conflict(f"no client {name}", f"the context has {', '.join(known) or 'none'}", _REGISTER)
    if not (chosen or local):
        raise Conflict("no client host", "the context has none", f"--local, or {_REGISTER}")
    return (*([LOCAL] if local else []), *chosen)


_REGISTER = "add it to [[context.NAME.clients]] with its host"
_PART_FOR_AWS = 2 / 3
"""The part of the time limit after which the static analysis is given up, so that the probes still run."""


def _from_file(
    session: Session, question: ask.NetOptions
) -> tuple[Cluster, Mapping[_PairKey, PairResult], tuple[str, ...]]:
    """The HSMs in a snapshot, and the verdicts for its clients."""
    inquiry = ask.from_file(replace(question, words=())).inquiry
    estate = Cluster(cluster_id="", state=ClusterState.ACTIVE, region="", hsms=inquiry.hsms)
    asked = replace(inquiry, ports=question.ports or inquiry.ports, families=(4, 6), asked=None)
    return estate, _by_client_name(session, explain(asked).pairs), ()


def _from_aws(
    session: Session, question: ask.NetOptions, clients: Sequence[str], seconds: float
) -> tuple[Cluster, Mapping[_PairKey, PairResult], tuple[str, ...]]:
    """The cluster, and the static verdicts for clients with a `source`; if that fails, a warning says why."""
    estate = ask.cluster_of(session, question)
    sources = [entry.name for entry in session.hsmctl.context.clients if entry.source and entry.name in clients]
    if not sources:
        return estate, {}, ()
    try:
        with stopped_after(seconds - session.lived()):
            ends, _ = ask.endpoints_of(session, estate, replace(question, words=tuple(sources), family="both"))
            inquiry = load(ask.collect_snapshot(session, ends, question).document)
    except HsmctlError as error:
        return estate, {}, (f"no static analysis: {error}",)
    asked = replace(inquiry, ports=question.ports or inquiry.ports, families=ends.families, asked=None)
    return estate, _by_client_name(session, explain(asked).pairs), ()


def _by_client_name(session: Session, pairs: Sequence[PairResult]) -> Mapping[_PairKey, PairResult]:
    """Static verdicts by the names of the registered clients."""
    names = {entry.source: entry.name for entry in session.hsmctl.context.clients if entry.source}
    return {(names[pair.client], pair.hsm, pair.port, pair.family): pair for pair in pairs if pair.client in names}


def _probe_all(
    session: Session,
    clients: Sequence[str],
    targets: Sequence[ProbeTarget],
    static: Mapping[_PairKey, PairResult],
    how: tuple[ProbeMethod, float],
) -> tuple[ProbeRow, ...]:
    """Probe every target from every client; on a terminal, each result is shown when it arrives."""
    method, seconds = how
    facade = session.hsmctl
    until = facade.clock.monotonic() + seconds
    rows: dict[ProbePair, ProbeRow] = {}
    for pair, outcome in facade.probe.probe(clients, targets, deadline=until, method=method):
        target = pair.target
        known = static.get((pair.client, target.hsm_id, target.port, _family(target)))
        rows[pair] = _row(pair, outcome, known, method)
        if session.out.interactive:
            session.out.say(f"{symbol(rows[pair]).glyph} {pair}: {answer_words(rows[pair])}")
    return tuple(rows[ProbePair(client, target)] for client in clients for target in targets)


def _family(target: ProbeTarget) -> int:
    return 6 if ":" in target.address else 4


def _row(pair: ProbePair, outcome: Outcome[ProbeResult], static: PairResult | None, method: ProbeMethod) -> ProbeRow:
    error = outcome.error if isinstance(outcome, Failed) else None
    result = None if isinstance(outcome, Failed) else outcome.value
    both = combine(static.verdict.value if static else None, result)
    # Without a probe result the verdict is unknown, unless the static analysis says that the path is blocked.
    unseen = both.agreement is Agreement.STATIC_DECIDES and both.verdict is not ProbeVerdict.BLOCKED
    codes = tuple(dict.fromkeys(found.code.value for found in static.findings if found.decides)) if static else ()
    return ProbeRow(
        client=pair.client,
        hsm=pair.target.hsm_id,
        address=pair.target.address,
        port=pair.target.port,
        family=_family(pair.target),
        method=method.value,
        answer=result.answer.value if result else None,
        detail=(result.detail or None) if result else None,
        p50=result.p50 if result else None,
        p95=result.p95 if result else None,
        handshake=result.handshake if result else None,
        losses=result.losses if result else 0,
        fingerprint=result.fingerprint if result else None,
        static=static.verdict.value if static else None,
        codes=codes,
        agreement=both.agreement.value,
        verdict=ProbeVerdict.UNKNOWN.value if unseen else both.verdict.value,
        says=_with_codes(both.sentence, codes, result),
        error=str(error) if error else None,
        hint=(error.hint or None) if error else None,
        denied=isinstance(error, Denied),
    )


def _with_codes(sentence: str, codes: Sequence[str], result: ProbeResult | None) -> str:
    """The sentence with its codes; AWS does not confirm that HSMs listen on ports other than 2223."""
    spare = result and result.answer is ProbeAnswer.REFUSED and result.target.port != PORTS[0]
    more = [*codes, *([f"Client SDK 5 needs only port {PORTS[0]}"] if spare else [])]
    return f"{sentence} ({', '.join(more)})" if more else sentence


verbs = (probe,)
