"""Connects the findings of a sync check with the problems that earlier checks have stored.

`from_details` rebuilds the `SyncFinding` from the stored JSON. `current_finding` words an open problem as it stands
now, for `status`. `merge_with_earlier_checks` gives a fresh finding the age and the HSMs that were known before.

A check usually infers the HSMs from the audit logs and the *counts*, CloudWatch's numbers of keys and users on each
HSM. A check that reads each HSM separately is more reliable; the last finding of such a check is kept as the problem's
`reading`.
"""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from datetime import UTC, datetime

from hsmctl.aws.cluster import Backup, BackupState, Cluster, HsmState
from hsmctl.base.command import Blank, Command
from hsmctl.base.text_format import list_names, pluralize, printable, short_label
from hsmctl.host.rules.user import UserDefect
from hsmctl.state.rules.dismissal_names import advised_name
from hsmctl.state.rules.lost_keys import ExpectedBy, LostShare, lost_key_of, share_of, source_of
from hsmctl.state.rules.observation import CLOCKS_APART, Observation
from hsmctl.state.rules.open_problems import OpenProblem, ProblemStanding
from hsmctl.sync.rules.evidence.cluster_evidence import (
    GONE,
    Certainty,
    Clue,
    ClueSource,
    EvidenceKind,
    NextStep,
    StepAction,
    SyncFinding,
    SyncSeverity,
    format_minute,
    some_hsms,
)
from hsmctl.sync.rules.evidence.key_findings import NO_SUSPECT, find_unlabelled
from hsmctl.sync.rules.evidence.key_location import HALF_DELETED, LOST, MISSING
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.evidence.observed import is_about_anchor, is_cluster_problem
from hsmctl.sync.rules.evidence.sightings import LOG_DELAY, gone_value_holders
from hsmctl.sync.rules.evidence.stored_findings import from_details

_EFFECT_OF_LOSS = "Applications that need it fail. It can be restored only while a backup has it."


def current_finding(problem: OpenProblem, cluster: Cluster, backups: Sequence[Backup] = ()) -> SyncFinding | None:
    """Return an open problem as a finding, worded for the present; None if only its sentence was stored.

    A problem that was not confirmed for a day, or names an HSM that has left the cluster, may be over. It therefore
    counts as unchecked, and names no HSM.

    Args:
        backups: The cluster's backups, to name those that may still have a lost key or user.
    """
    if problem.vanished_in and is_about_anchor(problem.finding):
        return _vanished_anchor(problem.finding.name, problem.vanished_in.at, cluster.cluster_id)
    if problem.vanished_in:
        return _vanished_finding(problem, problem.vanished_in, cluster.cluster_id, backups)
    finding = from_details(problem.finding.details)
    if finding is None:
        return None
    if gone_ids := _gone_holders(problem, cluster):
        return _last_holder_gone(finding, problem, gone_ids, cluster.cluster_id, backups)
    if problem.standing is ProblemStanding.CURRENT:
        return _prefer_read_hsms(finding, problem, cluster)
    found_at = format_minute(problem.found_in.at)
    headline = f"{finding.sentence} (not checked since {found_at})"
    if problem.standing is ProblemStanding.HSM_GONE:
        kind_and_name = f"{finding.kind.capitalize()} {short_label(finding.name)}"
        headline = f"{kind_and_name} differed between HSMs at {found_at}, and was not checked since an HSM was removed"
    steps = (_check_step(cluster.cluster_id, finding.listed_by),)
    return replace(
        finding,
        severity=SyncSeverity.UNSEEN,
        headline=headline,
        hsms=(),
        candidates=(),
        certainty=Certainty.UNKNOWN,
        repair="",
        steps=steps,
    )


