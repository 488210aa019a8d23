"""Which keys exist only on HSMs that are lost.

The lab's HSMs are read one by one. A real cluster reports only whether a key is on every HSM, and counts.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Sequence

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import counted, some
from hsmctl.host.rules.user import FULL
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, RecoveryFinding
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence, EvidenceLevel
from hsmctl.sync.rules.key_scope import KeyScope
from hsmctl.token.rules.replica import Reading

TOPIC = "keys"
_CHECK = Command("sync check", cluster=SAME_CLUSTER)


def by_readings(readings: Sequence[Reading], lost: set[str], left: set[str]) -> Iterator[RecoveryFinding]:
    """Yield the keys without a copy afterwards, and those with a single one, from the inventory of each HSM."""
    read = {each.replica.name: each.outcome.value for each in readings if isinstance(each.outcome, Ok)}
    if missing := sorted((lost | left) - read.keys()):
        yield RecoveryFinding(TOPIC, UNKNOWN, f"not read: {some(missing)}", _CHECK)
        return
    holders: dict[tuple[str, Hashable], set[str]] = {}
    for name, inventory in read.items():
        for key in (each for each in inventory.keys if not each.session):
            holders.setdefault((str(key.identity), (key.identity, key.material)), set()).add(name)
    copies = [(label, len(hsms & left)) for (label, _), hsms in holders.items() if hsms & lost]
    gone, single = (tuple(sorted({label for label, count in copies if count == wanted})) for wanted in (0, 1))
    if gone:
        yield RecoveryFinding(TOPIC, BAD, f"no other HSM has {some(gone)}", _CHECK, gone)
    else:
        yield RecoveryFinding(TOPIC, OK, f"{counted(len(holders), 'visible key')}: none would be lost")
    if single and len(left) > 1:
        says = f"one copy remains of {some(single)}; clients need two to use a key"
        yield RecoveryFinding("single copies", WARN, says, _CHECK, single)


def by_evidence(evidence: ClusterEvidence, lost: set[str], left: set[str], *, needs_list: bool) -> RecoveryFinding:
    """Return what the coverage of keys and the counts of HSMs say about sole copies.

    With `needs_list`, equal counts are enough only for the users whose keys need not be listed.
    """
    counts = {name: count for name, count in evidence.counts.get(KEY_METRIC, {}).items() if name in lost | left}
    uneven_keys = [key for key in evidence.known_keys if key.token and key.coverage != FULL]
    partly = tuple(sorted({key.label or key.reference or "an unnamed key" for key in uneven_keys}))
    which = f"not on every HSM: {some(partly)}" if partly else ""
    if left <= counts.keys() and (more := max(counts.values()) - max(counts[name] for name in left)):
        says = f"a failed HSM holds {counted(more, 'key')} more than any remaining one (from key counts)"
        return RecoveryFinding(TOPIC, BAD, "; ".join(filter(None, (says, which))), _CHECK, partly)
    if partly or len(set(counts.values())) > 1:
        says = f"{which or 'the key counts differ'}; CloudHSM does not report which HSM has a key"
        return RecoveryFinding(TOPIC, UNKNOWN, says, _CHECK, partly)
    return _no_difference(evidence, len(lost | left), len(counts), needs_list=needs_list)


def _no_difference(evidence: ClusterEvidence, hsms: int, counts: int, *, needs_list: bool) -> RecoveryFinding:
    scope = evidence.key_scope
    if scope and (evidence.connected or 0) >= hsms:
        return _listed_keys(scope, are_others_counted=counts == hsms, needs_list=needs_list)
    failure = evidence.failures.get(EvidenceLevel.HOST) or evidence.failures.get(EvidenceLevel.LOGIN)
    if failure and needs_list:
        return RecoveryFinding(TOPIC, UNKNOWN, f"not read: {failure}", _CHECK)
    if counts == hsms:
        says = "every HSM holds the same number of keys (only counts were compared)"
        if failure:
            says += f"; {failure}"
        return RecoveryFinding(TOPIC, OK, says)
    why = next(iter(evidence.failures.values()), "some HSMs have no key count")
    return RecoveryFinding(TOPIC, UNKNOWN, f"not read: {why}", _CHECK)


def _listed_keys(scope: KeyScope, *, are_others_counted: bool, needs_list: bool) -> RecoveryFinding:
    """Return the finding if every HSM has the keys that were listed."""
    others = scope.others("compared by count" if are_others_counted else "not listed")
    says = "; ".join((f"every HSM has {scope.keys}. {others}".rstrip(". "), *scope.failures))
    if scope.complete or (are_others_counted and (scope.is_enough or not needs_list)):
        return RecoveryFinding(TOPIC, OK, says, scope.fix)
    return RecoveryFinding(TOPIC, UNKNOWN, says, scope.fix or _CHECK)
