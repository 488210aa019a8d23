"""Defines a precondition, or safety check: something that must be true before a plan or one of its steps starts.

A `Precondition` is data, with the result of checking it, and is stored with the plan in the journal. It is first
evaluated when the plan is made. To have it evaluated again before each step, the planner sets `key` to the name of a
*reader*, a function that takes the precondition and returns it with a new result. The readers are registered in the
*playbook*, beside the functions that run the steps. A check without a key is repeated by the `checks` of its step's
action; `change/safety.py` says when.

The operator can *waive* some failed checks with an option and a reason, as in `--allow-outage REASON`. Such a check is
`met`, although it does not `hold`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from hsmctl.base.command import waive
from hsmctl.base.errors import AlreadyExists, Conflict
from hsmctl.base.evidence import Grade
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import BREAK_WAIVER


@dataclass(frozen=True, kw_only=True)
class CheckMarks(Inputs):
    """The inputs by which any check tells the engine how to treat it."""

    awaits_counts: str | None = None
    """Set if it waits for new key counts: the operator's reason for going on without them, or empty."""
    unchecked_reason: str | None = None
    """Set if it lists keys before a deletion: the operator's reason for going on if that fails, or empty."""
    waits_for: str | None = None
    """What it waits for, if that can take minutes."""
    is_preview: bool = False
    """Its step does not follow now, so it waits for nothing."""
    limit: str | None = None
    """What it leaves out, if it is always incomplete."""
    ends_operation: str | None = None
    """What to do instead, if no resume can overcome its failure."""
    ends_early: str | None = None
    """Set if it has failed, but refuses nothing: unless it is waived, the operation ends before its step with this."""
    compared_sha256: str | None = None
    name_taken: bool = False
    """It fails because the name of a new object is in use."""
    by_hand: bool = False
    """Its fix is to make the change without hsmctl, and so without its checks."""
    only_for_hsmctl: bool = False
    """A change by hand need not pass it, like the check that a file for approvals was given."""
    shows_loss: bool = False
    """It has found a loss, not only a risk. It is shown first, even if waived."""
    misses_hsm: bool = False
    """It lets a change go on that does not reach every HSM."""


