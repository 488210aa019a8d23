"""A plan with all that its window offers: passwords to type, fixes to run, and the choice about client hosts."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from hsmctl.screens.state.command import UiCommand

    from hsmctl.app.form_fields import Field
    from hsmctl.app.plan_secrets import Question
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.command import Command
    from hsmctl.base.settings import Context
    from hsmctl.change.rules.plan import Plan


class PlanFix(NamedTuple):
    """The command that fixes a failed check."""

    title: str
    command: UiCommand
    arguments: str


@dataclass(frozen=True, slots=True)
class PlanOffer:
    """A plan as it was last checked."""

    plan: Plan
    without_clients: Plan | None = None
    """The same change without the update of the client hosts, if `plan` has one."""
    questions: tuple[Question, ...] = ()
    fixes: Mapping[str, PlanFix] = field(default_factory=dict)
    """By the text of a failed check's fix."""
    cluster: Cluster | None = None
    """The cluster whose HSMs it changes, as it was when the plan was made."""
    cluster_name: str = ""
    """The name of the plan's cluster, unless another cluster has it too."""
    context: Context | None = None
    """The context that its suggested commands name."""
    verb: str = ""
    """The command that has made it."""
    options: Sequence[Field] = ()
    """The fields for all options of that command."""
    settings: Sequence[Command] = ()
    """The `config set` commands in its advice that a form can do."""
