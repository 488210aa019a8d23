"""Decides whether `hsm replace --repair` may delete the faulty HSM.

A repair adds a new HSM and then deletes one that has failed or lacks keys. Like every deletion, it is refused if the
search for last copies (`removing/decision.py`) finds a key or user at risk. This file has the differences.

A repair demands more, and no option overrides that:

    the new HSM works, and has the keys that the faulty one lacked
    beside a second failed HSM, two HSMs work
    no less can be checked than when the operator confirmed the plan

It also accepts two things that can never be seen, if the confirmed plan has named them as its *limits*:

    the newest keys of a *silent* HSM, which has failed and does not answer
    which keys of KMS lie behind equal numbers; nobody can log in to list those
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.command import Command
from hsmctl.base.text_format import pluralize
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
from hsmctl.host.rules.user import KMS_USER
from hsmctl.state.rules.open_problems import OpenProblem
from hsmctl.sync.rules.advice.faulty_hsm import FaultyHsm
from hsmctl.sync.rules.advice.situation import Situation
from hsmctl.sync.rules.evidence.cluster_evidence import KEY_METRIC, LASTING_GAP, ClusterEvidence, some_hsms
from hsmctl.sync.rules.evidence.unlisted_owners import hsms_that_missed_keys
from hsmctl.sync.rules.removing.decision import LeavingHsm
from hsmctl.sync.rules.removing.last_copy import (
    LastCopyInputs,
    RemovalRisks,
    no_last_copy,
    support_advice,
)
from hsmctl.sync.rules.removing.listed_copies import uneven_copies

_MARGIN = 2
"""What the counts of a busy cluster can hide is an estimate that varies, so a plan allows this many times as much."""


class HsmFault(StrEnum):
    """The reason for a repair."""

    FAILED = "failed"
    LACKS_KEYS = "lacks-keys"


@dataclass(frozen=True, kw_only=True)
class RepairTerms(Inputs):
    """What the operator has confirmed. The plan stores it, and the check before the deletion compares with it."""

    fault: HsmFault | None = None
    """None for a deletion that is no repair."""
    original: tuple[str, ...] = ()
    """The ids of the cluster's HSMs without the new one."""
    hidden_keys: int | None = None
    """How many keys of KMS the counts may hide, which is 0 on a quiet cluster; None if the plan did not count them."""

    @property
    def relies_on_kms_counts(self) -> bool:
        """Whether the plan has said that the keys of KMS are only counted."""
        return self.hidden_keys is not None


