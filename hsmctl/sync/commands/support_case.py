"""Defines `sync evidence`, which runs a sync check and writes its result to a file for AWS Support.

The file shows which keys differ between HSMs, by default without the names of keys and users. The check either judges a
real cluster by CloudWatch and cloudhsm-cli (`EvidenceResult`), or compares HSMs or tokens directly.
`repairing/support_case.py` has the file's format; the command itself prints only a summary and the checksum.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import chain, count
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import HsmctlError
from hsmctl.base.fanout import run_within
from hsmctl.base.marks import Mark
from hsmctl.base.time_limit import seconds_left
from hsmctl.cli.parameters import CLUSTER_NAME, OutputPath, timeout_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cli.view import Page, View
from hsmctl.sync.checking.check_sources import choose_sources
from hsmctl.sync.checking.checks import SyncChecks
from hsmctl.sync.checking.output_kinds import EVIDENCE_FILE
from hsmctl.sync.commands.typed_target import TypedTarget
from hsmctl.sync.repairing.support_case import HISTORY, EvidenceFacts, note_written, write
from hsmctl.sync.rules.checking.request import LAB_NODE, SyncRequest
from hsmctl.sync.rules.checking.result import EvidenceResult, SyncResult
from hsmctl.sync.rules.evidence.cluster_verdict import CoverageReport
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.verdict import SyncVerdict


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncEvidence:
    """The JSON document of the command, which describes the file that was written."""

    file: str
    sha256: str
    """The checksum of the file."""
    verdict: str
    keys: int
    """The number of keys in the file: those that differ, or are still changing."""
    says: str
    """That number in words, or why the keys are not known."""
    names: bool
    """Whether the file contains the labels and ids of those keys."""
    key_scope: KeyScope | None = None
    """Whose keys a client host has listed; null if it has listed none. The file names no user."""


@verb(
    "evidence",
    "hsmctl -c prod sync evidence cluster-a2b3c4d5e6f --out case-1234.json",
    "hsmctl --lab sync evidence --out bundle.json --with-names",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--out",
    "file",
    metavar="FILE",
    type=OutputPath(EVIDENCE_FILE),
    help="File to write. It must not exist. Default: case.json, or a numbered one if that exists.",
)
@click.option("--with-names", is_flag=True, help="Include labels and ids of the keys.")
@click.option("--via", type=click.Choice([*map(str, EvidenceLevel), LAB_NODE]), help="What to read, as in sync check.")
@timeout_option()
def evidence_sync(
    session: Session, cluster: str | None, file: Path | None, via: str | None, *, with_names: bool
) -> int:
    """Write a file for an AWS Support case: differing keys, cluster state and earlier checks.

    Keys are numbered and users are not named. The file contains no certificate, no key value and no account id.
    """
    request = SyncRequest(via=via)
    all_clusters: Sequence[Cluster] = ()
    checks = session.connection.use(SyncChecks)
    target = TypedTarget(session, cluster)
    result: SyncResult
    if choose_sources(
        session.connection.context, request, cluster
    ).compares:  # the file holds a comparison or evidence, never both
        all_clusters = _describe_clusters(session, seconds_left() / 2)  # first, as a hung HSM uses up the time
        result = checks.compare(target, request, target.show_progress)
    else:
        result = checks.check(target, request)
    report = result.report
    if isinstance(result, EvidenceResult):
        clusters = [result.cluster]
    else:
        cluster_ids = {reading.replica.cluster_id for reading in result.report.readings} | {cluster}
        clusters = [candidate for candidate in all_clusters if candidate.cluster_id in cluster_ids]
    file = file or _unused_file()
    facts = _collect_facts(session, clusters)
    evidence_file = write(file, report, facts, with_names=with_names)
    note_written(session.connection, facts, file)
    answer = SyncEvidence(
        file=str(file),
        sha256=evidence_file.sha256,
        verdict=report.verdict,
        keys=evidence_file.keys,
        says=evidence_file.says,
        names=with_names,
    )
    warnings: tuple[str, ...] = ()
    if isinstance(report, CoverageReport):
        warnings = tuple(f"the file is incomplete: {why}" for why in report.evidence.failures.values())
        answer = replace(answer, key_scope=report.evidence.key_scope)
    return session.show(EVIDENCE, answer, warnings=warnings)


def _unused_file() -> Path:
    names = chain(["case.json"], (f"case-{number}.json" for number in count(2)))
    return next(Path(name) for name in names if not Path(name).exists())


def _collect_facts(session: Session, clusters: Sequence[Cluster]) -> EvidenceFacts:
    """Collect what the file contains besides the check's report: region, clusters and earlier checks."""
    connection = session.connection
    now = connection.clock.now()
    return EvidenceFacts(
        at=now,
        environment=connection.context.environment,
        region=connection.context.region or "",
        clusters=tuple(clusters),
        history=connection.history.checks(None, now - HISTORY),
    )


def _describe_clusters(session: Session, seconds: float) -> Sequence[Cluster]:
    """Return the clusters as AWS describes them; none if AWS is not configured, fails or takes too long."""
    if session.connection.context.account_id is None:
        return ()
    clock = session.connection.clock
    try:
        return run_within(session.connection.account.clusters, "AWS", clock=clock, deadline=clock.monotonic() + seconds)
    except HsmctlError as error:
        session.out.say(f"warning: the file does not include the cluster state: {error}")
        return ()


def _lines(written: SyncEvidence, _: Page) -> Iterator[str]:
    names = "with labels and IDs" if written.names else "names redacted"
    mark = Mark.UNREADABLE if written.verdict == SyncVerdict.UNKNOWN else Mark.REPORTED
    yield f"{mark.glyph} Wrote {written.file}: {written.says}, {names}"
    if written.key_scope:
        yield f"  {written.key_scope.line}"
    yield f"  SHA-256 {written.sha256}"
    yield "Attach it to a case with AWS Support."
    yield "next: " + Command("sync check", cluster=SAME_CLUSTER)


EVIDENCE: View[SyncEvidence] = View(
    schema="sync.evidence@1", document=SyncEvidence, lines=_lines, names=lambda written: [written.file]
)

verbs = (evidence_sync,)
