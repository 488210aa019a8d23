"""Builds the rows of the Keys screen: one for each key or key pair, with its lint findings and sync state.

The screen calls three functions, on a thread because the work grows with the number of keys. `list_keys` lists the
objects over PKCS#11. `read_reports` asks cloudhsm-cli for a *report* on each key: its owner, sharing and coverage.
`key_rows` joins both with the last sync check and the cluster's open problems.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterator, Sequence
from dataclasses import replace
from datetime import datetime
from typing import NamedTuple

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import RuleSeverity
from hsmctl.base.marks import Mark, Tone
from hsmctl.base.text_format import join_first_names, pluralize
from hsmctl.base.time_limit import seconds_left
from hsmctl.cluster.rules.count_gaps import SETTLED
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, UNKNOWN
from hsmctl.key.finding.all_users import AllKeyListings, visible_keys
from hsmctl.key.finding.cli_reports import only_match
from hsmctl.key.finding.listing import Keys, ReplicaListing
from hsmctl.key.linter import KeyLinter
from hsmctl.key.rules.all_keys import AllKeys
from hsmctl.key.rules.key_age import KeyOrigins, ages_of
from hsmctl.key.rules.key_conditions import KeyAge
from hsmctl.key.rules.lint import KeyRecords, LintOptions, LintResult, WaivedKeys, judge
from hsmctl.key.rules.lint_rules import Doubt, Violation
from hsmctl.key.rules.lint_waivers import key_name
from hsmctl.key.rules.sharing import Reports, reports_of, users_of
from hsmctl.screens.state.content.present_keys import is_namesake, present_keys
from hsmctl.screens.state.facts.cli_listing import CliListing
from hsmctl.screens.state.facts.fleet_state import KnownProblems
from hsmctl.screens.state.facts.mark_rank import rank
from hsmctl.screens.state.facts.sync_check import SyncCheck
from hsmctl.screens.state.verdicts.signs import (
    NO_FINDING,
    deciding_problem,
    key_subject,
    sign_of,
    tab_subject,
)
from hsmctl.state.rules.past_check import Cell
from hsmctl.status.rules.problem import Cause
from hsmctl.sync.listing.key_listing import KeyListings
from hsmctl.sync.rules.evidence.cluster_evidence import SESSION, ClusterEvidence
from hsmctl.sync.rules.evidence.key_findings import KEY_VALUE_ATTRIBUTES
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.key_pairs import KeyGroup, group_pairs
from hsmctl.token.rules.key_purpose import POSSIBLE_USES, possible_uses

_LINT_WORDS = {
    "KY-01": "extractable",
    "KY-02": "may have a copy",
    "KY-03": "any key can wrap it",
    "KY-04": "trusted, extractable",
    "KY-05": "weak algorithm",
    "KY-06": "more than one use",
    "KY-07": "too old",
    "KY-08": "label not unique",
    "KY-09": "shared too widely",
    "KY-10": "left over",
}
"""A few words for the status column, by the id of the lint rule."""
_DIFFERENCES = {
    Cell.MISSING: ("not on every {}", "Missing on"),
    Cell.DIFFERENT: ("different value", "Different key value on"),
    Cell.ATTRIBUTES: ("attributes differ", "Different attributes on"),
    Cell.CHANGING: ("changing", "May differ on"),
    Cell.HEALING: ("being copied", "Still being copied to"),
}
"""For each kind of difference: the text of the status column, and the start of the full sentence."""
_USES = ("sign", "verify", "encrypt", "decrypt", "wrap", "unwrap", "derive")
_IMPLIED = {"verify": "sign", "decrypt": "encrypt", "unwrap": "wrap"}
"""The uses that the usage column omits if the key also has their counterpart."""
_CLASSES = {ObjectClass.SECRET: "secret", ObjectClass.PRIVATE: "private", ObjectClass.PUBLIC: "public"}


class KeySync(NamedTuple):
    """Whether a key is the same on all HSMs, as a status symbol and texts."""

    mark: Mark
    brief: str
    """A few words for the table."""
    says: str
    """A sentence for the details."""
    source: str = ""
    """How this is known."""
    at: datetime | None = None
    """The time of the check that says so; None if the listing of cloudhsm-cli does."""

    @property
    def differs(self) -> bool:
        """Return whether HSMs were seen to differ."""
        return self.mark in (Mark.BAD, Mark.DIFFERENT, Mark.ATTRIBUTES)

    @property
    def is_uneven(self) -> bool:
        """Return whether HSMs differ, or one lacks the key and it is not known to be new."""
        return self.differs or self is _NEW_OR_MISSING


_UNCHECKED = KeySync(Mark.UNPROVEN, "sync not checked", "No sync check has seen it yet")
_NOT_LISTED = KeySync(
    Mark.UNPROVEN,
    "not compared",
    "Unknown whether every HSM has it",
    "The check uses cloudhsm-cli, which lists only keys",
)
_CLI = "Reported by cloudhsm-cli"
_MISSING = KeySync(Mark.BAD, "not on every HSM", "Missing on at least one HSM", _CLI)
_COPYING = KeySync(Mark.PENDING, "being copied", "It is new, and AWS is copying it to the other HSMs", _CLI)
_NEW_OR_MISSING = KeySync(Mark.UNREADABLE, "not on every HSM", "Not on every HSM, perhaps because it is new")
_NON_KEY_CLASSES = (ObjectClass.CERTIFICATE, ObjectClass.DATA)
_NO_PROBLEMS = KnownProblems()
NOT_COMPARED = KeySync(NO_FINDING, "no findings", "")
"""The state of a key on a token outside any cluster, until the tokens are compared. Such a token need not hold the keys
of any other, so this is no warning."""


class KeyGroupRow(NamedTuple):
    """One row of the Keys screen: a key pair, or any single object."""

    group: KeyGroup
    mark: Mark
    status: str
    sync: KeySync
    violations: Sequence[Violation]
    """The key's lint findings, critical and high ones first."""
    reports: Sequence[ReportedKey | None]
    """cloudhsm-cli's report for each object in `halves`; None where it has none."""
    age: KeyAge | None = None
    is_foreign: bool = False
    """Whether the key is visible only to crypto users other than the one that the token logs in as."""
    accepted: Sequence[WaivedKeys] = ()
    """The findings that a waiver accepts."""

    @property
    def key(self) -> Key:
        """Return the key; of a pair, the private one."""
        return self.group.key

    @property
    def owner(self) -> str:
        """Return the crypto user that owns it; empty if that is unknown."""
        report = self.reports[0]
        return report.owner if report else self.key.owner

    @property
    def halves(self) -> tuple[Key, ...]:
        """All objects of the row: the main key, then its public keys."""
        return self.group.key, *self.group.public

    @property
    def kind(self) -> str:
        """Return the key's class in one word."""
        object_class = self.key.identity.object_class
        if self.group.public:
            return "pair"
        return _CLASSES.get(object_class, object_class)

    @property
    def uses(self) -> list[str]:
        """The operations, such as `sign`, that any object of the row allows."""
        return [use for use in _USES if any(use in half.attributes for half in self.halves)]

    @property
    def is_disabled(self) -> bool:
        """Return whether it is a key, and its token reports every use of every half as off."""
        if self.uses or self.key.identity.object_class not in POSSIBLE_USES:
            return False
        return all(
            half.unknown.isdisjoint(possible_uses(half.key_type, half.identity.object_class)) for half in self.halves
        )

    @property
    def usage(self) -> str:
        """Return what the key is for, in few words."""
        if self.is_disabled:
            return "disabled"
        attributes = self.key.attributes
        return ", ".join(use for use in _USES if use in attributes and _IMPLIED.get(use) not in attributes)


