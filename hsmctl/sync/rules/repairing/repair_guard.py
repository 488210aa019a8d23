"""Judges the search for last copies when an HSM is deleted because it is faulty (`hsm replace --repair`).

Whatever `last_copy.py` knows to be at risk still refuses the deletion. Two things can never be seen, and pass if the
confirmed plan has said so: the newest keys of a dead HSM, and which keys of KMS lie behind equal numbers.

A faulty HSM's count differs or has ended, so the counts are compared here instead of by `equal_counts`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum
from functools import cached_property
from itertools import pairwise

from hsmctl.aws.cluster import HsmState
from hsmctl.aws.metrics import Sample, Samples
from hsmctl.base.command import Command
from hsmctl.base.conveniences import ORDINARY
from hsmctl.base.text_format import pluralize, printable
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.cluster.rules.count_gaps import FRESH, SETTLED
from hsmctl.cluster.rules.safety_checks import counted_before
from hsmctl.host.rules.user import KMS_USER
from hsmctl.state.rules.observation import NEVER, RECENT, Topic
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, some_hsms
from hsmctl.sync.rules.evidence.unlisted_owners import hsms_that_missed_keys
from hsmctl.sync.rules.removing.last_copy import (
    CopyAtRisk,
    LastCopyInputs,
    RemovalRisks,
    is_gone,
    missed_key_risk,
    no_last_copy,
    support_advice,
    surplus_risk,
    uneven_copies,
    unlisted_owners,
)
from hsmctl.sync.rules.removing.last_counts import LastCounts, extra_user_risk, noted_counts
from hsmctl.sync.rules.removing.unlisted_counts import UnlistedCounts, compare_unlisted

_COPY_LAG = timedelta(minutes=2)
"""For how long a new key can show in one HSM's counts before it shows in the others'."""


class HsmFault(StrEnum):
    """The reason for a repair."""

    FAILED = "failed"
    LACKS_KEYS = "lacks-keys"


@dataclass(frozen=True, kw_only=True)
class RepairTerms(Inputs):
    """What the operator has confirmed; it is stored beside the `LastCopyInputs`."""

    fault: HsmFault | None = None
    """None for a deletion that is no repair."""
    original: tuple[str, ...] = ()
    """The cluster's HSMs without the replacement."""
    hidden_keys: int | None = None
    """How many keys of KMS the counts may hide; None if the plan did not rely on counting them."""