@dataclass(frozen=True, kw_only=True)
class _NamedRisks(Inputs):
    keys: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Precondition:
    """A requirement of a plan, whether it is met, and how that is known."""

    what: str
    """The requirement, as a sentence that should be true."""
    holds: bool
    unknown: bool = False
    """Whether the check could not be made, or only in part. If `holds` is true too, the plan may go on."""
    grade: Grade = Grade.REPORTED
    """How the result is known: proved, reported or inferred."""
    why: str = ""
    """What the check found."""
    fix: str = field(default="", metadata={"stored as": "way_out"})
    """How to fix it if it does not hold."""
    key: str = ""
    """Name of the reader that checks it again before each step, if it has one."""
    inputs: Mapping[str, str] = field(default_factory=dict)
    """Values that the reader needs."""
    waiver: str = ""
    """The option that waives it, such as --allow-outage; empty if it cannot be waived."""
    waived: str = ""
    """The operator's reason for waiving it."""
    problem: str = ""
    """What is wrong if it does not hold, as a sentence for the error."""
    group: str = ""
    """For a check of one of many keys: its result, without the key's name. Long plans show each group once."""
    key_label: str = ""
    """The label of the key, for a check that has a `group`."""

    @classmethod
    def to_compare(cls, what: str, sha256: str) -> Precondition:
        """Return a precondition that only a person can judge, by comparing a fingerprint."""
        return cls(what=what, holds=True, why=f"SHA-256 {sha256}", inputs=CheckMarks(compared_sha256=sha256).stored())

    @classmethod
    def breaking(cls, *, what: str, problem: str, why: str, fix: str, harmed: Iterable[str]) -> Precondition:
        """Return the failed check of a change that is known to do harm. `--allow-break` waives it.

        Args:
            fix: The way to the goal without the harm. The override is added to it.
            harmed: The names of what is harmed. The operator's reason covers no others that are found later.
        """
        check = cls(
            what=what,
            holds=False,
            problem=problem,
            why=why,
            fix=fix + "; or " + waive(BREAK_WAIVER, "add"),
            waiver=BREAK_WAIVER,
        )
        return check.with_inputs(_NamedRisks(keys=tuple(harmed)))

    @property
    def marks(self) -> CheckMarks:
        """Those of its inputs that are meant for the engine."""
        return CheckMarks.of(self.inputs)

    def with_inputs(self, inputs: Inputs) -> Precondition:
        """Return the precondition with further inputs, which replace those of the same name."""
        return replace(self, inputs={**self.inputs, **inputs.stored()})

    def without_waiting(self) -> Precondition:
        """Return a check that is content with the present metrics."""
        inputs = {name: text for name, text in self.inputs.items() if name != "awaits_counts"}
        return replace(self, inputs=inputs).with_inputs(CheckMarks(is_preview=True))

    @property
    def fingerprint(self) -> str:
        """Return the SHA-256 that the operator must compare, if any."""
        return self.marks.compared_sha256 or ""

    @property
    def limit(self) -> str:
        """What this check can never cover, such as keys that are only counted; empty if it is complete."""
        return self.marks.limit or ""

    @property
    def met(self) -> bool:
        """Return whether it holds or was waived."""
        return self.holds or bool(self.waived)

    @property
    def is_partial(self) -> bool:
        """Return whether it lets the plan go on, although it was not fully checked. It is shown without a tick."""
        return self.holds and self.unknown

    @property
    def refusal(self) -> str:
        """Return what the error says if it is not met."""
        if self.unknown:
            return f"cannot check that {self.what}"
        return self.problem or f"requirement not met: {self.what}"

    def check(self) -> None:
        """Refuse to go on if it is not met.

        Raises:
            Conflict: it is not met; the error says why and how to fix it.
        """
        if not self.met:
            raise self.error

    @property
    def error(self) -> Conflict:
        """The error with which it refuses a change if it is not met."""
        kind = AlreadyExists if self.marks.name_taken else Conflict
        return kind(self.refusal, self.why, self.fix)

    def covers(self, later: Precondition) -> bool:
        """Return whether the reason that waived this failure also waives a later one.

        It must have the same reader and option, and name no further `keys` or `hosts` at risk in its inputs.
        """
        if (self.key, self.waiver) != (later.key, later.waiver):
            return False
        accepted = _NamedRisks.of(self.inputs)
        present = _NamedRisks.of(later.inputs)
        # Earlier versions named the hosts only in `why`.
        covers_hosts = self.why == later.why or {*present.hosts} <= {*accepted.hosts}
        return covers_hosts and {*present.keys} <= {*accepted.keys}

    @property
    def unchecked_keys_reason(self) -> str:
        """The reason that `with_unchecked_keys_reason` has stored, if any."""
        marks = self.marks
        if marks.awaits_counts is not None:
            return marks.awaits_counts
        return marks.unchecked_reason or ""

    def with_unchecked_keys_reason(self, reason: str) -> Precondition:
        """Return the precondition with a reason that lets a later deletion go on if keys cannot be checked then.

        This concerns only the checks that compare keys before an HSM is deleted. A reason that one has already stays.
        """
        marks = self.marks
        reasons = CheckMarks(
            awaits_counts=reason if marks.awaits_counts == "" else None,
            unchecked_reason=reason if marks.unchecked_reason == "" else None,
        )
        return self.with_inputs(reasons)

    def postponed(self, consequence: str) -> Precondition:
        """Return a check of a later step, so that a failure does not refuse the steps before it.

        Its reader decides when that step is due. `consequence` says what a failure means then.
        """
        if self.met:
            return self
        why = f"for now, {self.refusal}: " + self.why
        if self.limit:
            why += f". {self.limit}"
        what = f"{consequence} unless this changes"
        return replace(self, what=what, holds=True, unknown=True, why=why).with_inputs(CheckMarks(limit=""))

    def ending_early(self, outcome: str) -> Precondition:
        """Return a failed check that lets the steps before its own run, and then ends the operation with `outcome`."""
        return replace(self, holds=True, unknown=True).with_inputs(CheckMarks(ends_early=outcome))

    def waived_by(self, reason: str) -> Precondition:
        """Return the precondition, waived if there is a reason; unchanged if it holds or cannot be waived."""
        if reason and self.waiver and self.marks.ends_early:
            return replace(self, holds=False, unknown=False, waived=reason)
        if self.holds or not self.waiver:
            return self
        return replace(self, waived=reason)