class KeyRows(NamedTuple):
    """The rows, worst first, with their counts."""

    rows: Sequence[KeyGroupRow] = ()
    marks: Counter[Mark] = Counter()  # noqa: RUF012 - never changed
    kinds: Counter[str] = Counter()  # noqa: RUF012 - never changed
    differing: int = 0
    left_out: int = 0
    """The certificates and data objects, if the check cannot see them."""
    scope: KeyScope | None = None
    """Which crypto users' keys were listed; None for a token outside a cluster."""


def list_keys(connection: Connection, cluster: Cluster, check: SyncCheck) -> ReplicaListing:
    """List the keys on the cluster's token; in the lab on one HSM, if possible one without a problem.

    Raises:
        HsmctlError: no token answered.
    """
    replicas = connection.replicas.for_keys(cluster)
    names_with_problems = check.judgement.reasons if check.judgement else ()
    candidates = [replica for replica in replicas if replica.cluster_id == cluster.cluster_id]
    candidates = candidates or [replica for replica in replicas if not replica.cluster_id]
    if not candidates:
        raise Conflict(
            "the keys cannot be read", "the cluster has no ACTIVE HSM", Command("hsm list", cluster=SAME_CLUSTER)
        )
    return connection.use(Keys).list_or_ask_cli(
        sorted(candidates, key=lambda replica: replica.name in names_with_problems), seconds=seconds_left()
    )