def listed_losses(problems: Sequence[OpenProblem], cluster_id: str, backups: Sequence[Backup]) -> Iterator[SyncFinding]:
    """Yield a finding for each owner's lost keys, and for each group of gone keys of which only some are lost."""
    groups: dict[LostShare | str, list[OpenProblem]] = {}
    for problem in sorted(problems, key=lambda problem: (problem.found_in.at, problem.finding.name)):
        if problem.finding.cause == ExpectedBy.LISTING:
            groups.setdefault(share_of(problem.finding) or source_of(problem.finding), []).append(problem)
    for share, losses in groups.items():
        first = losses[0]
        owner = source_of(first.finding)
        name, *other_names = dict.fromkeys(loss.finding.name for loss in losses)
        subject = f"Key {short_label(name)} of {printable(owner)} "
        says = (
            f"is lost: no {'working ' if first.found_in.scope.silent else ''}HSM has it, and none logged its deletion"
        )
        if isinstance(share, LostShare):
            subject = ""
            labels = list_names([short_label(label) for label in (name, *other_names)])
            lost_count = min(share.lost, len(losses))
            says = (
                f"{lost_count:,} of these {pluralize(len(losses), 'key')} {'is' if lost_count == 1 else 'are'} lost: "
            )
            says += f"{labels}. The audit logs have too few deletions, and do not tell which"
        elif other_names:
            says += f" (also {list_names([short_label(other) for other in other_names])})"
        if backup_ids := _backups_between(backups, None, first.found_in.at - LOG_DELAY - CLOCKS_APART):
            says += f" (backups that may have it: {list_names(backup_ids)})"
        yield SyncFinding(
            EvidenceKind.KEY,
            name,
            says,
            SyncSeverity.DRIFT,
            EvidenceLevel.LOGIN,
            headline=subject + says,
            cause=GONE,
            since=first.found_in.at,
            effect=_EFFECT_OF_LOSS,
            references=tuple(lost_key_of(loss.finding).reference for loss in losses),
            clues=(Clue("It is no longer listed", f"{first.finding.says}.", ClueSource.CLI),),
            steps=tuple(replace(step, due=True) for step in _loss_steps(ExpectedBy.LISTING, cluster_id)),
            listed_by=owner,
        )


def _loss_steps(name: str, cluster_id: str) -> list[NextStep]:
    """Return the steps for a lost key or user, given the name that dismisses its problem."""
    dismiss = Command("sync dismiss", str(name), cluster=cluster_id, options={"--reason": "it is not needed"})
    advice = "Keep one from expiring, and restore it into a new cluster: hsmctl help recovery"
    return [
        NextStep(StepAction.REPAIR, "Find a backup that has it", advice, Command("backup list", cluster=cluster_id)),
        NextStep(StepAction.RELEASE, "Dismiss the problem", "Only if it is no longer needed.", dismiss),
    ]


def _gone_holders(problem: OpenProblem, cluster: Cluster) -> tuple[str, ...]:
    """Return the HSMs that had a key or user which others lacked, if all of them have left a cluster that serves."""
    stored = problem.finding
    if not (stored.is_partial and stored.can_be_lost and cluster.active_hsms) or stored.is_new or problem.deleted_in:
        return ()
    holders = {*stored.holders, *(problem.reading.holders if problem.reading else ())}
    if stored.hsms:
        holders |= {*problem.found_in.scope.hsms} - {*stored.hsms}
    present_ids = {hsm.hsm_id for hsm in cluster.hsms if hsm.state is HsmState.ACTIVE or hsm.is_degraded_member}
    return tuple(sorted(holders)) if holders.isdisjoint(present_ids) else ()


def _last_holder_gone(
    finding: SyncFinding, problem: OpenProblem, gone_ids: Sequence[str], cluster_id: str, backups: Sequence[Backup]
) -> SyncFinding:
    """Say that a key or user may be lost. A successor may have got it, so only a listing decides."""
    says = f"may be lost: it was only on {some_hsms(gone_ids)}, which the cluster no longer has"
    if backup_ids := _backups_between(backups, finding.made_after, datetime.max.replace(tzinfo=UTC) - CLOCKS_APART):
        says += f" (backups that may have it: {list_names(backup_ids)})"
    return replace(
        finding,
        severity=finding.severity if problem.standing is ProblemStanding.CURRENT else SyncSeverity.UNSEEN,
        says=says,
        headline=f"{finding.kind.capitalize()} {short_label(finding.name)} {says}",
        cause=GONE,
        hsms=(),
        candidates=(),
        certainty=Certainty.UNKNOWN,
        repair="",
        steps=(_check_step(cluster_id, finding.listed_by),),
    )


