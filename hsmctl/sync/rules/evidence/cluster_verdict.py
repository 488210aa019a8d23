"""The verdict of a sync check on a real cluster, and the sentences that say what the check has covered.

The HSMs of a real cluster cannot be read one by one without special means. The *evidence* is what can be read instead:
CloudWatch's counts of keys and users, and what cloudhsm-cli on a client host reports about all HSMs together. That
never proves that the HSMs are equal, so the best verdict is "no difference seen", not "in sync". A known error counts
more than missing evidence.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime

from hsmctl.aws.metrics import Sample
from hsmctl.base.errors import ExitCode
from hsmctl.base.text_format import count_of_total, list_names, pluralize, short_label, user_names
from hsmctl.cluster.rules.count_gaps import gap_series
from hsmctl.cluster.rules.lasting_gaps import GapTrend
from hsmctl.cluster.rules.parking import Parking
from hsmctl.state.rules.observation import Observation, StoredFinding
from hsmctl.sync.rules.evidence.cluster_evidence import (
    COPYING,
    GONE,
    KEY_METRIC,
    USER_METRIC,
    ClusterEvidence,
    EvidenceKind,
    SyncFinding,
    SyncSeverity,
)
from hsmctl.sync.rules.evidence.cluster_findings import cluster_findings
from hsmctl.sync.rules.evidence.count_history import CountHistory
from hsmctl.sync.rules.verdict import SyncVerdict
from hsmctl.token.rules.hsm_limits import limits

_MOST_CERTIFICATES = 60
"""The most certificates that a cluster stores (user guide, quotas)."""


@dataclass(frozen=True, slots=True)
class ComparedItem:
    """One row of what a check has compared, such as "12 keys" with the result "on every HSM", or "not checked"."""

    item: str
    result: str
    checked: bool
    kind: EvidenceKind


@dataclass(frozen=True, slots=True, kw_only=True)
class HsmCounts:
    """What CloudWatch counts on one HSM."""

    hsm_id: str
    zone: str
    keys: int | None
    users: int | None
    at: datetime | None
    """The time of the key count."""
    gaps: tuple[Sample, ...]
    """How many keys it had fewer than the fullest HSM, for each minute of the last hour."""
    suspected: bool
    """Whether a finding names it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CoverageReport:
    """The verdict on a cluster, with the facts behind it."""

    evidence: ClusterEvidence
    findings: tuple[SyncFinding, ...]
    verdict: SyncVerdict
    scope: str
    """How much the check could see, in one line."""
    full_scope: bool
    """Whether the check saw every key on every HSM."""
    key_trend: GapTrend = field(default_factory=GapTrend)
    """Which HSMs have stayed behind in the key counts, and the smallest loss that the counts would show."""
    observation: Observation | None = None
    """What the history stores of this check; None if the check only read counts."""
    certificate_notes: tuple[Observation, ...] = ()
    """What the history also stores about the trust anchors and the host's client certificate."""
    roster_notes: tuple[Observation, ...] = ()
    """What it also stores about the HSMs that the cluster has and had."""
    unresolved: tuple[StoredFinding, ...] = ()
    """The cluster's open problems after this check, including those that it could not see."""
    parking: Parking | None = None
    """Set if the cluster was scaled to no HSMs, so that its keys exist only in a backup."""
    gone_keys: tuple[str, ...] = ()
    """The names of the keys that an earlier check listed and no HSM has, and whose deletion may yet be confirmed."""
    postponed_by: str = ""
    """Set if no key could be listed because the cluster is being parked or brought up: a clause that says so."""

    @property
    def notes(self) -> tuple[Observation, ...]:
        """What the history stores beside the check's own observation."""
        return *self.roster_notes, *self.certificate_notes

    def with_unseen(self, finding: SyncFinding) -> CoverageReport:
        """Return the report with one more thing that could not be checked."""
        findings = (*self.findings, finding)
        return replace(self, findings=findings, verdict=_verdict(self.evidence, findings))

    @property
    def smallest_gap(self) -> int:
        """Return the fewest keys whose loss the counts would show."""
        return self.key_trend.smallest

    @property
    def gap_limit(self) -> str:
        """Return what counts that change quickly cannot show, as a sentence; empty if they would show a single key."""
        if self.smallest_gap == 1:
            return ""
        return f"The counts change so quickly that they can miss a gap of fewer than {self.smallest_gap:,} keys."

    @property
    def exit_code(self) -> ExitCode:
        """Return the verdict as an exit code."""
        return self.verdict.exit_code

    @property
    def problems(self) -> tuple[SyncFinding, ...]:
        """Return the findings that decide the verdict, worst first.

        A NOTE does not, except that about a key which is still being copied: it makes the check incomplete.
        """
        return tuple(
            finding
            for finding in self.findings
            if finding.severity is not SyncSeverity.NOTE or finding.cause == COPYING
        )

    @property
    def headline(self) -> str:
        """Return the result in one sentence: the worst problem, or what agrees."""
        if problems := self.problems:
            sentence = problems[0].sentence
            if len(problems) > 1:
                sentence += f" (and {pluralize(len(problems) - 1, 'more problem')})"
            return ". ".join(filter(None, (self.agreement, sentence)))
        evidence = self.evidence
        if self.parking:
            return f"The cluster is {self.parking.says}"
        if self.postponed_by:
            return "The cluster is out of service, as planned"
        hsms = pluralize(len(evidence.active), "HSM")
        if scope := evidence.key_scope:
            return f"No differences found in {scope.compared_keys}, on {hsms}"
        if evidence.users is not None:
            return f"No differences found in {pluralize(len(evidence.users), 'user')} on {hsms}"
        if self.findings or self.gap_limit:
            return "No lasting differences found in the counts of keys and users"
        return f"No differences found in the counts of keys and users on {hsms}"

    @property
    def agreement(self) -> str:
        """Say that the working HSMs agree, if only silent ones keep the check from passing; else nothing."""
        evidence = self.evidence
        others = (problem for problem in self.problems if problem.cause != COPYING)
        if not (evidence.silent and evidence.reaches_working and evidence.users is not None):
            return ""
        if any(problem.kind is not EvidenceKind.HSM for problem in others):
            return ""
        scope = evidence.key_scope
        compared = scope.compared_keys if scope else pluralize(len(evidence.users), "user")
        if (count := len(evidence.answering_ids)) == 1:
            return f"The only working HSM has {compared}"
        return f"The {count} working HSMs agree on {compared}"

    @property
    def summary(self) -> str:
        """Return the verdict with the worst problem; without problems, the headline and which keys were not listed."""
        if self.problems:
            return f"{self.verdict}: {self.headline}"
        left_out = self.not_checked if self.evidence.keys is None and not self.parking else self._other_keys
        return ". ".join(filter(None, (self.headline, left_out.removesuffix("."), gone_keys_sentence(self.gone_keys))))

    @property
    def checked(self) -> str:
        """Return what was checked and what was not, in sentences."""
        scope = self.evidence.key_scope
        if scope is None:
            return self.not_checked
        return f"Checked {scope.keys} through {self.evidence.host}. {self.not_checked}".strip()

    @property
    def not_checked(self) -> str:
        """Return what was not checked, as a sentence; empty if nothing was left out."""
        evidence = self.evidence
        if evidence.keys is None:
            what = "Keys" if evidence.users is not None else "Keys, users and policies"
            if self.postponed_by:
                return f"{what} were not listed, because {self.postponed_by}."
            if evidence.has_all_key_counts:
                return f"{what} were not listed, only counted. {self.gap_limit}".strip()
            return f"{what} were not listed."
        if others := self._other_keys:
            return f"{others} {self.gap_limit}".strip()
        return ""

    @property
    def _other_keys(self) -> str:
        """Return the sentence about the keys that were not listed; empty if there is nothing to say.

        A complete scope gets a sentence only to explain a higher count, or to say that the unlisted users have no keys.
        """
        scope = self.evidence.key_scope
        if scope is None:
            return ""
        if scope.complete and scope.unseen_keys:
            return f"{_count_surplus(scope.unseen_keys)}."
        if scope.complete and scope.unlisted:  # the count is some minutes old
            return f"By AWS's counts, no key belongs to {user_names(scope.unlisted_users)}."
        if self.evidence.has_all_key_counts:
            return scope.uncovered_sentence("compared by count")
        return scope.uncovered_sentence()

    @property
    def compared(self) -> tuple[ComparedItem, ...]:
        """Return what agrees and what was not seen; the findings are the rest."""
        return tuple(_compared_items(self.evidence, self.problems))

    @property
    def hsms(self) -> tuple[HsmCounts, ...]:
        """Return the counts of each ACTIVE HSM.

        CloudWatch's metric for users is how many more an HSM can take, so it is subtracted from the limit of the HSM
        type.
        """
        evidence = self.evidence
        keys = evidence.counts.get(KEY_METRIC, {})
        free_slots = evidence.counts.get(USER_METRIC, {})
        users = {hsm_id: limits(evidence.hsm_type).users - slots for hsm_id, slots in free_slots.items()}
        series = evidence.series.get(KEY_METRIC, {})
        counted_at = {hsm_id: samples[-1].at for hsm_id, samples in series.items() if samples}
        gaps = gap_series(series, [hsm_id for hsm_id in evidence.active if hsm_id in keys])
        suspects = {hsm_id for problem in self.problems for hsm_id in problem.hsms}
        return tuple(
            HsmCounts(
                hsm_id=hsm_id,
                zone=evidence.zones.get(hsm_id, ""),
                keys=keys.get(hsm_id),
                users=users.get(hsm_id),
                at=counted_at.get(hsm_id),
                gaps=gaps.get(hsm_id, ()),
                suspected=hsm_id in suspects,
            )
            for hsm_id in evidence.active
        )