def list_token_keys(connection: Connection, name: str) -> ReplicaListing:
    """List the keys on one token of the context.

    Raises:
        HsmctlError: it did not answer.
    """
    return connection.use(Keys).list([connection.replicas.token(name)], seconds=seconds_left())


def read_reports(connection: Connection, listing: ReplicaListing) -> CliListing:
    """Ask cloudhsm-cli for owners, sharing and quorum values, and for the keys of users whose password is stored.

    Raises:
        HsmctlError: it could not be asked.
    """
    cluster_id = listing.replica.cluster_id
    listings = connection.use(KeyListings)
    login = connection.logins.get(listing.replica)
    began = connection.clock.now()
    with connection.console.open(cluster_id) as console:
        logins = listings.logins(cluster_id, console.users(), first=login)
        reported = listings.list_on_console(console, logins)
    # No crypto user could list keys, so raise the error of the token's own user.
    if not reported.listed_by:
        raise reported.errors[login.user.lower()]
    connected = reported.connected or 0
    # Some users' keys were not listed. The total count of keys shows whether they have any.
    if reported.unlisted:
        reported = replace(reported, count=connection.use(AllKeyListings).count(listing))
    return CliListing(reported, connected, began)


def keys_seen_by(user: str, rows: Sequence[KeyGroupRow]) -> list[Key]:
    """Return the objects that a command sees if it logs in as this crypto user.

    A user sees the keys that it owns or that are shared with it, and of other pairs only the public keys. If `user` is
    empty or a key has no report, the result is what the token's configured user sees.
    """
    keys: list[Key] = []
    for row in rows:
        report = row.reports[0]
        is_seen = report.is_visible_to(user) if user and report else not row.is_foreign
        keys += row.halves if is_seen else row.group.public
    return keys


