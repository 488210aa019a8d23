"""Finds the keys that would be lost with some HSMs because no remaining HSM has a copy.

`cluster what-if` passes the ids of the lost and the remaining HSMs, and prints the findings. In the lab each HSM's keys
can be listed separately, so the answer is exact. A real cluster reports only each HSM's key count, and whether a key is
on every HSM (its coverage), so the answer can be unknown.
"""

from collections.abc import Hashable, Iterator, Sequence

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.evidence import Ok
from hsmctl.base.text_format import list_names, pluralize
from hsmctl.host.rules.user import FULL, is_uneven
from hsmctl.recovery.rules.finding import BAD, OK, UNKNOWN, WARN, RecoveryFinding
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, ClusterEvidence
from hsmctl.sync.rules.evidence.levels import EvidenceLevel
from hsmctl.sync.rules.listing.key_scope import KeyScope
from hsmctl.token.rules.replica import Reading

TOPIC = "keys"
_SYNC_CHECK_COMMAND = Command("sync check", cluster=SAME_CLUSTER)


def judge_keys_by_inventory(
    readings: Sequence[Reading], lost: set[str], remaining: set[str]
) -> Iterator[RecoveryFinding]:
    """Report the keys that would have no copy, or only one, from the key list of each HSM.

    Two HSMs have the same key only if its class, id and label (`identity`) and its fingerprint (`material`) agree.
    Session keys are ignored, and so are keys that no lost HSM has.

    Args:
        readings: The key list of each HSM, or the error of reading it.
    """
    inventories = {
        reading.replica.name: reading.outcome.value for reading in readings if isinstance(reading.outcome, Ok)
    }
    if unread_hsms := sorted((lost | remaining) - inventories.keys()):
        yield RecoveryFinding(TOPIC, UNKNOWN, f"not read: {list_names(unread_hsms)}", _SYNC_CHECK_COMMAND)
        return
    hsms_by_key: dict[tuple[str, Hashable], set[str]] = {}
    for name, inventory in inventories.items():
        for key in (candidate for candidate in inventory.keys if not candidate.session):
            hsms_by_key.setdefault((str(key.identity), (key.identity, key.material)), set()).add(name)
    remaining_copies = [(label, len(hsms & remaining)) for (label, _), hsms in hsms_by_key.items() if hsms & lost]
    lost_keys, single_copy_keys = (
        tuple(sorted({label for label, count in remaining_copies if count == copy_count})) for copy_count in (0, 1)
    )
    if lost_keys:
        yield RecoveryFinding(TOPIC, BAD, f"no other HSM has {list_names(lost_keys)}", _SYNC_CHECK_COMMAND, lost_keys)
    else:
        yield RecoveryFinding(TOPIC, OK, f"{pluralize(len(hsms_by_key), 'visible key')}: none would be lost")
    if single_copy_keys and len(remaining) > 1:
        says = f"one copy remains of {list_names(single_copy_keys)}; clients need two to use a key"
        yield RecoveryFinding("single copies", WARN, says, _SYNC_CHECK_COMMAND, single_copy_keys)


