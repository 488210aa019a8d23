"""Builds the answer of `hsmctl status` from the results of all regions.

`-o json` prints these dataclasses as they are, so their field names are a public format; `status_view.py` turns them
into text.

The answer says what was not checked, so that "No problems" is not read as more than it is. For example, without `--all`
the keys are only counted, not listed.
"""

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

from hsmctl.base.command import Command, join_text
from hsmctl.base.errors import Conflict, HsmctlError
from hsmctl.base.evidence import Failed, Ok, value_or
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.cli.suggestions import with_runnable_commands
from hsmctl.state.rules.certificate_list import ListedCertificate
from hsmctl.state.rules.certificates import CertificateKind
from hsmctl.status.rules.certificate_findings import kinds_text, known_certificates, reading_command, unread_kinds
from hsmctl.status.rules.problem import Cause, Problem, StatusSeverity
from hsmctl.status.rules.status import ClusterStatus, exit_code
from hsmctl.status.rules.unfinished import UnfinishedWork
from hsmctl.status.status import RegionReader, RegionStatus
from hsmctl.sync.rules.evidence.cluster_evidence import Clue, ClusterEvidence, EvidenceKind, NextStep
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.unlisted_owners import owner_names


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusFindingRow:
    """One problem of a cluster, or one check that passed."""

    topic: str
    """state, hsm, zones, keys, users, kms, backup, reach, certificate, capacity, type, hold or operation."""
    about: str | None
    """The HSM, key store, certificate or limit it is about; null for the cluster itself."""
    severity: str
    """critical, unknown, warning, pending or ok."""
    brief: str
    """Two or three words for the cell of a table."""
    says: str
    """The finding as a sentence."""
    grade: str | None
    """How it is known; null if the finding is that something is unknown."""
    at: datetime | None
    """Time of the data, if it is not current."""
    way_out: str | None
    """The next step, if a script may run it without a person's decision."""
    hsms: tuple[str, ...] = ()
    """The HSMs on which a key or user is wrong, if they can be named."""
    certainty: str | None = None
    """How sure `hsms` is: certain, probable, candidates or unknown."""
    since: datetime | None = None
    """The earliest time at which it is known to have been wrong."""
    effect: str | None = None
    cause: str = Cause.NONE
    """What kind of thing is wrong, such as missing, unhealthy or probe-failed; with cluster, topic and about it stays
    the same while the problem lasts."""
    suggestion: str | None = None
    """What an operator may decide to do; for people."""
    error: str | None = None
    """Why it could not be read."""
    evidence: tuple[Clue, ...] = ()
    next_steps: tuple[NextStep, ...] = ()
    caution: str | None = None
    """What must not be done."""
    part_of: int | None = None
    """The index, among the cluster's findings, of the one that causes this one; null if there is none."""
    says_age: bool = False
    """Whether `says` tells the age of its data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateRow:
    """Describes one certificate that hsmctl has seen."""

    kind: str
    """cluster, anchor, client, stored or integration."""
    name: str
    """What it certifies in the cluster, a trust anchor's reference, a client's file, a label, or an integration."""
    host: str | None
    subject: str | None
    sha256: str | None
    expires: datetime
    standing: str
    """valid, expiring, expired, superseded or dismissed."""
    needed_by: str
    read_at: datetime | None
    """Null if it was read just now from AWS."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStatusRow:
    """Status of one cluster."""

    cluster_id: str
    name: str | None
    context: str | None
    region: str
    state: str
    hsms_active: int
    hsms_total: int
    zones: Mapping[str, int]
    """ACTIVE HSMs by zone."""
    severity: str
    """The worst of its findings."""
    why: str
    """The sentence of the worst finding."""
    findings: tuple[StatusFindingRow, ...]
    """Worst first."""
    certificates: tuple[CertificateRow, ...] = ()
    """The first to expire first."""
    unread_certificates: Mapping[str, str] = field(default_factory=dict)
    """The kinds that were never read completely, each with the command that reads it."""
    hsms_working: int | None = None
    """The ACTIVE HSMs that are not known to have failed; null if their health could not be read."""
    min_hsms: int | None = None
    """The setting, if it is stated."""
    running: tuple[str, ...] = ()
    """A sentence about each operation that is running on it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class UnreadRegionRow:
    """Names a region that could not be read."""

    place: str
    why: str
    hint: str | None


@dataclass(frozen=True, slots=True, kw_only=True)
class UnfinishedRow:
    """Describes an interrupted operation that is on none of the listed clusters, or what a drill left."""

    about: str
    """The id of the operation, or of the drill's temporary cluster."""
    state: str
    """interrupted, left-behind, or unknown if it could not be read."""
    severity: str
    context: str | None
    region: str
    says: str
    since: datetime | None
    way_out: str | None
    """The command that resumes or removes it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StatusShown:
    """The whole answer of `status`: the worst severity, a summary sentence, and the clusters, worst first."""

    severity: str
    says: str
    exit: int
    counts: Mapping[str, int]
    """Findings by severity."""
    clusters: tuple[ClusterStatusRow, ...]
    unread: tuple[UnreadRegionRow, ...]
    """Regions that could not be listed."""
    not_asked: str | None = None
    """What this run did not check, and the option that checks it; null if nothing was left out."""
    unfinished: tuple[UnfinishedRow, ...] = ()


def status_document(results: Sequence[RegionStatus], *, host: bool, every_check: bool = False) -> StatusShown:
    """Convert the answers of the regions for output; `host` and `every_check` stand for --host and --all."""
    statuses: list[tuple[RegionReader, ClusterStatus]] = []
    unfinished: list[UnfinishedRow] = []
    for result in results:
        if isinstance(result.outcome, Ok):
            statuses += [(result.region, status) for status in result.outcome.value]
        unfinished += [
            _with_region_commands(result.region, _unfinished_row(result.region, work)) for work in result.unfinished
        ]
    statuses.sort(key=lambda pair: pair[1].severity.rank)
    errors = [result.error for result in results if result.error]
    unread = tuple(
        UnreadRegionRow(
            place=str(result.region),
            why=str(result.error),
            hint=_with_region_commands(result.region, result.error.hint) or None,
        )
        for result in results
        if result.error
    )
    work_problems = [work.problem for result in results for work in result.unfinished]
    findings = [*(finding for _, status in statuses for finding in status.findings), *work_problems]
    severities = [finding.severity for finding in findings]
    counts = {str(severity): severities.count(severity) for severity in StatusSeverity}
    causes = Counter(finding.severity for finding in findings if finding.follows_from is None)
    if unread:
        severities.append(StatusSeverity.UNKNOWN)
    not_asked = _skipped_checks_note([status for _, status in statuses], host=host, every_check=every_check)
    if every_check:
        not_asked = join_text(". ", (not_asked, _backing_keys_note(statuses)))
    return StatusShown(
        severity=min(severities, key=lambda severity: severity.rank, default=StatusSeverity.OK),
        says=_summary_sentence(causes, len(statuses), [region.place for region in unread], errors),
        exit=exit_code([status for _, status in statuses], errors, work_problems),
        counts=counts,
        clusters=tuple(_with_region_commands(region, _cluster_row(region, status)) for region, status in statuses),
        unread=unread,
        not_asked=not_asked or None,
        unfinished=tuple(unfinished),
    )


def _skipped_checks_note(statuses: Sequence[ClusterStatus], *, host: bool, every_check: bool) -> str:
    """Return the sentences about what this run did not check, without a final period; empty if nothing."""
    if not statuses:
        return ""
    unread_certificate_kinds = {kind for status in statuses if status.facts for kind in unread_kinds(status.facts)}
    if every_check:
        sentences = [_unchecked_paths_note(statuses), _unlisted_keys_note(statuses)]
        # Most clusters have none of these, and no check of health reads them. `-o wide` says how to.
        unread_certificate_kinds -= {CertificateKind.STORED, CertificateKind.INTEGRATION}
        if unread_certificate_kinds:
            names = kinds_text(kind for kind in CertificateKind if kind in unread_certificate_kinds)
            sentences.append(f"Never read {names} (see -o wide)")
        return ". ".join(filter(None, sentences))
    skipped = ["each key", "the hosts' set-up"] if host else ["each key and user", "client hosts"]
    if unread_certificate_kinds:
        skipped.append("some certificates")
    last_sentence = f"Not checked: {', '.join(skipped)} (add --all)"
    return ". ".join(filter(None, (*_stopped_host_notes(statuses), _unchecked_paths_note(statuses), last_sentence)))


def _unchecked_paths_note(statuses: Sequence[ClusterStatus]) -> str:
    """Name the clients whose settings do not say where their traffic comes from."""
    names = {name: None for status in statuses if status.facts for name in status.facts.unchecked_clients}
    if not names:
        return ""
    return f"Did not check the network path of {list_names(list(names))} (no source is set)"


def _backing_keys_note(statuses: Sequence[tuple[RegionReader, ClusterStatus]]) -> str:
    """Say how to find a KMS key whose backing key no HSM has. That needs an admin, as whom no check logs in."""
    comparisons = [
        _with_region_commands(
            region, Command("kms key list", store.store_id, cluster=None, options={"--compare": True})
        )
        for region, status in statuses
        if status.facts
        for store in value_or(status.facts.stores, ())
        if store.cluster_id == status.cluster.cluster_id
    ]
    if not comparisons:
        return ""
    return "Did not check that each KMS key has its backing key; run " + join_text("; ", comparisons)


def _evidence_of(statuses: Sequence[ClusterStatus]) -> Iterator[ClusterEvidence]:
    """Yield what was read about the keys and users of each cluster, where that has succeeded."""
    for status in statuses:
        if status.facts and isinstance(status.facts.coverage, Ok):
            yield status.facts.coverage.value.evidence


def _stopped_host_notes(statuses: Sequence[ClusterStatus]) -> Iterator[str]:
    """Name each client host that did not answer, and the one that was used instead."""
    for evidence in _evidence_of(statuses):
        for host in evidence.skipped_hosts:
            if host.may_be_stopped and evidence.host:
                yield f"Client host {host.says}; used {evidence.host}"


def _unlisted_keys_note(statuses: Sequence[ClusterStatus]) -> str:
    """Return sentences about the keys that even `--all` only counted.

    A listing that was tried and failed is not mentioned, because it is a problem of its own. The exception is a user
    for whom the settings accept counting (`accepted`).
    """
    unserved_ids = []
    owners: set[str] = set()
    for evidence in _evidence_of(statuses):
        if evidence.users is None:
            unserved_ids.append(evidence.cluster_id)
        if not (evidence.key_scope and evidence.key_scope.complete):
            owners.update(
                unlisted_owner.user
                for unlisted_owner in evidence.unlisted
                if unlisted_owner.accepted or not unlisted_owner.has_failed
            )
    sentences = []
    if owners:
        sentences.append(f"The keys of {owner_names(owners)} were only counted")
    if unserved_ids:
        sentences.append(
            f"Without a usable client host, the keys and users of {list_names(unserved_ids)} were not listed"
        )
    return ". ".join(sentences)


def _with_region_commands[T](region: RegionReader, row: T) -> T:
    """Return the row with commands for its own context and region; one answer may cover several."""
    if region.shell_context is None:
        return row
    return with_runnable_commands(row, region.shell_context, None)


def _unfinished_row(region: RegionReader, work: UnfinishedWork) -> UnfinishedRow:
    return UnfinishedRow(
        about=work.problem.about,
        state=work.state,
        severity=work.problem.severity,
        context=region.context or None,
        region=region.name,
        says=work.problem.says,
        since=work.problem.as_of,
        way_out=str(work.problem.remedy.fix) or None,
    )


def _summary_sentence(
    counts: Counter[StatusSeverity], clusters: int, unread: Sequence[str], errors: Sequence[HsmctlError]
) -> str:
    """Name the unreadable regions and count the problems: `1 critical problem, 2 warnings in 3 clusters`."""
    nouns = {
        StatusSeverity.CRITICAL: "critical problem",
        StatusSeverity.WARNING: "warning",
        StatusSeverity.UNKNOWN: "unknown result",
    }
    sentences = []
    if unread:
        only_not_found = all(isinstance(error, Conflict) for error in errors)
        action = "find the cluster in" if only_not_found else "read"
        sentences.append(f"Could not {action} {list_names(unread)}")
    problems = ", ".join(pluralize(counts[severity], noun) for severity, noun in nouns.items() if counts[severity])
    if clusters:
        sentences.append(f"{problems or 'No problems'} in {pluralize(clusters, 'cluster')}")
    elif problems:
        sentences.append(problems)
    return ". ".join(sentences) or "No clusters found"


def _cluster_row(region: RegionReader, status: ClusterStatus) -> ClusterStatusRow:
    cluster = status.cluster
    positions: dict[Hashable, int] = {finding.identity: position for position, finding in enumerate(status.findings)}
    facts = status.facts
    kinds = unread_kinds(facts) if facts else ()
    working = facts.situation.remaining_hsms(()) if facts else cluster.active_hsms
    return ClusterStatusRow(
        cluster_id=cluster.cluster_id,
        name=cluster.tags.get("Name"),
        context=region.context or None,
        region=cluster.region,
        state=cluster.state,
        hsms_active=len(cluster.active_hsms),
        hsms_total=len(cluster.hsms),
        hsms_working=None if facts and isinstance(facts.unhealthy, Failed) else len(working),
        min_hsms=facts.size.min_hsms if facts else None,
        running=facts.running if facts else (),
        zones={zone: sum(hsm in cluster.active_hsms for hsm in hsms) for zone, hsms in cluster.hsms_by_zone().items()},
        severity=status.severity,
        why=status.findings[0].says,
        findings=tuple(
            replace(_finding_row(finding), part_of=positions.get(finding.follows_from)) for finding in status.findings
        ),
        certificates=tuple(map(_certificate_row, known_certificates(status.facts))) if status.facts else (),
        unread_certificates={kind: reading_command(kind, cluster.cluster_id) for kind in kinds},
    )


def _certificate_row(certificate: ListedCertificate) -> CertificateRow:
    return CertificateRow(
        kind=certificate.kind,
        name=certificate.name,
        host=certificate.host or None,
        subject=certificate.subject or None,
        sha256=certificate.sha256 or None,
        expires=certificate.expires,
        standing=certificate.standing,
        needed_by=certificate.needed_by,
        read_at=certificate.read_at,
    )


def _finding_row(finding: Problem) -> StatusFindingRow:
    """Convert a problem to a row, with the evidence of its sync check if it comes from one.

    If that check could not read AWS's counts (the level `CONTROL`), its sentence becomes the row's `error`, by which
    the text output merges findings.
    """
    row = StatusFindingRow(
        says_age=finding.says_age,
        topic=finding.topic,
        about=finding.about or None,
        severity=finding.severity,
        brief=finding.brief,
        says=finding.says,
        grade=finding.grade,
        at=finding.as_of,
        way_out=str(finding.remedy.fix) or None,
        cause=finding.cause,
        suggestion=str(finding.remedy.suggestion) or None,
        error=str(finding.error) if finding.error else None,
        next_steps=finding.remedy.steps,
    )
    details = finding.sync_finding
    if details is None:
        return row
    if details.kind is EvidenceKind.CONNECTION and details.name == EvidenceLevel.CONTROL:
        row = replace(row, error=details.says)
    return replace(
        row,
        hsms=details.hsms,
        certainty=details.certainty,
        since=details.since,
        effect=details.effect or None,
        evidence=details.clues,
        caution=details.caution or None,
    )
