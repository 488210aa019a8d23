"""Says what `hsm replace --repair` accepts beyond the other deletions, and what it demands of its new HSM.

Whatever the decision finds at risk still refuses the deletion. Two things can never be seen, and pass if the confirmed
plan has said so: the newest keys of a silent HSM, and which keys of KMS lie behind equal numbers.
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
from hsmctl.sync.rules.evidence.cluster_evidence import ClusterEvidence, some_hsms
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
    """What the operator has confirmed; it is stored beside the `LastCopyInputs`."""

    fault: HsmFault | None = None
    """None for a deletion that is no repair."""
    original: tuple[str, ...] = ()
    """The cluster's HSMs without the replacement."""
    hidden_keys: int | None = None
    """How many keys of KMS the counts may hide; None if the plan did not rely on counting them."""


@dataclass(frozen=True, kw_only=True)
class RepairGuard:
    """One search for the last copies on a faulty HSM."""

    faulty: FaultyHsm
    leaving: LeavingHsm
    risks: RemovalRisks

    @property
    def evidence(self) -> ClusterEvidence:
        """What the search has read."""
        return self.leaving.decision.evidence

    def terms(self) -> RepairTerms:
        """Return the terms for a plan. What busy counts can hide is an estimate that varies, so it gets a margin."""
        faulty = self.faulty
        return RepairTerms(
            fault=HsmFault.FAILED if faulty.has_failed else HsmFault.LACKS_KEYS,
            original=tuple(hsm.hsm_id for hsm in faulty.situation.cluster.hsms if hsm not in faulty.replacements),
            hidden_keys=2 * (self.leaving.unlisted.smallest - 1) if self.leaving.has_equal_kms_counts else None,
        )

    def check_deletion(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return the result just before the deletion, when the replacement must work."""
        check = self.check(inputs, terms)
        status = Command("status", cluster=self.evidence.cluster_id)
        refused = replace(
            check, problem="too few HSMs work", holds=False, unknown=False, waiver="", waived="", fix=status
        )
        line_of = self.faulty.situation.roster.line_of
        if not any({*terms.original}.isdisjoint(line_of(hsm_id)) for hsm_id in self._new_ids(terms)):
            return replace(refused, why="the new HSM has failed, or is gone")
        if len(self.leaving.decision.staying_ids) < 2 and len(self.faulty.situation.failed_hsms) > 1:
            return replace(refused, why="another failed HSM needs its replacement first")
        return check

    def check(self, inputs: LastCopyInputs, terms: RepairTerms) -> Precondition:
        """Return whether the keys and users allow the deletion."""
        cluster_id = self.evidence.cluster_id
        copies = self.risks.copies
        if self.leaving.has_equal_kms_counts:
            copies = tuple(copy for copy in copies if not copy.has_missed_key)
        risks = replace(self.risks, copies=copies, failure=self.risks.failure or self.leaving.doubt, backup="")
        check = no_last_copy(cluster_id, risks, inputs)
        limit = " ".join(self._limits(terms, check.limit))
        check = check.with_inputs(terms).with_inputs(CheckMarks(limit=limit))
        refused = replace(check, holds=False, unknown=False, waiver="", waived="")
        if lacking_ids := self._new_ids(terms) & self._lacking_ids(terms):
            why = f"AWS has filled {some_hsms(sorted(lacking_ids))} from the backup of a faulty HSM"
            return replace(refused, problem="the new HSM lacks a key too", why=why, fix=support_advice(cluster_id))
        if copies and self.leaving.decision.unlisted_owners == (KMS_USER,) and self.risks.obstacle:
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
        if self.leaving.is_silent:
            return self.leaving.awaits_first_counts
        if self.risks.obstacle:
            return self.evidence.sees_every_key and self._is_unverified(terms)
        return self.risks.may_settle

    @property
    def is_current(self) -> bool:
        """Whether a listing or the counts show now that the stored problems of the HSM still exist."""
        return self.evidence.keys is not None or self.leaving.totals.is_behind

    @property
    def _hsm_id(self) -> str:
        return self.faulty.hsm.hsm_id

    def _new_ids(self, terms: RepairTerms) -> set[str]:
        """Return the replacement and AWS's successors of other HSMs: each may come from the faulty HSM's backup."""
        return self.leaving.decision.staying_ids - {*terms.original}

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
        if self.leaving.is_silent and terms.fault is not HsmFault.FAILED:
            return f"{self._hsm_id} has failed meanwhile"
        if not self.leaving.has_equal_kms_counts:
            return ""
        if terms.hidden_keys is None:
            return f"{self._hsm_id} has missed a key, and the keys of KMS can only be counted"
        hidden_keys = self.leaving.unlisted.smallest - 1
        if hidden_keys > terms.hidden_keys:
            return f"the changing counts can now hide {pluralize(hidden_keys, 'key')} of KMS"
        return ""

    def _limits(self, terms: RepairTerms, usual_limit: str) -> Iterator[str]:
        if terms.fault is HsmFault.FAILED:
            if self.leaving.decision.staying_ids.isdisjoint(terms.original):
                yield f"A key that {self._hsm_id} got after the last backup is lost with it."
            else:
                yield f"A key that only {self._hsm_id} got before it failed, and that no check saw, is lost with it."
            yield self.risks.backup
            if self.leaving.totals.smallest > 1 and not terms.hidden_keys:
                yield f"The changing counts can hide about {pluralize(self.leaving.totals.smallest - 1, 'such key')}."
        if terms.hidden_keys:
            hidden_keys = pluralize(terms.hidden_keys, "key")
            yield f"The keys of KMS can only be counted. The changing counts can hide the loss of up to {hidden_keys}."
        elif terms.hidden_keys is not None:
            yield f"The keys of KMS can only be counted. {self._hsm_id} has no more of them than the others."
        elif usual_limit:
            yield usual_limit