def judge_keys_by_evidence(
    evidence: ClusterEvidence, lost: set[str], remaining: set[str], *, needs_list: bool
) -> RecoveryFinding:
    """Judge from key coverage and from each HSM's key count whether a key could be lost.

    The result is bad if a lost HSM counts more keys than every remaining one. It is unknown if the counts differ in
    another way, or a token key is not on every HSM, because nothing says which HSM has which key. Otherwise it depends
    on how much was read.

    Args:
        evidence: What a sync check has read: CloudWatch's counts and, if a crypto user logged in, the listed keys.
        needs_list: Whether a key listing is required. Equal counts are then enough only for the users whose
            keys need not be listed.
    """
    counts = {name: count for name, count in evidence.counts.get(KEY_METRIC, {}).items() if name in lost | remaining}
    uneven_keys = [key for key in evidence.known_keys if key.token and key.coverage != FULL]
    uneven_names = tuple(sorted({key.label or key.reference or "an unnamed key" for key in uneven_keys}))
    state = "not on every HSM" if any(is_uneven(key.coverage) for key in uneven_keys) else "listed without coverage"
    uneven_text = f"{state}: {list_names(uneven_names)}" if uneven_names else ""
    if remaining <= counts.keys() and (surplus := max(counts.values()) - max(counts[name] for name in remaining)):
        says = f"a failed HSM holds {pluralize(surplus, 'key')} more than any remaining one (from key counts)"
        return RecoveryFinding(
            TOPIC, BAD, "; ".join(filter(None, (says, uneven_text))), _SYNC_CHECK_COMMAND, uneven_names
        )
    if uneven_names or len(set(counts.values())) > 1:
        says = f"{uneven_text or 'the key counts differ'}; CloudHSM does not report which HSM has a key"
        return RecoveryFinding(TOPIC, UNKNOWN, says, _SYNC_CHECK_COMMAND, uneven_names)
    return _judge_without_differences(evidence, len(lost | remaining), len(counts), needs_list=needs_list)


def _judge_without_differences(
    evidence: ClusterEvidence, hsm_count: int, counted_hsms: int, *, needs_list: bool
) -> RecoveryFinding:
    """Return the finding when no difference was seen: OK if the evidence is sufficient, else unknown.

    A listing decides if there is one (`key_scope`) and the client host was connected to all these HSMs. Otherwise equal
    counts from every HSM are sufficient only if no listing is required, or no crypto user's keys are.

    Args:
        hsm_count: The number of lost and remaining HSMs together.
        counted_hsms: The number of HSMs that have a key count.
    """
    scope = evidence.key_scope
    if scope and (evidence.connected or 0) >= hsm_count:
        return _judge_listed_keys(scope, are_others_counted=counted_hsms == hsm_count, needs_list=needs_list)
    failure = evidence.failures.get(EvidenceLevel.HOST) or evidence.failures.get(EvidenceLevel.LOGIN)
    if needs_list and not (evidence.needs_no_login or evidence.has_no_owner):
        says = f"not read: {failure}" if failure else "not checked: the keys were not listed on every HSM"
        return RecoveryFinding(TOPIC, UNKNOWN, says, _SYNC_CHECK_COMMAND)
    if counted_hsms == hsm_count:
        says = "every HSM holds the same number of keys (only counts were compared)"
        if failure:
            says += f"; {failure}"
        return RecoveryFinding(TOPIC, OK, says)
    why = next(iter(evidence.failures.values()), "some HSMs have no key count")
    return RecoveryFinding(TOPIC, UNKNOWN, f"not read: {why}", _SYNC_CHECK_COMMAND)


def _judge_listed_keys(scope: KeyScope, *, are_others_counted: bool, needs_list: bool) -> RecoveryFinding:
    """Return the finding when every HSM has all listed keys; it depends on what is known of the others.

    It is OK if the listing covers every key of the cluster (`scope.complete`). If it does not, every HSM must have a
    key count. With `needs_list`, every crypto user that did not list its keys must also be exempt from listing, as
    `kmsuser` is and as the settings can declare (`scope.is_enough`). Anything else is unknown.

    Args:
        are_others_counted: Whether every HSM has a key count, so that the unlisted keys were compared by number.
    """
    others = scope.uncovered_sentence("compared by count" if are_others_counted else "not listed")
    says = "; ".join((f"every HSM has {scope.keys}. {others}".rstrip(". "), *scope.failures))
    if scope.complete or (are_others_counted and (scope.is_enough or not needs_list)):
        return RecoveryFinding(TOPIC, OK, says, scope.fix)
    return RecoveryFinding(TOPIC, UNKNOWN, says, scope.fix or _SYNC_CHECK_COMMAND)
