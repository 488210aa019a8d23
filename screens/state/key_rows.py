"""A row for each key or key pair: its lint findings, and what a sync check showed of it.

The time grows with the number of keys, so all of this runs on a thread.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

from hsmctl.screens.state.mark_rank import rank
from hsmctl.screens.state.short_names import listed
from hsmctl.screens.state.sync_check import SyncCheck

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict
from hsmctl.base.findings import Severity
from hsmctl.base.marks import CELLS, Mark
from hsmctl.base.text_format import counted
from hsmctl.connection import Connection
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.host.rules.user import FULL, UNKNOWN
from hsmctl.key.cluster_keys import ClusterKeys, matching
from hsmctl.key.keys import Keys, Listing
from hsmctl.key.linter import KeyLinter
from hsmctl.key.rules.lint import KeyRecords, LintOptions, judge
from hsmctl.key.rules.lint_rules import Violation
from hsmctl.key.rules.sharing import Reports, reports_of
from hsmctl.state.rules.past_check import Cell
from hsmctl.sync.rules.evidence.cluster_evidence import SESSION, ClusterEvidence
from hsmctl.sync.rules.replicas.compared_key import ComparedKey
from hsmctl.token.rules.key import Identity, Key, ObjectClass
from hsmctl.token.rules.key_pairs import KeyGroup, group_pairs
from hsmctl.token.rules.replica import Replica

_LISTING_SECONDS = 20.0
REPORT_SECONDS = 150.0
"""Time limit for cloudhsm-cli to list the keys."""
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
_DIFFERENCES = {
    Cell.MISSING: ("not on every {}", "Missing on"),
    Cell.DIFFERENT: ("different value", "Different key value on"),
    Cell.ATTRIBUTES: ("attributes differ", "Different attributes on"),
    Cell.CHANGING: ("changing", "May differ on"),
    Cell.HEALING: ("being copied", "Still being copied to"),
}
_USES = ("sign", "verify", "encrypt", "decrypt", "wrap", "unwrap", "derive")
_IMPLIED = {"verify": "sign", "decrypt": "encrypt", "unwrap": "wrap"}
"""Uses that a list leaves out beside their counterpart."""
_CLASSES = {ObjectClass.SECRET: "secret", ObjectClass.PRIVATE: "private", ObjectClass.PUBLIC: "public"}


class KeySync(NamedTuple):
    """What is known about a key on the HSMs."""

    mark: Mark
    brief: str
    says: str
    source: str = ""

    @property
    def differs(self) -> bool:
        """Whether HSMs were seen to differ."""
        return self.mark in (Mark.BAD, Mark.DIFFERENT, Mark.ATTRIBUTES)


_UNCHECKED = KeySync(Mark.UNPROVEN, "sync not checked", "No sync check has seen it yet")


class KeyRow(NamedTuple):
    """A key pair, or any other object."""

    group: KeyGroup
    mark: Mark
    status: str
    sync: KeySync
    violations: Sequence[Violation]
    """The most severe first."""
    reports: Sequence[ReportedKey | None]
    """What cloudhsm-cli reports of each half."""

    @property
    def key(self) -> Key:
        """The key; of a pair, the private one."""
        return self.group.key

    @property
    def halves(self) -> tuple[Key, ...]:
        """All objects of the row."""
        return self.group.key, *self.group.public

    @property
    def kind(self) -> str:
        """Its class in a word."""
        object_class = self.key.identity.object_class
        return "pair" if self.group.public else _CLASSES.get(object_class, object_class)

    @property
    def uses(self) -> list[str]:
        """What its halves may be used for."""
        return [use for use in _USES if any(use in half.attributes for half in self.halves)]

    @property
    def usage(self) -> str:
        """What the key is for, in few words."""
        own = self.key.attributes
        return ", ".join(use for use in _USES if use in own and _IMPLIED.get(use) not in own)


class KeyRows(NamedTuple):
    """The rows, worst first, with their counts."""

    rows: Sequence[KeyRow] = ()
    marks: Counter[Mark] = Counter()  # noqa: RUF012 - never changed
    kinds: Counter[str] = Counter()  # noqa: RUF012 - never changed
    differing: int = 0


def list_keys(connection: Connection, cluster: Cluster, check: SyncCheck) -> Listing:
    """List the keys on the cluster's token; in the lab on one HSM, if possible one without a problem.

    Raises:
        HsmctlError: no token answered.
    """
    replicas, troubled = connection.replicas(cluster), check.judgement.reasons if check.judgement else ()
    own = [each for each in replicas if each.cluster_id == cluster.cluster_id]
    own = own or [each for each in replicas if not each.cluster_id]
    if replicas and not own:
        fix = f'add a token with cluster = "{cluster.cluster_id}" to the context: hsmctl help configuration'
        raise Conflict("the keys cannot be read", "the context's tokens belong to other clusters", fix)
    if not own:
        raise Conflict("the keys cannot be read", "the cluster has no ACTIVE HSM", "hsmctl hsm list")
    return connection.use(Keys).list(sorted(own, key=lambda each: each.name in troubled), seconds=_LISTING_SECONDS)


def read_reports(connection: Connection, replica: Replica) -> Reports:
    """Ask cloudhsm-cli for owners, sharing and quorum values.

    Raises:
        HsmctlError: it could not be asked.
    """
    with connection.use(ClusterKeys).session(replica, REPORT_SECONDS) as (_, session):
        return reports_of(session.keys()[0])


def lint_mark(violation: Violation) -> Mark:
    """Return the symbol of a lint finding."""
    return Mark.BAD if violation.rule.severity in (Severity.CRITICAL, Severity.HIGH) else Mark.ATTENTION


def key_rows(
    connection: Connection, cluster: Cluster, listing: Listing, check: SyncCheck, reports: Reports | None
) -> KeyRows:
    """Join the listing with the last check and with cloudhsm-cli's reports. Keys that only other HSMs have count."""
    keys = (*listing.inventory.keys, *_elsewhere(listing, check))
    violations = _violations(connection, cluster, listing, reports, connection.clock.now())
    evidence = check.coverage.evidence if check.coverage else None
    checked = reports_of(evidence.keys or ()) if evidence else {}
    report = check.report if check.complete else None
    compared = {row.identity: row for row in report.rows} if report else {}
    names = tuple(reading.replica.name for reading in report.readings) if report else ()
    singly = set(names) <= {hsm.hsm_id for hsm in cluster.hsms}
    known: dict[tuple[Cell, ...], KeySync] = {}

    def sync(key: Key, own: ReportedKey | None) -> KeySync:
        if row := compared.get(key.identity):
            if row.cells not in known:
                known[row.cells] = _of_comparison(row, names, "HSM" if singly else "token")
            if singly or known[row.cells].differs:
                return known[row.cells]
        found = matching(key, checked)
        if evidence and len(found) == 1:
            return _of_report(found[0]) or _of_coverage(found[0], evidence)
        return (_of_report(own) if own else None) or _UNCHECKED

    def row(group: KeyGroup) -> KeyRow:
        halves = group.key, *group.public
        own = [found[0] if len(found := matching(half, reports or checked)) == 1 else None for half in halves]
        state = min(map(sync, halves, own), key=lambda each: rank(each.mark))
        broken = [each for half in halves for each in violations.get((half.identity, half.material), ())]
        broken.sort(key=lambda each: rank(lint_mark(each)))
        if broken and not state.differs:
            return KeyRow(group, lint_mark(broken[0]), _lint_words(broken[0]), state, broken, own)
        return KeyRow(group, state.mark, state.brief, state, broken, own)

    rows = sorted(map(row, group_pairs(keys)), key=_order)
    marks, kinds = Counter(each.mark for each in rows), Counter(each.kind for each in rows)
    return KeyRows(rows, marks, kinds, sum(each.sync.differs for each in rows))


