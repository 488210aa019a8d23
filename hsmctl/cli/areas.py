"""Declares what a command can ask of the areas that its own may not import. `app/areas.py` provides it."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from datetime import timedelta

    import click
    from click.shell_completion import CompletionItem

    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.evidence import Outcome
    from hsmctl.change.operations import Playbook
    from hsmctl.change.rules.client_options import ClientOptions
    from hsmctl.change.rules.interlock import SafetyCheck
    from hsmctl.change.rules.plan import Plan
    from hsmctl.cli.session import Session
    from hsmctl.connection import Connection
    from hsmctl.host.rules.client_check import ClientFinding


@dataclass(frozen=True, kw_only=True)
class Areas:
    """The same for every run and front end. No field has a default, which would silently drop a check or a step."""

    playbook: Callable[[Connection, str], Playbook]
    """Returns the playbook, which has the functions that run the steps, for the noun that a plan names."""
    with_warnings: Callable[[Connection, Plan], Plan]
    """Adds the warnings of other packages to a plan, such as those about drift."""
    with_guards: Callable[[Connection, Plan, Mapping[SafetyCheck, str]], Plan]
    """Adds the checks of keys and network paths to a plan that adds or deletes HSMs, with the operator's waivers."""
    plan_repair: Callable[[Connection, Cluster, str, Mapping[SafetyCheck, str], timedelta | None], Plan]
    """Plans the guarded replacement of a faulty HSM, with the operator's waivers and the time to wait for AWS."""
    check_clients: Callable[[Connection, Cluster, float], dict[str, Outcome[tuple[ClientFinding, ...]]]]
    """Checks the client hosts of a cluster within a time limit in seconds."""
    blocked_zones: Callable[[Connection, Cluster], Mapping[str, int]]
    """Counts by zone the clients that could not reach a new HSM there."""
    with_clients: Callable[[Connection, Plan, ClientOptions], Plan]
    """Adds updates of the client hosts, or warnings about them, to a plan that adds or deletes HSMs."""
    end_if_parked: Callable[[Session, Cluster], None]
    """Ends a check with an answer if the cluster is parked, which means kept without HSMs on purpose."""
    complete: Callable[[click.Context, str, str], list[CompletionItem]]
    """Finds the names of a kind that begin with a text, for the shell."""
    read_ahead: Callable[[Connection], None]
    """Starts the reads that `with_warnings` needs for a plan about a cluster."""
    next_command: Callable[[Session, Plan, Mapping[str, str]], str]
    """Finds the command to run after a plan, from the plan and the results of its steps."""