@dataclass(frozen=True, kw_only=True)
class RepairGuard:
    """Judges one search for last copies. Each search, for the plan and before the deletion, makes a new guard."""

    faulty: FaultyHsm
    """What is wrong with the HSM, and which HSMs were added for it."""
    leaving: LeavingHsm
    """How its counts compare with those of the others."""
    risks: RemovalRisks
    """What the search has found at risk, and what it could not read."""

    def terms(self) -> RepairTerms:
        """Return the terms for a new plan."""
        original_hsms = (hsm for hsm in self._situation.cluster.hsms if hsm not in self.faulty.replacements)
        hidden_keys = None
        if self.leaving.has_equal_kms_counts:
            hidden_keys = _MARGIN * self._hidden_kms_keys
        return RepairTerms(
            fault=HsmFault.FAILED if self.faulty.has_failed else HsmFault.LACKS_KEYS,
            original=tuple(hsm.hsm_id for hsm in original_hsms),
            hidden_keys=hidden_keys,
        )

    def check_deletion(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return `check` just before the deletion, when enough HSMs must work too."""
        check = self.check(inputs, terms)
        status = Command("status", cluster=self._cluster_id)
        if not self._has_working_replacement(terms):
            return _refusal(check, "too few HSMs work", "the new HSM has failed, or is gone", status)
        has_second_failure = len(self._situation.failed_hsms) > 1
        if has_second_failure and len(self._staying_ids) < 2:
            return _refusal(check, "too few HSMs work", "another failed HSM needs its replacement first", status)
        return check

    def check(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return whether the keys and users allow the deletion. If it passes with limits, it is marked `unknown`."""
        check = self._last_copy_check(inputs, terms)
        if lacking_ids := self._new_ids(terms) & hsms_that_missed_keys(self._keys_to_verify(terms)):
            why = f"AWS has filled {some_hsms(sorted(lacking_ids))} from the backup of a faulty HSM"
            return _refusal(check, "the new HSM lacks a key too", why, support_advice(self._cluster_id))
        if not check.holds:
            return check
        if not self._new_hsms_have_keys(terms):
            why = self.risks.obstacle or "no check has shown it there"
            read = Command("sync check", cluster=self._cluster_id, options={"--via": "each-hsm"})
            return _refusal(check, "the new HSM is not known to have the key", why, read)
        if change := self._change_since_plan(terms):
            again = self._situation.repair_command(self._hsm_id)
            return _refusal(check, "less can be checked than the plan said", change, again)
        return replace(check, unknown=bool(check.limit))

    def may_pass_later(self, terms: RepairTerms) -> bool:
        """Return whether a refusal may be due only to the few counts that a new HSM has, so that waiting can help."""
        new_hsm_lacks_key = not self._new_ids(terms).isdisjoint(hsms_that_missed_keys(self._keys_to_verify(terms)))
        if self.risks.is_incomplete or new_hsm_lacks_key:
            return False
        if self.leaving.is_silent:
            return self.leaving.awaits_first_counts
        if self.risks.lacks_reading:  # then only counts can show where a key is, and only if every key was listed
            return self.evidence.sees_every_key and not self._new_hsms_have_keys(terms)
        return self.risks.may_settle

    @property
    def has_fresh_evidence(self) -> bool:
        """Whether this search has listed the keys again, or has seen the HSM count fewer keys than the others.

        Otherwise only an earlier check says that it lacks a key, which AWS may have copied since.
        """
        return self.evidence.keys is not None or self.leaving.totals.is_behind

    @property
    def is_behind_by_unlisted_keys(self) -> bool:
        """Whether only a lasting gap in the counts shows its fault. Its deletion then needs an override."""
        decision = self.leaving.decision
        gaps = (finding for finding in decision.findings if finding.name == KEY_METRIC and finding.cause == LASTING_GAP)
        has_gap = any(self._hsm_id in gap.hsms for gap in gaps)
        return has_gap and decision.unlisted_owners is not None and not self.faulty.lacked_keys

    @property
    def evidence(self) -> ClusterEvidence:
        """What the search has read."""
        return self.leaving.decision.evidence

    def _last_copy_check(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return the check of every deletion, with the repair's exception for KMS and with its limits."""
        risks = replace(
            self.risks,
            copies=tuple(self.leaving.for_repair(self.risks.copies)),
            failure=self.risks.failure or self.leaving.doubt,
            backup="",  # the limits name it
        )
        check = no_last_copy(self._cluster_id, risks, inputs)
        only_kms_is_unlisted = self.leaving.decision.unlisted_owners == (KMS_USER,)
        if risks.copies and only_kms_is_unlisted and risks.lacks_reading:
            check = replace(check, why=check.why + "; the HSMs were not read one by one: " + risks.obstacle)
        limits = [*self._limits_of_failure(terms), *self._limits_of_counting(terms, check.limit)]
        return check.with_inputs(terms).with_inputs(CheckMarks(limit=" ".join(limits)))

    def _has_working_replacement(self, terms: RepairTerms) -> bool:
        """Return whether an HSM stays that is neither an original one nor AWS's successor of one."""
        roster = self._situation.roster
        return any({*terms.original}.isdisjoint(roster.line_of(hsm_id)) for hsm_id in self._new_ids(terms))

    def _new_ids(self, terms: RepairTerms) -> set[str]:
        """Return the replacement and AWS's successors of other HSMs: each may come from the faulty HSM's backup."""
        return self._staying_ids - {*terms.original}

    def _keys_to_verify(self, terms: RepairTerms) -> list[OpenProblem]:
        """Return the problems of the keys that a new HSM must have.

        These are all keys that some HSM has lacked for longer than a copy takes. For a failed HSM they are only those
        that it lacked itself, so that it is not kept for another's fault.
        """
        problems = self.faulty.lacked_keys if terms.fault is HsmFault.FAILED else self._situation.problems
        uneven = uneven_copies(problems, self.evidence, leaving=1)  # a repair deletes one HSM
        missing = (problem for problem in uneven if problem.finding.key and problem.finding.is_partial)
        return [problem for problem in missing if not problem.finding.is_new]

    def _new_hsms_have_keys(self, terms: RepairTerms) -> bool:
        """Return whether a check has shown each of the `_keys_to_verify` on each new HSM."""
        new_hsms = [hsm for hsm in self._situation.cluster.hsms if hsm.hsm_id in self._new_ids(terms)]
        return all(
            self._situation.is_shown_on(problem, [hsm], leaving=(self._hsm_id,))
            for problem in self._keys_to_verify(terms)
            for hsm in new_hsms
        )

    def _change_since_plan(self, terms: RepairTerms) -> str | None:
        """Say which limit the deletion would have that the plan did not name; None if there is none."""
        if self.leaving.is_silent and terms.fault is not HsmFault.FAILED:
            return f"{self._hsm_id} has failed meanwhile"
        if not self.leaving.has_equal_kms_counts:
            return None
        if not terms.relies_on_kms_counts:
            return f"{self._hsm_id} has missed a key, and the keys of KMS can only be counted"
        if self._hidden_kms_keys > (terms.hidden_keys or 0):
            return f"the changing counts can now hide {pluralize(self._hidden_kms_keys, 'key')} of KMS"
        return None

    def _limits_of_failure(self, terms: RepairTerms) -> Iterator[str]:
        """Yield the sentences on what may be lost with a failed HSM."""
        if terms.fault is not HsmFault.FAILED:
            return
        only_new_hsms_stay = self._staying_ids.isdisjoint(terms.original)
        if only_new_hsms_stay:
            yield f"A key that {self._hsm_id} got after the last backup is lost with it."
        else:
            yield f"A key that only {self._hsm_id} got before it failed, and that no check saw, is lost with it."
        yield self.risks.backup
        hidden_keys = self.leaving.totals.hidden_keys
        if hidden_keys and not terms.hidden_keys:  # else the sentence on KMS has the number
            yield f"The changing counts can hide about {pluralize(hidden_keys, 'such key')}."

    def _limits_of_counting(self, terms: RepairTerms, usual_limit: str) -> Iterator[str]:
        """Yield the sentences on keys that are only counted; `usual_limit` is what any deletion would say."""
        if terms.hidden_keys:
            hidden_keys = pluralize(terms.hidden_keys, "key")
            yield f"The keys of KMS can only be counted. The changing counts can hide the loss of up to {hidden_keys}."
        elif terms.relies_on_kms_counts:
            yield f"The keys of KMS can only be counted. {self._hsm_id} has no more of them than the others."
        elif usual_limit:
            yield usual_limit

    @property
    def _hidden_kms_keys(self) -> int:
        return self.leaving.unlisted.hidden_keys

    @property
    def _hsm_id(self) -> str:
        return self.leaving.hsm_id

    @property
    def _cluster_id(self) -> str:
        return self.evidence.cluster_id

    @property
    def _situation(self) -> Situation:
        return self.faulty.situation

    @property
    def _staying_ids(self) -> set[str]:
        """The HSMs that work and are not deleted."""
        return self.leaving.decision.staying_ids


def _refusal(check: Precondition, problem: str, why: str, fix: str) -> Precondition:
    """Return the check as failed, in a way that no option overrides."""
    return replace(check, holds=False, unknown=False, waiver="", waived="", problem=problem, why=why, fix=fix)
