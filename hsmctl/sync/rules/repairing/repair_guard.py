"""Decides whether `hsm replace --repair` may delete the faulty HSM.

A repair adds a new HSM and then deletes one that has failed or lacks keys. Like every deletion, it is refused if the
search for last copies (`removing/decision.py`) finds a key or user at risk. This file has the differences.

A repair demands more, and no option overrides that:

    the new HSM works, and has the keys that the faulty one lacked
    beside a second failed HSM, two HSMs work

It may leave a key on one HSM: it adds a copy where it can.

A failed HSM is not refused but *kept*: the repair restores the service, and ends before the deletion.
"""

from dataclasses import dataclass, replace
from enum import StrEnum

from hsmctl.base.command import Command
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.plan import Precondition
from hsmctl.change.rules.precondition import CheckMarks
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
        return RepairTerms(
            fault=HsmFault.FAILED if self.faulty.has_failed else HsmFault.LACKS_KEYS,
            original=tuple(hsm.hsm_id for hsm in original_hsms),
        )

    def check_deletion(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return `check` just before the deletion, when enough HSMs must work too."""
        check = self.check(inputs, terms)
        status = Command("status", cluster=self._cluster_id)
        if not self._has_working_replacement(terms):
            return _refusal(check, "too few HSMs work", "the new HSM has failed, or is gone", status)
        has_second_failure = len(self._situation.failed_hsms) > 1
        if has_second_failure and len(self._staying_ids) < 2:
            refusal = _refusal(check, "too few HSMs work", "another failed HSM needs its replacement first", status)
            return refusal.ending_early(check.marks.ends_early) if check.marks.ends_early else refusal
        return check

    def check(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return whether the keys and users allow the deletion."""
        risks = replace(self.risks, failure=self.risks.failure or self.leaving.doubt, keys_left_on_one=())
        check = no_last_copy(self._cluster_id, risks, inputs).with_inputs(terms)
        if lacking_ids := self._new_ids(terms) & hsms_that_missed_keys(self._keys_to_verify(terms)):
            why = f"AWS has filled {some_hsms(sorted(lacking_ids))} from the backup of a faulty HSM"
            return _refusal(check, "the new HSM lacks a key too", why, support_advice(self._cluster_id))
        if risks.copies and self.leaving.has_failed:
            if not all(copy.is_unproven for copy in risks.copies):
                check = replace(check, why=f"{check.problem}: " + check.why)
            if error := self.leaving.counts.error:
                check = replace(check, why=check.why.removesuffix(".") + f". The counts could not be read: {error}")
            check = replace(check, what=f"{self._hsm_id} is deleted only after a full listing")
            return check.ending_early(f"{self._hsm_id} is kept")
        if not check.holds:
            return check
        if not self._new_hsms_have_keys(terms):
            why = self.risks.obstacle or "no check has shown it there"
            read = Command("sync check", cluster=self._cluster_id, options={"--via": "each-hsm"})
            return _refusal(check, "the new HSM is not known to have the key", why, read)
        return check

    def may_pass_later(self, terms: RepairTerms) -> bool:
        """Return whether a refusal may be due only to the few counts that a new HSM has, so that waiting can help."""
        new_hsm_lacks_key = not self._new_ids(terms).isdisjoint(hsms_that_missed_keys(self._keys_to_verify(terms)))
        if self.risks.is_incomplete or new_hsm_lacks_key or self.leaving.is_silent:
            return False
        # Without a reading, only counts can show where a key is, and only if every key was listed.
        return self.risks.lacks_reading and self.evidence.sees_every_key and not self._new_hsms_have_keys(terms)

    @property
    def has_fresh_evidence(self) -> bool:
        """Whether this search has listed the keys again, or has seen the HSM count fewer keys than the others.

        Otherwise only an earlier check says that it lacks a key, which AWS may have copied since.
        """
        return self.evidence.keys is not None or self.leaving.totals.is_behind

    @property
    def is_behind_by_unlisted_keys(self) -> bool:
        """Whether only a lasting gap in the counts shows its fault. Its deletion then needs a dismissal."""
        decision = self.leaving.decision
        gaps = (finding for finding in decision.findings if finding.name == KEY_METRIC and finding.cause == LASTING_GAP)
        has_gap = any(self._hsm_id in gap.hsms for gap in gaps)
        return has_gap and decision.unlisted_owners is not None and not self.faulty.lacked_keys

    @property
    def evidence(self) -> ClusterEvidence:
        """What the search has read."""
        return self.leaving.decision.evidence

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
    refusal = replace(check, holds=False, unknown=False, waiver="", waived="", problem=problem, why=why, fix=fix)
    return refusal.with_inputs(CheckMarks(ends_early=""))