def _order(row: KeyRow) -> tuple[bool, int, bytes, str, bytes]:
    object_class, key_id, label = row.key.identity
    return not row.sync.differs, min(rank(row.mark), rank(Mark.INFERRED)), label, object_class, key_id


def _lint_words(violation: Violation) -> str:
    if violation.rule.rule_id == "KY-09" and "shared" not in violation.saw:
        return "no quorum"
    return _LINT_WORDS.get(violation.rule.rule_id, violation.saw) if violation.key.identity.label else "no label"


def _violations(
    connection: Connection, cluster: Cluster, listing: Listing, reports: Reports | None, now: datetime
) -> Mapping[tuple[Identity, object], Sequence[Violation]]:
    names = [listing.replica.name, *(hsm.hsm_id for hsm in cluster.hsms)]
    births = connection.use(KeyLinter).origins(listing.replica, names)
    records = KeyRecords(now=now, births=births, reports=reports) if reports else KeyRecords(now=now, births=births)
    found = defaultdict(list)
    for each in judge(listing.inventory.keys, LintOptions(), records).findings:
        found[each.key.identity, each.key.material].append(each)
    return dict(found)  # type: ignore[arg-type]


def _elsewhere(listing: Listing, check: SyncCheck) -> Iterator[Key]:
    """Yield the keys that the check missed on the listed HSM, and that it still lacks."""
    report, here = check.report, {key.identity for key in listing.inventory.keys}
    names = [reading.replica.name for reading in report.readings] if report else []
    if check.judgement and listing.replica.name in names:
        for row in check.judgement.different:
            if row.identity not in here and row.cells[names.index(listing.replica.name)] is Cell.MISSING:
                yield from next(filter(None, row.holdings), ())