def key_rows(
    connection: Connection,
    cluster: Cluster | None,
    listing: ReplicaListing,
    check: SyncCheck,
    cli: CliListing | None,
    known: KnownProblems = _NO_PROBLEMS,
) -> KeyRows:
    """Build the sorted rows from a listing, the last sync check and cloudhsm-cli's reports.

    Keys that the listed HSM lacks but other HSMs have get a row too.

    Args:
        cluster: The cluster of the listing; None if a token is shown by itself.
        cli: cloudhsm-cli's reports; None if there are none yet.
        known: The cluster's open problems, which can override a pass.
    """
    all_keys = present_keys(listing, cli) if cli else visible_keys(listing)
    keys = all_keys.inventory.keys
    user = all_keys.inventory.user.lower()
    reports = None if isinstance(all_keys.reports, Doubt) else all_keys.reports
    hsm_ids: list[str] = []
    default_sync = NOT_COMPARED
    if cluster:
        keys = (*keys, *_keys_only_on_other_hsms(all_keys, check))
        hsm_ids = [hsm.hsm_id for hsm in cluster.hsms]
    if cluster or listing.replica.cluster_id:
        default_sync = _UNCHECKED
    now = connection.clock.now()
    # What is known about when the keys were created, for their ages.
    origins = connection.use(KeyLinter).origins(listing.replica, [listing.replica.name, *hsm_ids])
    ages = {}
    if origins and not isinstance(origins, Doubt):
        ages = ages_of(keys, origins, now)
    lint = _lint(connection, cluster, all_keys, origins, reports)
    violations = defaultdict(list)
    for violation in lint.findings:
        violations[_key_discriminator(violation.key)].append(violation)
    waived_by_name = defaultdict(list)
    for waived in lint.waived:
        for name in set(waived.names):
            waived_by_name[name].append(waived)
    evidence = check.coverage.evidence if check.coverage else None
    checked_reports: Reports = {}
    is_listing_newer = bool(cli and check.at and cli.at > check.at)
    if evidence:
        checked_reports = reports_of(evidence.keys or ())
    comparison_by_identity: dict[Identity, ComparedKey] = {}
    replica_names: list[str] = []
    if check.complete and check.report:
        comparison_by_identity = {row.identity: row for row in check.report.rows}
        replica_names = [reading.replica.name for reading in check.report.readings]
    are_replicas_hsms = set(replica_names) <= set(hsm_ids)
    noun = "HSM" if are_replicas_hsms else "token"
    sync_by_cells: dict[tuple[Cell, ...], KeySync] = {}  # most keys have the same cells

    # Keep only the problems that concern the Keys screen.
    known = known._replace(problems=list(filter(tab_subject("key"), known.problems)))
    problem_by_reference = {
        name: problem for problem in known.problems if problem.sync_finding for name in problem.sync_finding.references
    }
    was_just_listed = bool(evidence and evidence.keys is not None and check.at and now - check.at < SETTLED)

    def sync_of(key: Key, report: ReportedKey | None) -> KeySync:
        """Return a key's sync state: that of `checked_sync`, unless it is a pass that no longer stands."""
        sync = checked_sync(key, report)
        if sync.mark.tone is not Tone.GOOD:
            return sync
        if report and is_listing_newer and (difference := _reported_difference(report, _MISSING)):
            return difference
        subject = key_subject(str(key.identity), [report.reference] if report else [])
        mark = sign_of(subject, known, sync.mark)
        if problem := deciding_problem(subject, known, sync.mark):
            brief = problem.brief if mark is Mark.PENDING else "unresolved"
            return KeySync(mark, brief, problem.says, "Found by a sync check")
        if mark is sync.mark:
            return sync
        return KeySync(mark, "outdated", "The status or the sync check is not current", sync.source, sync.at)

    def checked_sync(key: Key, report: ReportedKey | None) -> KeySync:
        """Return a key's sync state from a comparison, else from the newest listing of cloudhsm-cli."""
        if row := comparison_by_identity.get(key.identity):
            if row.cells not in sync_by_cells:
                sync_by_cells[row.cells] = _sync_from_comparison(row, replica_names, noun)._replace(at=check.at)
            # Tokens that agree say nothing about the HSMs behind them.
            if are_replicas_hsms or default_sync is NOT_COMPARED or sync_by_cells[row.cells].differs:
                return sync_by_cells[row.cells]
        if key.identity.object_class in _NON_KEY_CLASSES and (evidence or check.through_host):
            return _NOT_LISTED
        if report and is_namesake(report, key):
            return default_sync
        checked_report = only_match(key, checked_reports)
        is_settled = bool(evidence and checked_report and not evidence.is_new(checked_report))
        if evidence and checked_report and is_settled and not is_listing_newer:
            sync = _reported_difference(checked_report, _MISSING) or _sync_from_coverage(checked_report, evidence)
            return sync._replace(at=check.at)
        if report is None:
            return default_sync
        cause = problem_by_reference[report.reference].cause if report.reference in problem_by_reference else None
        if is_settled or cause is Cause.MISSING:
            if_missing = _MISSING
        elif cause is Cause.COPYING or was_just_listed:  # the key has come since that check
            if_missing = _COPYING
        else:
            if_missing = _NEW_OR_MISSING
        if difference := _reported_difference(report, if_missing):
            return difference
        if cli and cluster and report.coverage == FULL and cli.connected == len(cluster.active_hsms) == len(hsm_ids):
            return _present_everywhere(cli.connected, _CLI)
        return default_sync

    def report_of(key: Key) -> ReportedKey | None:
        """Return the one report that matches a key, or None.

        A key without an `owner` was listed only over PKCS#11, so `user` sees it. If `user` cannot see the reported key,
        the report is about another user's key of the same name, and this key is newer than the reports. It then gets
        none.
        """
        report = only_match(key, reports or checked_reports)
        if report and report.owner and not key.owner and not report.is_visible_to(user):
            return None
        return report

    def row_of(group: KeyGroup) -> KeyGroupRow:
        halves = group.key, *group.public
        half_reports = [report_of(half) for half in halves]
        sync = min(map(sync_of, halves, half_reports, strict=True), key=lambda half_sync: rank(half_sync.mark))
        key_violations = [violation for half in halves for violation in violations.get(_key_discriminator(half), ())]
        key_violations.sort(
            key=lambda violation: violation.rule.severity not in (RuleSeverity.CRITICAL, RuleSeverity.HIGH)
        )
        age = ages.get(group.key)
        is_foreign = user not in users_of(group.key, reports or {}, user)
        accepted = waived_by_name.get(key_name(group.key), ())
        row = KeyGroupRow(group, sync.mark, sync.brief, sync, key_violations, half_reports, age, is_foreign, accepted)
        if key_violations and not sync.differs:
            return row._replace(mark=Mark.ATTENTION, status=_lint_words(key_violations[0]))
        return row

    rows = sorted(map(row_of, group_pairs(keys)), key=_row_sort_key)
    marks = Counter(row.mark for row in rows)
    kinds = Counter(row.kind for row in rows)
    left_out = sum(row.sync is _NOT_LISTED for row in rows)
    return KeyRows(rows, marks, kinds, sum(row.sync.differs for row in rows), left_out, all_keys.scope)


