"""A planned change as data: its steps, its preconditions, and what cannot be undone.

A plan only describes a change. `--dry-run` prints it, the confirmation shows it, the journal stores it and the
operation service runs it.

Each kind of step is an `Action` (`change/action.py`). The `Playbook` of the plan's noun has those, and a reader of each
precondition; `app/plans.py` finds the playbook, also for `operation resume`. `inputs` holds everything a step needs, as
text and never a secret: the journal stores the whole plan, and another process can resume it. A step stores what was
asked, such as "add this account", and applies that to the state that it finds.

A step must mean the same in that process, which can have another folder, other settings or another machine:

- Store every path of this machine with `uses.absolute`, also inside a longer text, and choose defaults when planning.
- Let the action's `uses` name its files, client hosts, tokens and settings. The operation stores what these names mean
  when it starts. It is not resumed if an unfinished step uses a name that now means something else, something of
  another machine, or a relative path, which earlier versions stored.
- `uses` leaves out a file that is not needed any more, or whose content is proved by a stored digest. If a plan of an
  earlier version shows what a relative path meant, the action's `upgrade` puts that into the step.

If a step can prompt for a password that planning has not asked for, name it in `secrets`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta
from enum import StrEnum

from hsmctl.aws.cluster import ClusterState
from hsmctl.base.text_format import pluralize, with_short_paths
from hsmctl.base.typed_json import StoredForm, read_as
from hsmctl.change.rules.inputs import Inputs
from hsmctl.change.rules.interlock import LAST_COPY_WAIVER, UNCHECKED_WAIVER
from hsmctl.change.rules.new_settings import NewSettings
from hsmctl.change.rules.precondition import Precondition as Precondition
from hsmctl.change.rules.shared_inputs import StepHsm

CONFIRMATION_LIFE = timedelta(minutes=15)
"""Maximum age of a plan when it is started."""

PLAN_AGAIN = "run the command again; first abandon the operation if it is open"
"""The advice if a step would now do something else than was confirmed."""

CONFIRMED_BY = 6
"""How many last characters of the id confirm a change that cannot be undone."""

LONGEST_HEADING = 70


class Effect(StrEnum):
    """What a step does outside hsmctl."""

    WAIT = "wait"
    """Reads, waits, works on this machine only, or saves a password that nothing uses yet; it can be repeated."""
    CHANGE = "change"
    DESTROY = "destroy"
    """Cannot be undone, unless the step says how or for how long; resuming it needs a new confirmation."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Step:
    """One step of a plan."""

    action: str
    """Its kind; each area has an enum of its own. One of a newer version can be listed, but not run."""
    says: str
    """All that the step does, in words for the operator."""
    effect: Effect = Effect.CHANGE
    inputs: Mapping[str, str] = field(default_factory=dict)
    """Values known when planning; the results of earlier steps are added."""
    states: frozenset[ClusterState] = frozenset()
    """Cluster states that allow the step; empty if there is no cluster yet."""
    permissions: tuple[str, ...] = ()
    """The IAM actions it calls."""
    usual: timedelta | None = None
    """How long it usually takes."""
    preconditions: tuple[Precondition, ...] = ()
    """The checks that must pass when this step starts, in addition to the plan's."""
    group: str = ""
    """For a step about one of many keys: what it does, without the key's name. Long plans show each group once."""
    key_label: str = ""
    """The label of the key, for a step that has a `group`."""
    undo_days: int = 0
    """For a step that destroys: the days after which it cannot be undone, if that is not at once."""
    undone_by: str = ""
    """For a step that destroys: the command that undoes it, such as `mtls release`, if there is one."""
    short: str = ""
    """What it does without its conditions and details. It is shown if `says` is too long."""
    risk: str = ""
    """A sentence about what else it may destroy, which the operator confirms too."""
    stage: str = ""
    """The name of the part of a long plan that it belongs to. Such a plan is shown by `rows_by_stage`."""

    @property
    def heading(self) -> str:
        """Its one line in a plan and in the progress. Long paths are cut to fit; names never are."""
        if len(self.says) <= LONGEST_HEADING:
            return self.says
        return with_short_paths(self.short or self.says, LONGEST_HEADING)

    def with_details(self, details: str) -> Step:
        """Return the step with words added to `says`, which a heading may leave out."""
        return replace(self, says=self.says + details, short=self.short or self.says)

    def with_inputs(self, inputs: Inputs) -> Step:
        """Return the step with further inputs, which replace those of the same name."""
        return replace(self, inputs={**self.inputs, **inputs.stored()})


