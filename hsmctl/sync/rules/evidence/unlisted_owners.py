"""Finds the crypto users whose keys nobody has listed, and the HSMs that may have the only copy of such a key.

Listing a crypto user's keys needs that user's login. Without it, a check has only CloudWatch's key count of each HSM.
The safety check before an HSM's removal, and the advice to the operator, need to know where that is not enough.

An HSM that has missed or lost one key was out of step with the others, so it may also have a key that they lack. Counts
cannot rule that out: one key too many and one too few leave the count as it was. So such an HSM is safe to remove only
if every user's keys were listed. All of this is derived from observations.
"""

from collections.abc import Collection, Sequence
from datetime import datetime

from hsmctl.base.text_format import list_names, printable
from hsmctl.state.rules.notes import BARRED_OWNERS, UNLISTED_OWNERS, Unreadable
from hsmctl.state.rules.observation import RECENT, Method, Observation, keys_of
from hsmctl.state.rules.open_problems import OpenProblem


def last_unlisted_owners(observations: Sequence[Observation], now: datetime) -> tuple[str, ...] | None:
    """Return the crypto users whose keys the last check did not list.

    The result is None if no sync check (an observation with a `verdict`) looked at keys in the last day, or if
    the users that it has stored cannot be read.

    A check of the cluster as a whole stores all unlisted users, so it replaces the earlier result. A check that read
    each HSM separately (`Method.READING`) stores them only if AWS counts more keys than were listed. So it updates the
    earlier result: it removes the users whose keys it saw completely (`scope.subjects`), and adds those that it stored.

    For example, one check leaves alice and bob unlisted, and a later reading lists alice's keys. The result is bob.

    Args:
        observations: A cluster's stored results, oldest first.
    """
    checks = [observation for observation in observations if observation.verdict and observation.has_checked_keys]
    checks = [check for check in checks if now - check.at <= RECENT]
    is_known = bool(checks)
    owners: set[str] = set()
    for check in checks:
        if check.scope.method is Method.READING:  # it stores users only if the counts leave keys open
            owners = {owner for owner in owners if keys_of(owner) not in check.scope.subjects}
        else:
            owners = set()
            is_known = True
        stored_owners = UNLISTED_OWNERS.read(check)
        if isinstance(stored_owners, Unreadable):
            is_known = False
        else:
            owners.update(check.unlisted_users, stored_owners or ())
    return tuple(sorted(owners)) if is_known else None


def last_barred_owners(observations: Sequence[Observation]) -> tuple[str, ...]:
    """Return the users with MFA and the retired ones, as the last check that has left owners unlisted saw them."""
    check = next(filter(UNLISTED_OWNERS.is_in, reversed(observations)), None)
    owners = BARRED_OWNERS.read(check) if check else None
    return owners if isinstance(owners, tuple) else ()


def hsms_that_missed_keys(problems: Sequence[OpenProblem]) -> set[str]:
    """Return the HSMs that lack a key, according to the stored problems that are still open.

    A problem counts if its key is not on every HSM (`is_partial`), and was not just being copied (`is_new`). The HSMs
    that its latest `finding` names may be only inferred from counts or logs. If the HSMs were also read separately,
    `reading` is the finding of that time and `read_in` its observation. For the HSMs that existed then, the reading
    decides.
    """
    hsm_ids: set[str] = set()
    for problem in problems:
        finding = problem.finding
        if finding.key is None or not finding.is_partial or finding.is_new:
            continue
        guessed_ids = {*finding.hsms}
        if problem.reading and problem.read_in:
            hsm_ids.update(problem.reading.hsms)
            guessed_ids -= {*problem.read_in.scope.hsms}
        hsm_ids.update(guessed_ids)
    return hsm_ids


def lacked_keys(problems: Sequence[OpenProblem], hsm_id: str) -> list[OpenProblem]:
    """Return the problems of the keys that still exist, and that this HSM lacks or probably lacks."""
    existing = (problem for problem in problems if not problem.vanished_in)
    return [problem for problem in existing if hsm_id in hsms_that_missed_keys([problem])]


def lacked_key_ids(problems: Sequence[OpenProblem], hsm_id: str) -> set[str]:
    """Return the ids of the problems for which this HSM is among the `hsms_that_missed_keys`."""
    return {problem.finding.problem_id for problem in problems if hsm_id in hsms_that_missed_keys([problem])}


def owner_names(owners: Collection[str]) -> str:
    """Name these users in a sentence; without any, the cluster's users are unknown."""
    return printable(list_names(sorted(owners))) or "any crypto user"