def rows_so_far(keys: Sequence[Key]) -> KeyRows:
    """Return rows for the first pages of a listing. Nothing is judged, because a key's other half may still come."""
    rows = [
        KeyGroupRow(group, _UNCHECKED.mark, _UNCHECKED.brief, _UNCHECKED, (), [None] * (1 + len(group.public)))
        for group in group_pairs(keys)
    ]
    return KeyRows(
        sorted(rows, key=_row_sort_key), Counter(row.mark for row in rows), Counter(row.kind for row in rows)
    )


def _row_sort_key(row: KeyGroupRow) -> tuple[bool, int, bytes, str, bytes]:
    """Return the sort key of a row: differing keys first, then worse marks, then by label."""
    object_class, key_id, label = row.key.identity
    # INFERRED is the first of the passing marks, so all passes sort alike.
    return not row.sync.differs, min(rank(row.mark), rank(Mark.INFERRED)), label, object_class, key_id


def _lint_words(violation: Violation) -> str:
    """Return a few words for a lint finding.

    The rule KY-09 covers both a key that is shared too widely and one without a quorum. Any other finding on a key
    without a label is shown as `no label`.
    """
    if violation.rule.rule_id == "KY-09" and not violation.is_overshared:
        return "no quorum"
    if violation.shares_id:
        return "id not unique"
    if violation.key.identity.label:
        return _LINT_WORDS.get(violation.rule.rule_id, violation.saw)
    return "no label"


def _key_discriminator(key: Key) -> Hashable:
    """Return a value that tells this key from others. It omits the attributes, since lint may add some."""
    return key.identity, key.material, key.owner