def merge_with_earlier_checks(
    findings: Sequence[SyncFinding], problems: Sequence[OpenProblem], cluster: Cluster, now: datetime
) -> tuple[SyncFinding, ...]:
    """Return fresh findings, each dated from the first check that found it and with the HSMs known from then.

    A problem without references, such as a user's, is indexed under "" and matches by kind and name alone. A problem
    whose key or user has vanished is never continued. That of a key without a label passes on only its start and its
    first HSMs, because it may have been about another key.

    A finding that continues no problem gets the cluster's present HSMs as `first_hsms`, by which repairs recognize the
    HSMs that join later. A finding that is not stored as a problem of the cluster (`is_cluster_problem`), such as a
    failure of the check itself, is returned unchanged.
    """
    earlier_by_identity = {}
    earlier_keys = {}
    for problem in problems:
        if not problem.vanished_in and (stored_finding := from_details(problem.finding.details)):
            for reference in stored_finding.references or ("",):
                earlier_by_identity[stored_finding.kind, stored_finding.name, reference] = stored_finding, problem
            if stored_finding.kind is EvidenceKind.KEY:
                earlier_keys[stored_finding.name] = stored_finding
    merged_findings = []
    for finding in findings:
        identities = [(finding.kind, finding.name, reference) for reference in (*finding.references, "")]
        earlier_match = next(
            (earlier_by_identity[identity] for identity in identities if identity in earlier_by_identity), None
        )
        if not is_cluster_problem(finding):
            merged_findings.append(finding)
        elif earlier_match:
            merged_findings.append(_merge_with_earlier(finding, *earlier_match, cluster, now))
        else:
            merged_findings.append(_dated(finding, find_unlabelled(finding, earlier_keys) or finding, cluster, now))
    return tuple(merged_findings)


def _merge_with_earlier(
    finding: SyncFinding, earlier: SyncFinding, problem: OpenProblem, cluster: Cluster, now: datetime
) -> SyncFinding:
    """Merge a fresh finding with the `earlier` one, which is the stored finding of `problem`.

    A command that only lists users reads no counts or logs, so its finding has just one clue and names no HSM. If the
    user's defects (`troubles`, such as locked) are unchanged, the better informed earlier finding is kept instead,
    unless an HSM that it names has left the cluster.
    """
    same_user_troubles = bool(finding.troubles) and finding.troubles == earlier.troubles
    only_listed = len(finding.clues) <= 1
    if same_user_troubles and only_listed and problem.standing is not ProblemStanding.HSM_GONE:
        # The admin who can act may have changed. But only a check that logs in knows which role must be kept.
        advised = earlier if UserDefect.ROLE in finding.troubles else finding
        finding = replace(earlier, effect=finding.effect, repair=advised.repair, steps=advised.steps)
    finding = _dated(finding, earlier, cluster, now)
    is_same_fault = finding.hsms == earlier.hsms and {finding.cause, earlier.cause} <= {MISSING, LOST}
    was_certain = earlier.certainty is Certainty.CERTAIN and problem.standing is ProblemStanding.CURRENT
    if is_same_fault and was_certain and finding.certainty is Certainty.PROBABLE and not problem.reading:
        finding = replace(finding, says=earlier.says, headline=earlier.headline, certainty=earlier.certainty)
    if not finding.hsms:
        finding = _with_earlier_suspects(finding, earlier.hsms or earlier.named_before, cluster)
    return _prefer_read_hsms(finding, problem, cluster)


