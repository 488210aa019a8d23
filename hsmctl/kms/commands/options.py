"""The options and helpers that several `kms` commands share.

A command declares an override with `waiver`, and runs its plan with `run_waived`.
"""

from collections.abc import Callable, Mapping

import click

from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions
from hsmctl.cli.change import ChangeOptions, run_change
from hsmctl.cli.parameters import Completed, OrClusterId
from hsmctl.cli.session import Session
from hsmctl.host.approval import AdminAccess

store_argument = click.argument("store", cls=OrClusterId, required=False)
client_option = click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to ask. Default: one that serves the cluster.",
)
ca_option = click.option(
    "--ca", metavar="FILE", default="", help="Certificate of the customer CA. Default: customer_ca of the context."
)
_WAIVERS: Mapping[str, str] = {
    "--allow-failure": "Let KMS try although the cluster does not meet a requirement.",
    "--allow-outage": "Allow that enabled KMS keys stop working.",
    "--allow-old-backup": "Allow a cluster from a backup that is older than a KMS key.",
    "--allow-recent-use": "Allow although the key was used in the last 30 days.",
    "--now": "Allow although the key is not disabled.",
}


def waiver(option: str) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Add an option that overrides a check; the command passes its value to `run_waived`."""
    return click.option(option, metavar="REASON", default="", help=_WAIVERS[option])


def run_waived(
    session: Session, options: ChangeOptions, reasons: Mapping[str, str], make_plan: Callable[[], Plan | Fulfilled]
) -> int:
    """Plan and run a change, overriding each check whose waiver option was given a reason.

    Args:
        reasons: The values of the waiver options, by parameter name, such as `allow_outage`.
        make_plan: The function that builds the plan.
    """
    by_option = {f"--{name.replace('_', '-')}": reason.strip() for name, reason in reasons.items()}

    def waived_plan() -> Plan | Fulfilled:
        plan = make_plan()
        return plan if isinstance(plan, Fulfilled) else plan.with_waivers(by_option)

    return run_change(session, options, waived_plan)


def admin_access(session: Session, admin_options: AdminOptions, cluster_id: str) -> AdminAccess:
    """Return how to log in to the cluster as an admin. No client host is contacted yet, as none may be needed."""
    return admin_options.access(session, cluster_id, admin_options.client or "")