def gone_keys_sentence(names: Sequence[str]) -> str:
    """Return the one sentence about keys that are gone, without a period; empty if there are none."""
    if not names:
        return ""
    labels = list_names([short_label(name) for name in dict.fromkeys(names)])
    verb = "is" if len(names) == 1 else "are"
    return f"{pluralize(len(names), 'key')} {verb} gone, and no audit log shows a deletion so far: {labels}"


def _compared_items(evidence: ClusterEvidence, problems: Sequence[SyncFinding]) -> Iterator[ComparedItem]:
    """Yield a row for the keys, users, trust anchors and quorum settings that `problems` do not name.

    For example, 12 listed keys of which 2 have a problem give "10 of 12 keys", "on every HSM". Keys that only AWS's
    count shows are added to the total, and get a last row as not listed. A problem with the cause GONE is not
    subtracted, because its key or user is no longer in the listing.
    """
    everywhere = "on every connected HSM"
    if evidence.reaches_all:
        everywhere = "on every HSM"
    elif evidence.reaches_working:
        everywhere = "on every working HSM"
    scope = evidence.key_scope
    listings = {
        EvidenceKind.KEY: evidence.keys,
        EvidenceKind.USER: evidence.users,
        EvidenceKind.ANCHOR: evidence.anchors,
    }
    for kind, listing in listings.items():
        # A problem counts once for each key reference that it has, such as two for a pair, and at least once.
        wrong_count = sum(
            len(problem.references) or 1 for problem in problems if problem.kind is kind and problem.cause != GONE
        )
        if listing is None:
            yield ComparedItem(f"{kind.capitalize()}s", "not checked", checked=False, kind=kind)
        elif len(listing) > wrong_count:
            unlisted_count = 0
            if scope and not scope.complete and kind is EvidenceKind.KEY:
                unlisted_count = scope.unseen_keys or 0
            total = None
            if wrong_count or unlisted_count:
                total = len(listing) + unlisted_count
            item = count_of_total(len(listing) - wrong_count, total, kind)
            yield ComparedItem(item, everywhere, checked=True, kind=kind)
    if not any(problem.kind is EvidenceKind.QUORUM for problem in problems):
        if evidence.values is None:
            yield ComparedItem("Quorum settings", "not checked", checked=False, kind=EvidenceKind.QUORUM)
        else:
            yield ComparedItem("Quorum settings", "match", checked=True, kind=EvidenceKind.QUORUM)
    if scope and not scope.complete:
        item = pluralize(scope.unseen_keys, "key") if scope.unseen_keys else "Other keys"
        result = f"of {user_names(scope.unlisted_users)}, not listed"
        yield ComparedItem(item, result, checked=False, kind=EvidenceKind.KEY)


