"""Gives the commands the functions of higher areas: the same ones on the command line and in the forms of the UI."""

from __future__ import annotations

from typing import TYPE_CHECKING

from hsmctl.app import plans
from hsmctl.app.cluster_clients import check_clients
from hsmctl.cli.areas import Areas

if TYPE_CHECKING:
    from click import Context
    from click.shell_completion import CompletionItem


def _complete(context: Context, kind: str, typed: str) -> list[CompletionItem]:
    from hsmctl.app.completion_names import complete_names  # loads slowly

    return complete_names(context, kind, typed)


AREAS = Areas(
    playbook=plans.playbook_of,
    with_warnings=plans.with_warnings,
    with_guards=plans.with_guards,
    plan_repair=plans.plan_repair,
    check_clients=check_clients,
    blocked_zones=plans.blocked_zones,
    with_clients=plans.with_clients,
    end_if_parked=plans.end_if_parked,
    complete=_complete,
    read_ahead=plans.read_ahead,
    next_command=plans.next_command,
)