@dataclass(frozen=True, kw_only=True)
class RepairGuard:
    """One search for the last copies on a faulty HSM, with the counts up to that HSM's last ones."""

    faulty: FaultyHsm
    risks: RemovalRisks
    evidence: ClusterEvidence
    free_users: Samples
    """How many more users each HSM could take; read only if the HSM has failed."""
    are_counts_merged: bool
    """Whether its last counts are known only for a longer period, in which some count changed."""
    earlier_keys: Samples = field(default_factory=dict)
    """The counts from the HSM's last change on; read only if it `may_have_stale_counts`."""
    earlier_free_users: Samples = field(default_factory=dict)

    def terms(self) -> RepairTerms:
        """Return the terms for a plan. What busy counts can hide is an estimate that varies, so it gets a margin."""
        faulty = self.faulty
        return RepairTerms(
            fault=HsmFault.FAILED if faulty.has_failed else HsmFault.LACKS_KEYS,
            original=tuple(hsm.hsm_id for hsm in faulty.situation.cluster.hsms if hsm not in faulty.replacements),
            hidden_keys=2 * (self._unlisted.smallest - 1) if self._counts_kms_keys else None,
        )

    def check_deletion(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return the result just before the deletion, when the replacement must work."""
        check = self.check(inputs, terms)
        status = Command("status", cluster=self.evidence.cluster_id)
        refused = replace(
            check, problem="too few HSMs work", holds=False, unknown=False, waiver="", waived="", fix=status
        )
        if not self._new_ids(terms):
            return replace(refused, why="the new HSM has failed, or is gone")
        if len(self._staying_ids) < 2 and len(self.faulty.situation.failed_hsms) > 1:
            return replace(refused, why="another failed HSM needs its replacement first")
        return check

    def check(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return whether the keys and users allow the deletion."""
        cluster_id = self.evidence.cluster_id
        copies = tuple(dict.fromkeys(self._copies_at_risk()))
        risks = replace(self.risks, copies=copies, failure=self.risks.failure or self._why_not_compared())
        check = no_last_copy(cluster_id, risks, inputs)
        limit = " ".join(self._limits(terms, check.limit))
        check = check.with_inputs(terms).with_inputs(CheckMarks(limit=limit))
        refused = replace(check, holds=False, unknown=False, waiver="", waived="")
        if lacking_ids := self._new_ids(terms) & self._lacking_ids(terms):
            why = f"AWS has filled {some_hsms(sorted(lacking_ids))} from the backup of a faulty HSM"
            return replace(refused, problem="the new HSM lacks a key too", why=why, fix=support_advice(cluster_id))
        if copies and self._owners == (KMS_USER,) and self.risks.obstacle:
            return replace(check, why=check.why + "; the HSMs were not read one by one: " + self.risks.obstacle)
        if not check.holds:
            return check
        if self._is_unverified(terms):
            read = Command("sync check", cluster=cluster_id, options={"--via": "each-hsm"})
            why = self.risks.obstacle or "no check has shown it there"
            return replace(refused, problem="the new HSM is not known to have the key", why=why, fix=read)
        if why := self._why_not_confirmed(terms):
            again = self.faulty.situation.repair_command(self._hsm_id)
            return replace(refused, problem="less can be checked than the plan said", why=why, fix=again)
        return replace(check, unknown=bool(limit))

    def may_pass_later(self, terms: RepairTerms) -> bool:
        """Return whether a refusal may be due only to the few counts that a new HSM has."""
        if self.risks.failure or self._new_ids(terms) & self._lacking_ids(terms):
            return False
        if self.is_silent:
            return self._awaits_first_counts
        if self.risks.obstacle:
            return self.evidence.sees_every_key and self._is_unverified(terms)
        is_listed_key_at_risk = any(not copy.is_unlisted for copy in self.risks.copies)
        return self._unlisted.smallest > 1 and not self._unlisted.surplus and not is_listed_key_at_risk

    def last_counts(self) -> LastCounts:
        """Return what to remember of a silent HSM."""
        cannot_compare = bool(self._why_not_compared()) and not self._awaits_first_counts
        return LastCounts(
            own_keys=self._last_count.value if self._last_count else None,
            extra_keys=self._extra_keys,
            extra_users=self._extra_users,
            is_at_risk=self.has_surplus or any(self._hidden_copies()) or cannot_compare,
            needs_listing=self._totals.is_behind and not self._counts_kms_keys,
        )

    def rests_on_counts_before(self, moment: datetime) -> bool:
        """Return whether some keys were only counted, and a loss just before `moment` would not show yet."""
        if self.is_silent or not self.risks.rests_on_counts:
            return False
        situation = self.faulty.situation
        return bool(counted_before(moment, {self._hsm_id, *self._staying_ids}, situation.key_counts, situation.now))

    @property
    def is_silent(self) -> bool:
        """Whether the HSM has failed, and its keys were not listed."""
        return self.faulty.has_failed and not self.evidence.reaches_all

    @property
    def may_have_stale_counts(self) -> bool:
        """Whether a failed HSM may have gone on reporting after its failure, whose time AWS does not tell."""
        if self._last_count is None:
            return False
        is_counting = self.faulty.situation.now - self._last_count.at <= FRESH
        return is_counting or self.faulty.hsm.state is HsmState.DEGRADED

    @property
    def keys_cleared_at(self) -> datetime:
        """When a check last ruled out an extra key. One that only counts some keys cannot."""
        return self.faulty.situation.in_sync_at(self._hsm_id) if self._owners is None else NEVER

    @property
    def has_surplus(self) -> bool:
        """Whether the counts show, or have shown, more keys or users on the HSM than on the others."""
        return bool(self._extra_keys or self._extra_users)

    @property
    def is_current(self) -> bool:
        """Whether a listing or the counts show now that the stored problems of the HSM still exist."""
        return self.evidence.keys is not None or self._totals.is_behind

    @property
    def _hsm_id(self) -> str:
        return self.faulty.hsm.hsm_id

    @cached_property
    def _staying_ids(self) -> set[str]:
        return {hsm.hsm_id for hsm in self.faulty.situation.remaining_hsms((self._hsm_id,))}

    @cached_property
    def _owners(self) -> tuple[str, ...] | None:
        """The crypto users whose keys are unknown; None if there are none."""
        situation = self.faulty.situation
        return unlisted_owners(self.evidence, situation.observations, situation.now)

    @cached_property
    def _unlisted(self) -> UnlistedCounts:
        return self._compare(self.faulty.situation.key_counts, self.faulty.situation.problems)

    @cached_property
    def _totals(self) -> UnlistedCounts:
        return self._compare(self.faulty.situation.key_counts, ())

    @property
    def _counts_kms_keys(self) -> bool:
        """Whether the HSM has missed a key, and the numbers clear it of having an extra key of KMS."""
        was_read = self.is_silent or self.evidence.keys is None or not self.risks.obstacle
        return self._owners == (KMS_USER,) and bool(self.faulty.lacked_keys) and was_read and self._unlisted.agree

    def _compare(self, samples: Samples, problems: Sequence[OpenProblem]) -> UnlistedCounts:
        if self.faulty.has_failed:
            return _compare_last_counts(problems, samples, self._hsm_id, self._staying_ids)
        return compare_unlisted(problems, samples, (self._hsm_id,), self._staying_ids, self.faulty.situation.now)

    @property
    def _has_failed_with_unlisted_keys(self) -> bool:
        return self.is_silent or (self.faulty.has_failed and not self.evidence.sees_every_key)

    @property
    def _last_count(self) -> Sample | None:
        samples = self.faulty.situation.key_counts.get(self._hsm_id)
        return samples[-1] if samples and self._has_failed_with_unlisted_keys else None

    @cached_property
    def _counted_alone_at(self) -> datetime | None:
        """The time of a failed HSM's last count, if no HSM that stays was counted then."""
        counts = self.faulty.situation.key_counts
        if self._last_count is None:
            return None
        moment = self._last_count.at
        if any(_was_counted_at(counts.get(hsm_id, ()), moment) for hsm_id in self._staying_ids):
            return None
        return moment

    @property
    def _awaits_first_counts(self) -> bool:
        counts = self.faulty.situation.key_counts
        return bool(self._counted_alone_at and self._staying_ids) and not any(map(counts.get, self._staying_ids))

    @cached_property
    def _earlier_comparison(self) -> LastCounts:
        """What an earlier repair has found, unless the HSM's count has changed or a listing of all keys has passed."""
        own_samples = self.faulty.situation.key_counts.get(self._hsm_id)
        if not own_samples or (self.evidence.sees_every_key and not self.is_silent):
            return LastCounts()
        observations = self.faulty.situation.observations
        newest = noted_counts(observations, self._hsm_id, self.keys_cleared_at)
        if newest.own_keys == own_samples[-1].value:
            return newest
        if self._counted_alone_at or self.are_counts_merged:
            return noted_counts(observations, self._hsm_id, own_samples[-1].at)
        return LastCounts()

    @cached_property
    def _extra_keys(self) -> int:
        outgrown = self._outgrown_surplus(self.earlier_keys, self.keys_cleared_at)
        surplus = max(self._totals.surplus.get(self._hsm_id, 0), self._earlier_comparison.extra_keys, outgrown)
        if self._owners is not None or self.is_silent:
            return max(surplus, self._unlisted.surplus.get(self._hsm_id, 0))
        return surplus

    @cached_property
    def _extra_users(self) -> int:
        return max(
            self._compare(_negated(self.free_users), ()).surplus.get(self._hsm_id, 0),
            self._outgrown_surplus(_negated(self.earlier_free_users), self.faulty.situation.in_sync_at(self._hsm_id)),
            self._earlier_comparison.extra_users,
        )

    def _outgrown_surplus(self, samples: Samples, cleared_at: datetime) -> int:
        """Return the HSM's surplus before the others grew without it, which can have made up for that.

        Their first rise after its last change may be the copy of its last key, so the second is looked at too. A later
        lead would come from deletions that it has missed. During a batch of new keys, the HSM that is counted last
        leads all the time, so a lead that the others close exactly must be older than the batch.
        """
        own_samples = samples.get(self._hsm_id)
        if not own_samples:
            return 0
        own_changes = [new.at for old, new in pairwise(own_samples) if new.value != old.value]
        since = max([cleared_at, *own_changes])
        periods: set[tuple[datetime, datetime]] = set()
        for values in filter(None, map(samples.get, self._staying_ids)):
            rises = (new for old, new in pairwise(values) if new.value > old.value and old.at >= since)
            for end in [*rises, values[-1]][:2]:
                start = end.at - _COPY_LAG
                if end.value == own_samples[-1].value:
                    start = _before_batch(start, own_changes)
                periods.add((start, end.at))

        def surplus_before(moment: datetime) -> int:
            earlier = {hsm_id: [each for each in values if each.at < moment] for hsm_id, values in samples.items()}
            return self._compare(earlier, ()).surplus.get(self._hsm_id, 0)

        return max((min(map(surplus_before, period)) for period in periods), default=0)

    def _would_lead(self, samples: Samples, lacked_count: int) -> bool:
        """Return whether the HSM would have a surplus if it also had the keys or users that it lacks."""
        raised = [replace(sample, value=sample.value + lacked_count) for sample in samples.get(self._hsm_id, ())]
        return bool(lacked_count and self._compare({**samples, self._hsm_id: raised}, ()).surplus)

    def _hidden_copies(self) -> Iterator[CopyAtRisk]:
        """Yield what the open problems show to be at risk on a silent HSM, apart from a plain surplus."""
        if not self.is_silent:
            return
        hsm_id = self._hsm_id
        situation = self.faulty.situation
        lacked_keys = {problem.finding.key for problem in self.faulty.lacked_keys}
        if not self._extra_keys and self._would_lead(situation.key_counts, len(lacked_keys)):
            yield CopyAtRisk(hsm_id, f"{hsm_id} lacked more keys than its last count shows", is_unlisted=True)
        findings = [problem.finding for problem in situation.problems if not problem.vanished_in]
        uneven_users = (finding for finding in findings if finding.subject.topic is Topic.USERS and finding.is_partial)
        lacked_users = {finding.name for finding in uneven_users if hsm_id in finding.hsms}
        if self._would_lead(_negated(self.free_users), len(lacked_users)):
            yield CopyAtRisk("", f"{hsm_id} lacked more users than its last count shows", is_user=True)
        named_keys = {copy.name for copy in self.risks.copies}
        for problem in situation.key_problems:
            if problem.vanished_in or problem.deleted_in:
                continue
            key = problem.finding.key
            if key is None or key in lacked_keys or key.label in named_keys:
                continue
            if is_gone(key, problem.finding.subject, self.evidence):
                says = f"the HSMs that answer no longer list the key {printable(key.label)}"
                yield CopyAtRisk(key.label, says, is_out_of_reach=True)

    def _copies_at_risk(self) -> Iterator[CopyAtRisk]:
        hsm_id = self._hsm_id
        owners = self._owners
        if self._extra_keys:
            yield surplus_risk(hsm_id, self._extra_keys, owners or ())
        yield from self._hidden_copies()
        for copy in self.risks.copies:
            if copy.surplus or not (copy.is_unlisted and self._counts_kms_keys):
                yield copy
        if owners is not None and self._totals.is_behind and not self._counts_kms_keys:
            yield missed_key_risk(hsm_id, owners)
        if self.is_silent and self._extra_users:
            yield extra_user_risk(hsm_id)

    def _why_not_compared(self) -> str:
        """Return why the counts say nothing about the keys that were not listed on the HSM."""
        if self.are_counts_merged and self._has_failed_with_unlisted_keys:
            return f"CloudWatch has merged the old counts, and they changed around the failure of {self._hsm_id}"
        if self._counted_alone_at and self._staying_ids and not self._has_stand_in(self._counted_alone_at):
            return self._totals.doubt
        if self.evidence.sees_every_key or self.is_silent:
            return ""
        return self._totals.doubt

    def _has_stand_in(self, failed_at: datetime) -> bool:
        """Return whether the counts begin with a replacement's first. In later ones, new keys can hide a surplus."""
        situation = self.faulty.situation
        deadlines = {hsm.hsm_id: failed_at + RECENT for hsm in self.faulty.replacements}
        for purchase in situation.actions.purchases:
            if purchase.replaces:
                deadlines[purchase.hsm_id] = max(failed_at + RECENT, purchase.ended + 2 * SETTLED)
        counts = situation.key_counts
        first_times = {hsm_id: counts[hsm_id][0].at for hsm_id in self._staying_ids if counts.get(hsm_id)}
        return any(
            first_times[hsm_id] <= min(deadlines[hsm_id], min(first_times.values()) + SETTLED)
            for hsm_id in first_times.keys() & deadlines.keys()
        )

    def _new_ids(self, terms: RepairTerms) -> set[str]:
        return self._staying_ids - {*terms.original}

    def _lacking_ids(self, terms: RepairTerms) -> set[str]:
        return hsms_that_missed_keys(self._keys_to_verify(terms))

    def _keys_to_verify(self, terms: RepairTerms) -> list[OpenProblem]:
        """Return the problems of the keys that the new HSM must have. A dead HSM is not kept for another's fault."""
        problems = self.faulty.lacked_keys if terms.fault is HsmFault.FAILED else self.faulty.situation.problems
        uneven = uneven_copies(problems, self.evidence, 1)
        partial = (problem for problem in uneven if problem.finding.key and problem.finding.is_partial)
        return [problem for problem in partial if not problem.finding.is_new]

    def _is_unverified(self, terms: RepairTerms) -> bool:
        situation = self.faulty.situation
        new_hsms = [hsm for hsm in situation.cluster.hsms if hsm.hsm_id in self._new_ids(terms)]
        return not all(
            situation.is_shown_on(problem, [hsm], (self._hsm_id,))
            for problem in self._keys_to_verify(terms)
            for hsm in new_hsms
        )

    def _why_not_confirmed(self, terms: RepairTerms) -> str:
        if self.is_silent and terms.fault is not HsmFault.FAILED:
            return f"{self._hsm_id} has failed meanwhile"
        if not self._counts_kms_keys:
            return ""
        if terms.hidden_keys is None:
            return f"{self._hsm_id} has missed a key, and the keys of KMS can only be counted"
        if self._unlisted.smallest - 1 > terms.hidden_keys:
            return f"the changing counts can now hide {pluralize(self._unlisted.smallest - 1, 'key')} of KMS"
        return ""

    def _limits(self, terms: RepairTerms, usual_limit: str) -> Iterator[str]:
        if terms.fault is HsmFault.FAILED:
            yield f"A key that only {self._hsm_id} got before it failed, and that no check saw, is lost with it."
            if self._totals.smallest > 1 and not terms.hidden_keys:
                yield f"The changing counts can hide about {pluralize(self._totals.smallest - 1, 'such key')}."
        if terms.hidden_keys:
            hidden_keys = pluralize(terms.hidden_keys, "key")
            yield f"The keys of KMS can only be counted. The changing counts can hide the loss of up to {hidden_keys}."
        elif terms.hidden_keys is not None:
            yield f"The keys of KMS can only be counted. {self._hsm_id} has no more of them than the others."
        elif usual_limit:
            yield usual_limit


def _before_batch(moment: datetime, changes: Sequence[datetime]) -> datetime:
    """Return a time before the unbroken series of changes that lasts until this moment; the moment if none does."""
    for change in reversed(changes):
        if change >= moment:
            moment = min(moment, change - _COPY_LAG)
    return moment


def _negated(samples: Samples) -> Samples:
    return {hsm_id: [replace(each, value=-each.value) for each in values] for hsm_id, values in samples.items()}


def _was_counted_at(samples: Sequence[Sample], moment: datetime) -> bool:
    return any(moment - FRESH <= sample.at <= moment for sample in samples)


def _compare_last_counts(
    problems: Sequence[OpenProblem], samples: Samples, failed_id: str, staying_ids: Collection[str]
) -> UnlistedCounts:
    """Compare a failed HSM's last counts, however old, with those that the others had then.

    If none of them was counted then, their first counts stand in; these can show a surplus, but not rule one out.
    """
    own_samples = samples.get(failed_id)
    other_samples = {hsm_id: samples[hsm_id] for hsm_id in staying_ids if samples.get(hsm_id)}
    if not own_samples or not other_samples:
        return UnlistedCounts(doubt="CloudWatch has no key counts of these HSMs")
    last = own_samples[-1]
    samples_then = {
        hsm_id: [sample for sample in values if last.at - ORDINARY.counts_span <= sample.at <= last.at + FRESH]
        for hsm_id, values in {**other_samples, failed_id: own_samples}.items()
        if _was_counted_at(values, last.at)
    }
    if len(samples_then) > 1:
        return compare_unlisted(problems, samples_then, (failed_id,), staying_ids, last.at)
    lead = int(last.value - min(values[0].value for values in other_samples.values()))
    surplus = {failed_id: lead} if lead > 0 else {}
    return UnlistedCounts(surplus=surplus, doubt="no HSM that remains was counted before the failure")