def judge(evidence: ClusterEvidence, vanished: Sequence[SyncFinding] = ()) -> CoverageReport:
    """Return the findings, worst first, and the verdict that the evidence leads to.

    `vanished` are findings about keys and users that an earlier check reported and that no HSM lists any more.
    """
    order = list(SyncSeverity)
    key_counts = CountHistory(evidence, KEY_METRIC)
    findings = (*vanished, *cluster_findings(evidence, key_counts))
    ranked = tuple(sorted(findings, key=lambda finding: (order.index(finding.severity), finding.cause != COPYING)))
    scope, is_full_scope = _scope(evidence)
    return CoverageReport(
        evidence=evidence,
        findings=ranked,
        verdict=_verdict(evidence, ranked),
        scope=scope,
        full_scope=is_full_scope,
        key_trend=key_counts.trend,
    )


def judge_parked(cluster_id: str, parking: Parking, now: datetime) -> CoverageReport:
    """Return the report on a parked cluster, which was scaled to no HSMs and has its keys only in a backup."""
    report = replace(judge(ClusterEvidence(cluster_id=cluster_id, active=(), at=now)), parking=parking)
    if not parking.risk:
        return replace(report, findings=(), verdict=SyncVerdict.PARKED)
    (no_hsm,) = report.findings
    headline = parking.risk[0].upper() + parking.risk[1:]
    finding = replace(no_hsm, says=parking.risk, headline=headline, repair=parking.fix.command or parking.fix.says)
    return replace(report, findings=(finding,))