@dataclass(frozen=True, slots=True, kw_only=True)
class Prequel:
    """The operation that a plan continues. People see both as one change."""

    operation_id: str
    title: str
    done: tuple[str, ...]
    """The headings of its rows that have run."""
    left_out: tuple[str, ...] = ()
    """The heading of the row that a check has not let run."""
    row_count: int
    """How many rows come before the first of the plan that continues it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """A planned change: ordered steps, and what must hold before each step that changes something."""

    title: str
    region: str
    account: str
    made_at: datetime
    cluster_id: str | None
    """The cluster that is changed; None if the plan creates it."""
    steps: tuple[Step, ...]
    preconditions: tuple[Precondition, ...] = ()
    noun: str = "cluster"
    """The command group, such as `key`. It selects the playbook, which has the class of each kind of step."""
    subject: str = ""
    """What is changed if it is not a cluster, such as a host or a token."""
    warnings: tuple[str, ...] = ()
    """What the operator should know before starting."""
    cost: str = ""
    """Change of the cost in USD per hour, if the price is known."""
    confirmed_by: str = ""
    """A name that confirms it, instead of the end of the target's id; such a plan is always confirmed."""
    doubt: str = ""
    """What hsmctl cannot test, and a person may know. A terminal asks for confirmation; a script is not stopped."""
    meanings: Mapping[str, str] = field(default_factory=dict)
    """What each name that its steps use referred to at the start, such as the address of `client web1`."""
    settings: NewSettings | None = None
    """The change of hsmctl's configuration that should follow the plan; see `change/saving.py`."""
    is_redundant: bool = False
    """Whether everything that its steps set had the wanted value when it was made."""
    checked_actions: tuple[str, ...] = ()
    """The actions of which the planner has read whom they affect. The engine reads that for all others."""
    hsm_count: int | None = None
    """For a plan that adds or deletes HSMs: how many the cluster has before it."""
    prequel: Prequel | None = None

    @property
    def job_title(self) -> str:
        """Return the title of what the operator has asked for."""
        return self.prequel.title if self.prequel else self.title

    @property
    def earlier_row_count(self) -> int:
        """Return the number after which its own rows are counted."""
        return self.prequel.row_count if self.prequel else 0

    @property
    def target(self) -> str:
        """Return what is changed; only one operation at a time may change it. Also the name of its lock."""
        return self.cluster_id or self.subject or f"create-{self.region}"

    @property
    def destructive(self) -> bool:
        """Return whether any step cannot be undone."""
        return any(step.effect is Effect.DESTROY for step in self.steps)

    @property
    def checks(self) -> tuple[Precondition, ...]:
        """Return the preconditions of the plan and of its steps."""
        return (*self.preconditions, *(check for step in self.steps for check in step.preconditions))

    @property
    def unmet(self) -> tuple[Precondition, ...]:
        """Return the preconditions that were not met when the plan was made."""
        return tuple(check for check in self.checks if not check.met)

    def without_unsafe_advice(self) -> Plan:
        """Return the plan without advice to make the change by hand, as long as another check refuses it.

        A change by hand passes none of hsmctl's checks. So if the host cannot run the change and the change would also
        be unsafe, the operator must not be shown the commands to type.

        A check that is `only_for_hsmctl` is then left out, because fixing it would not help. The checks with the advice
        come last, so that the refusal names another.
        """
        if not any(check.marks.by_hand for check in self.unmet):
            return self
        is_unsafe = any(_concerns_change_by_hand(check) for check in self.unmet)
        fix = "first make the other checks pass; hsmctl then prints the commands to type"

        def withhold_advice(checks: tuple[Precondition, ...]) -> tuple[Precondition, ...]:
            others = [check for check in checks if _concerns_change_by_hand(check)]
            by_hand = [check for check in checks if check.marks.by_hand]
            if is_unsafe:
                by_hand = [replace(check, fix=fix) for check in by_hand]
            return (*others, *by_hand)

        steps = tuple(replace(step, preconditions=withhold_advice(step.preconditions)) for step in self.steps)
        return replace(self, preconditions=withhold_advice(self.preconditions), steps=steps)

    def with_waivers(self, reasons: Mapping[str, str]) -> Plan:
        """Return the plan with those unmet preconditions waived for which the operator has given a reason.

        The reason for `--allow-unequal` or `--allow-last-copy` is also stored in the key checks that are repeated
        before each deletion of an HSM, even if they pass now, so that the deletion goes on if keys cannot be checked
        then.

        Args:
            reasons: The operator's reason by option, such as `--allow-outage`.
        """
        unchecked_reason = reasons.get(UNCHECKED_WAIVER) or reasons.get(LAST_COPY_WAIVER, "")

        def waive(check: Precondition) -> Precondition:
            return check.waived_by(reasons.get(check.waiver, check.waived)).with_unchecked_keys_reason(unchecked_reason)

        steps = tuple(replace(step, preconditions=tuple(map(waive, step.preconditions))) for step in self.steps)
        return replace(self, preconditions=tuple(map(waive, self.preconditions)), steps=steps)

    @property
    def confirmation(self) -> str:
        """Return the characters that an operator types to confirm it: the end of the target's id, or a name."""
        return self.confirmed_by or self.target[-CONFIRMED_BY:]

    @property
    def confirming_ids(self) -> tuple[str, ...]:
        """Other ids whose last characters confirm the plan too.

        Only a plan whose destructive steps all delete HSMs has any: the cluster's id and, if it deletes just one HSM,
        that HSM's.
        """
        hsm_ids = {StepHsm.of(step.inputs).hsm for step in self.steps if step.effect is Effect.DESTROY}
        if self.confirmed_by or not hsm_ids or "" in hsm_ids:
            return ()
        if len(hsm_ids) == 1:
            return *hsm_ids, self.target
        return (self.target,)

    @property
    def permissions(self) -> tuple[str, ...]:
        """Return every IAM action the plan calls, sorted."""
        return tuple(sorted({action for step in self.steps for action in step.permissions}))