def _lint(
    connection: Connection,
    cluster: Cluster | None,
    all_keys: AllKeys,
    origins: KeyOrigins | Doubt,
    reports: Reports | None,
) -> LintResult:
    """Run the lint rules on all keys, and apply the context's waivers."""
    records = KeyRecords(now=connection.clock.now(), births=origins, user=all_keys.inventory.user.lower())
    if reports:
        records = replace(records, reports=reports)
    result = judge(all_keys.inventory.keys, LintOptions(), records)
    return connection.use(KeyLinter).waive(result, all_keys, cluster)


def _keys_only_on_other_hsms(listing: AllKeys, check: SyncCheck) -> Iterator[Key]:
    """Yield the keys that the check found missing on the listed HSM, and that the listing still lacks."""
    if check.judgement is None:
        return
    listed_identities = {key.identity for key in listing.inventory.keys}
    names = [reading.replica.name for reading in check.judgement.report.readings]
    if listing.replica.name in names:
        for row in check.judgement.different:
            if row.identity not in listed_identities and row.cells[names.index(listing.replica.name)] is Cell.MISSING:
                # `holdings` has the key's objects on each replica; take those of the first that has any.
                yield from next(filter(None, row.holdings), ())


def _sync_from_comparison(row: ComparedKey, names: Sequence[str], noun: str) -> KeySync:
    """Return a key's sync state from a comparison of the replicas `names`; `noun` is `HSM` or `token`."""

    def replicas_with(cell: Cell) -> str:
        return join_first_names(
            [name for name, replica_cell in zip(names, row.cells, strict=True) if replica_cell is cell], 3
        )

    if row.worst in _DIFFERENCES:
        brief, says = _DIFFERENCES[row.worst]
        return KeySync(
            row.worst.mark, brief.format(noun), f"{says} {replicas_with(row.worst)}", f"Read from each {noun}"
        )
    if unread := row.cells.count(Cell.UNREADABLE):
        says = f"Could not read {replicas_with(Cell.UNREADABLE)}"
        return KeySync(Mark.UNREADABLE, f"unknown on {pluralize(unread, noun)}", says, f"Read from the other {noun}s")
    method = {Cell.PROVED: "Value verified", Cell.REPORTED: "Fingerprints compared"}.get(row.worst, "Metadata compared")
    return _present_everywhere(len(names), method, noun)


def _reported_difference(report: ReportedKey, if_missing: KeySync) -> KeySync | None:
    """Return the difference between HSMs that cloudhsm-cli reports for a key, or None.

    Args:
        if_missing: The state to return if some HSM lacks the key.
    """
    if report.coverage not in (FULL, SESSION, UNKNOWN):
        return if_missing
    names = list(report.differing)
    if any(coverage not in (FULL, UNKNOWN) for coverage in report.shared.values()):
        names.append("sharing")
    if names:
        if KEY_VALUE_ATTRIBUTES.intersection(names):
            return KeySync(Mark.DIFFERENT, "different value", "Different key value on at least one HSM", _CLI)
        return KeySync(Mark.ATTRIBUTES, "attributes differ", f"The HSMs differ in {', '.join(names)}", _CLI)
    return None


def _sync_from_coverage(report: ReportedKey, evidence: ClusterEvidence) -> KeySync:
    """Return the state of a key without a reported difference. It passes only if every HSM was seen."""
    if report.coverage != FULL:
        return KeySync(Mark.UNREADABLE, "sync unknown", f"Its coverage is {report.coverage}", _CLI)
    if evidence.sees_every_hsm:
        return _present_everywhere(len(evidence.active), _CLI)
    says = f"On the HSMs that {evidence.host} is connected to, which may not be all"
    return KeySync(Mark.UNREADABLE, "unknown on some HSMs", says, _CLI)


def _present_everywhere(count: int, source: str, noun: str = "HSM") -> KeySync:
    if count > 1:
        where = f"all {count} {noun}s"
    else:
        where = f"the only {noun}"
    return KeySync(NO_FINDING, f"on {where}", f"On {where}", source)