def _dated(finding: SyncFinding, earlier: SyncFinding, cluster: Cluster, now: datetime) -> SyncFinding:
    """Return the finding with the older start (`since`) of the two, and the HSMs that the cluster had then.

    The exception is a key that was created after the earlier start (`made_after` is the earliest time at which it can
    have been created): the earlier finding was about another key.
    """
    since = finding.since or now
    is_of_older_key = earlier.since and finding.made_after and earlier.since < finding.made_after
    if earlier.since and not is_of_older_key:
        since = min(since, earlier.since)
    return replace(finding, since=since, first_hsms=earlier.first_hsms or _hsm_ids(cluster))


def _with_earlier_suspects(finding: SyncFinding, named_ids: tuple[str, ...], cluster: Cluster) -> SyncFinding:
    """Mention the HSMs that an earlier check named, in a finding that names none itself.

    That happens, for example, while a new HSM has no counts yet. `named_ids` are saved in `named_before`, so that the
    next check still has them.
    """
    finding = replace(finding, named_before=named_ids)
    suspects = [hsm_id for hsm_id in _hsm_ids(cluster) if hsm_id in named_ids and hsm_id not in finding.holders]
    if not suspects:
        return finding
    suspicion = f"an earlier check pointed to {some_hsms(suspects)}"
    says = finding.says.replace(NO_SUSPECT, suspicion)
    return replace(finding, says=says, headline=finding.headline.replace(NO_SUSPECT, suspicion))


def _hsm_ids(cluster: Cluster) -> tuple[str, ...]:
    return tuple(hsm.hsm_id for hsm in cluster.hsms)


def _prefer_read_hsms(finding: SyncFinding, problem: OpenProblem, cluster: Cluster) -> SyncFinding:
    """Return the finding with the HSMs that a reading of each HSM showed, instead of the inferred ones.

    The finding keeps its first clue, which is what cloudhsm-cli listed; the reading replaces those of counts and logs.

    A key that some HSMs lack has one of three causes: HALF_DELETED if the audit logs show its deletion, LOST if those
    HSMs had it before, and otherwise MISSING. A reading sees only that the key is absent, and always says MISSING. So
    it also matches a LOST finding, but never replaces a HALF_DELETED one.
    """
    if problem.reading is None or problem.read_in is None or finding.cause == HALF_DELETED:
        return finding
    reading = from_details(problem.reading.details)
    if reading is None or reading.cause != finding.cause.replace(LOST, MISSING):
        return finding
    if {*reading.hsms} == {*finding.hsms} and finding.certainty in (Certainty.CERTAIN, reading.certainty):
        return finding
    present_ids = tuple(hsm_id for hsm_id in reading.hsms if hsm_id in _hsm_ids(cluster))
    if not present_ids:
        return finding
    if present_ids != reading.hsms:  # one of several faulty HSMs has been replaced
        if reading.cause != MISSING or not {*finding.hsms} <= {*present_ids}:
            return finding
        reading = replace(reading, hsms=present_ids, says=f"is missing on {some_hsms(present_ids)}")
    says = f"{reading.says} (read at {format_minute(problem.read_in.at)})"
    return replace(
        finding,
        says=says,
        headline=f"Key {short_label(finding.name)} {says}",
        hsms=reading.hsms,
        candidates=(),
        read_holders=tuple(hsm_id for hsm_id in problem.reading.holders if hsm_id not in finding.hsms),
        certainty=reading.certainty,
        clues=(*finding.clues[:1], Clue("Each HSM was read", f"The key {says}.", ClueSource.CLI)),
    )


