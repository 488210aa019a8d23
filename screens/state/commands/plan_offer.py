"""The data that the confirmation window of a plan shows and offers.

`frame/plan_change.py` wraps the plan in a `PlanOffer`, which adds the passwords to ask for, the commands that fix
failed checks, and a variant that leaves the client hosts alone.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple

from hsmctl.base.command import Command, commands_in

if TYPE_CHECKING:
    from hsmctl.app.form_fields import Field
    from hsmctl.app.plan_secrets import SecretQuestion
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.settings import Context
    from hsmctl.change.rules.plan import Plan
    from hsmctl.screens.state.commands.command import UiCommand


def dismissal_in(advice: str) -> Command | None:
    """Return the `sync dismiss` that a failed check offers, if any."""
    return next((command for command in commands_in(advice) if command.verb == "sync dismiss"), None)


class PlanFix(NamedTuple):
    """The command that fixes a failed check."""

    title: str
    command: UiCommand
    arguments: str
    shell_command: Command
    """The same fix as the check's advice has it."""


@dataclass(frozen=True, slots=True)
class PlanOffer:
    """A plan as it was last checked."""

    plan: Plan
    without_clients: Plan | None = None
    """The same change without the update of the client hosts, if `plan` has one."""
    questions: tuple[SecretQuestion, ...] = ()
    """The secrets that the user must type before the plan can run."""
    fixes: Mapping[str, PlanFix] = field(default_factory=dict)
    """The UI commands that fix failed checks, by the text of each check's advice."""
    cluster: Cluster | None = None
    """The cluster whose HSMs the plan changes, as it was when the plan was made."""
    cluster_name: str = ""
    """The name of the plan's cluster, unless another cluster has it too."""
    context: Context | None = None
    """The context to name in the commands that the plan suggests."""
    verb: str = ""
    """The shell command that made the plan, such as `hsm add`."""
    options: Sequence[Field] = ()
    """The fields for all options of that command."""
    settings: Sequence[Command] = ()
    """The `config set` commands in the plan's advice that the UI can carry out in a form."""
    step_overrides: tuple[str, ...] = ()
    """For a resume: the options that override a check inside the failed step. Without a reason it is just retried."""