def _scope(evidence: ClusterEvidence) -> tuple[str, bool]:
    """Return how much could be seen, in one line, and whether that was everything.

    Everything was seen if the client host reaches all HSMs, cloudhsm-cli listed as many keys as it announced (`total`),
    no crypto user's keys are left out (`key_scope.complete`), and AWS has a count that is no higher than the keys and
    the certificates that are known to be stored.
    """
    parts = [pluralize(len(evidence.active), "ACTIVE HSM")]
    if evidence.connected is not None:
        parts.append(f"{evidence.host} is connected to {evidence.connected}")
    if evidence.users is not None:
        parts.append(pluralize(len(evidence.users), "user"))
    key_scope = evidence.key_scope
    if key_scope is None:
        return f"{'; '.join(parts)}; keys not read", False
    listed = len(evidence.keys or ())
    parts.append(f"{pluralize(listed, 'key')} checked as {user_names(evidence.as_users)}")
    highest_count = max(evidence.counts.get(KEY_METRIC, {}).values(), default=None)
    if highest_count is not None and key_scope.complete and 0 < highest_count - listed <= _MOST_CERTIFICATES:
        parts.append(_count_surplus(highest_count - listed))
    elif highest_count is not None and highest_count > listed:
        parts.append(f"the HSMs report {highest_count:,} token keys; {highest_count - listed:,} were only counted")
        if highest_count - listed <= _MOST_CERTIFICATES:
            parts.append("that count may include stored certificates")
    is_count_explained = highest_count is not None and highest_count <= listed + evidence.stored_certificates
    complete = evidence.total in (None, listed) and is_count_explained
    return "; ".join(parts), complete and key_scope.complete and evidence.reaches_all


def _count_surplus(surplus: int) -> str:
    """Explain why AWS counts `surplus` more keys than all crypto users have listed.

    AWS does not document whether it counts stored certificates.
    """
    says = f"AWS's count is {surplus:,} higher; it is some minutes old"
    if surplus <= _MOST_CERTIFICATES:
        says += ", and may include stored certificates"
    return says


def _verdict(evidence: ClusterEvidence, findings: Sequence[SyncFinding]) -> SyncVerdict:
    """Return the verdict word. A known error counts more than missing evidence."""
    severities = {finding.severity for finding in findings}
    if SyncSeverity.DRIFT in severities:
        return SyncVerdict.NOT_IN_SYNC
    if SyncSeverity.ATTRIBUTES in severities:
        return SyncVerdict.ATTRIBUTES_DIFFER
    if evidence.users is None and evidence.keys is None and (evidence.failures or not evidence.active):
        return SyncVerdict.UNKNOWN
    if SyncSeverity.UNSEEN in severities or any(finding.cause == COPYING for finding in findings):
        return SyncVerdict.INCOMPLETE
    return SyncVerdict.NO_DIFFERENCE_SEEN