def _vanished_anchor(reference: str, missed_at: datetime, cluster_id: str) -> SyncFinding:
    """Return the finding for a trust anchor that some HSMs had, and that none has since an HSM has left."""
    says = "is no longer on any HSM, and may have gone with an HSM that has failed or left"
    register = Command("mtls register", Blank("FILE"), cluster=cluster_id)
    dismiss = Command("sync dismiss", reference, cluster=cluster_id, options={"--reason": Blank("REASON")})
    steps = (
        NextStep(StepAction.REPAIR, "Register it again", "", register),
        NextStep(
            StepAction.RELEASE, "Dismiss the problem", "Only if it is not needed, or has a new reference.", dismiss
        ),
    )
    return SyncFinding(
        EvidenceKind.ANCHOR,
        reference,
        says,
        SyncSeverity.UNSEEN,
        EvidenceLevel.HOST,
        headline=f"Trust anchor {reference} {says}",
        cause=GONE,
        since=missed_at,
        effect="With mutual TLS, clients whose certificates it has issued cannot connect.",
        steps=steps,
    )


def _vanished_finding(
    problem: OpenProblem, missed_in: Observation, cluster_id: str, backups: Sequence[Backup]
) -> SyncFinding:
    """Return the finding for a key or user that had a problem and is now on no HSM.

    While the audit logs may be late or unreadable (the standing VANISHED), it is not yet called lost.

    Args:
        missed_in: The first check that did not list it, or not with its right value.
    """
    missed_at = missed_in.at
    stored_finding = problem.finding
    finding = from_details(stored_finding.details) or SyncFinding(
        EvidenceKind.KEY,
        stored_finding.name,
        "",
        SyncSeverity.DRIFT,
        EvidenceLevel.LOGIN,
        listed_by=stored_finding.subject.name,
    )
    steps = _loss_steps(advised_name(stored_finding), cluster_id)
    severity = SyncSeverity.DRIFT
    says = "is lost: no HSM has it, and none logged its deletion"
    if problem.standing is ProblemStanding.VANISHED:
        severity = SyncSeverity.UNSEEN
        says = "is no longer on any HSM and may be lost: its deletion is not confirmed"
        says += "; the audit logs may be late or unreadable"
        steps.insert(0, _check_step(cluster_id, finding.listed_by))
    listing_sentence = f"It was listed at {format_minute(problem.found_in.at)}, and not at {format_minute(missed_at)}."
    clue = Clue("It is no longer listed", listing_sentence, ClueSource.CLI)
    if problem.read_in and (holders := gone_value_holders(problem, missed_in.scope.hsms)):
        says = f"may have the wrong value on every HSM: the right one was on {some_hsms(holders)}"
        says += ", which the cluster no longer has"
        clue = Clue("Each HSM was read", f"Its values differed at {format_minute(problem.read_in.at)}.", ClueSource.CLI)
        steps = [step for step in steps if step.action is not StepAction.CHECK]
    if backup_ids := _backups_between(backups, finding.made_after, missed_at):
        says += f" (backups that may have it: {list_names(backup_ids)})"
    return SyncFinding(
        finding.kind,
        finding.name,
        says,
        severity,
        finding.source,
        headline=f"{finding.kind.capitalize()} {short_label(finding.name)} {says}",
        cause=GONE,
        since=missed_at,
        effect=_EFFECT_OF_LOSS,
        references=finding.references,
        facts=finding.facts,
        clues=(clue,),
        steps=tuple(steps),
        listed_by=finding.listed_by,
    )


def _backups_between(backups: Sequence[Backup], made_after: datetime | None, missed_at: datetime) -> list[str]:
    """Return the ids of the backups from the time in which the key or user can have existed, newest first."""
    dated_ids = [
        (backup.created, backup.backup_id)
        for backup in backups
        if backup.state in (BackupState.READY, BackupState.CREATE_IN_PROGRESS)
        and backup.created
        and (made_after or backup.created) <= backup.created <= missed_at + CLOCKS_APART
    ]
    return [backup_id for _, backup_id in sorted(dated_ids, reverse=True)]


def _check_step(cluster_id: str, user: str) -> NextStep:
    says = f"The check must log in as {user}." if user else ""
    return NextStep(StepAction.CHECK, "Check again", says, Command("sync check", cluster=cluster_id))