def _concerns_change_by_hand(check: Precondition) -> bool:
    return not (check.marks.by_hand or check.marks.only_for_hsmctl)


def confirms(typed: str, expected: str, ids: Iterable[str] = ()) -> bool:
    """Return whether what the operator typed confirms a plan.

    It must be `expected`, or the end of one of `ids` with at least `CONFIRMED_BY` characters. For `hsm-abcdefgh`,
    `cdefgh` and `abcdefgh` confirm, but `fgh` does not.
    """
    return typed == expected or any(name.endswith(typed) and typed.endswith(name[-CONFIRMED_BY:]) for name in ids)


def finality(undo_days: int, undone_by: str | None) -> str:
    """Return words that say whether and how a destructive step can be undone; see the fields of `Step`."""
    if undone_by:
        return f"can be undone only with {undone_by}"
    if undo_days:
        return f"cannot be undone after {pluralize(undo_days, 'day')}"
    return "cannot be undone"


def confirmation_reason(steps: Iterable[Step]) -> str:
    """Return why steps must be confirmed, judged by the hardest to undo. At least one must be destructive."""
    destroying = (step for step in steps if step.effect is Effect.DESTROY)
    hardest = min(destroying, key=lambda step: (bool(step.undone_by), step.undo_days))
    return f"it {finality(hardest.undo_days, hardest.undone_by)}"


# `inputs` are checked by the code that uses them, so that an odd one cannot hide an open operation.
_FORMS = (
    StoredForm(Plan, required=["preconditions"]),
    StoredForm(Step, types={"inputs": dict}, required=["effect", "inputs", "states", "permissions", "usual"]),
    StoredForm(Precondition, names={"fix": "way_out"}, types={"inputs": dict}, required=["grade"], is_closed=True),
)


def plan_from_record(record: object) -> Plan:
    """Return the plan stored in a journal record. Raises ValueError if it holds none in this format."""
    return read_as(Plan, record, *_FORMS)


def precondition_from_record(record: object) -> Precondition:
    """Return the precondition stored in a journal record."""
    return read_as(Precondition, record, *_FORMS)