def _of_comparison(row: ComparedKey, names: Sequence[str], noun: str) -> KeySync:
    def having(cell: Cell) -> str:
        return listed([name for name, its in zip(names, row.cells, strict=True) if its is cell], 3)

    if row.worst in _DIFFERENCES:
        brief, says = _DIFFERENCES[row.worst]
        return KeySync(CELLS[row.worst], brief.format(noun), f"{says} {having(row.worst)}", f"Read from each {noun}")
    if unread := row.cells.count(Cell.UNREADABLE):
        says = f"Could not read {having(Cell.UNREADABLE)}"
        return KeySync(Mark.UNREADABLE, f"unknown on {counted(unread, noun)}", says, f"Read from the other {noun}s")
    how = {Cell.PROVED: "Value verified", Cell.REPORTED: "Fingerprints compared"}.get(row.worst, "Metadata compared")
    return _everywhere(len(names), how)


def _of_report(report: ReportedKey) -> KeySync | None:
    """Return the difference that cloudhsm-cli reports. That it reports none proves nothing about other HSMs."""
    source = "Reported by cloudhsm-cli"
    if report.coverage not in (FULL, SESSION, UNKNOWN):
        return KeySync(Mark.BAD, "not on every HSM", "Missing on at least one HSM", source)
    shared = any(each not in (FULL, UNKNOWN) for each in report.shared.values())
    if names := [*report.differing, *(("sharing",) if shared else ())]:
        if "key-check-value" in names:
            return KeySync(Mark.DIFFERENT, "different value", "Different key value on at least one HSM", source)
        return KeySync(Mark.ATTRIBUTES, "attributes differ", f"The HSMs differ in {', '.join(names)}", source)
    return None


def _of_coverage(report: ReportedKey, evidence: ClusterEvidence) -> KeySync:
    if report.coverage != FULL:
        return KeySync(
            Mark.UNREADABLE, "sync unknown", f"Its coverage is {report.coverage}", "Reported by cloudhsm-cli"
        )
    if evidence.sees_every_hsm:
        return _everywhere(len(evidence.active), "Reported by cloudhsm-cli")
    says = f"On the HSMs that {evidence.host} is connected to, which may not be all"
    return KeySync(Mark.UNREADABLE, "unknown on some HSMs", says, "Reported by cloudhsm-cli")


def _everywhere(hsms: int, source: str) -> KeySync:
    where = f"all {hsms} HSMs" if hsms > 1 else "the only HSM"
    return KeySync(Mark.REPORTED, f"on {where}", f"On {where}", source)
