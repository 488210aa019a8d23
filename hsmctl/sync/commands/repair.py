"""Defines `sync repair`, which makes the attributes or the sharing of a key equal on every HSM.

The plan first sets a hold. The key's value is never changed. A key that an HSM lacks cannot be repaired here, so the
command prints what to do instead.
"""

from collections.abc import Sequence

import click

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import UsageError
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions
from hsmctl.cli.change import ChangeOptions, changes, completable, run_change
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, crypto_user_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.sync.repairing.key_repair import KeyNotEverywhere, KeyRepair
from hsmctl.sync.rules.evidence.cluster_evidence import NextStep


@verb(
    "repair",
    "hsmctl -c prod sync repair db-kek --set wrap=true --dry-run",
    "hsmctl -c prod sync repair 0x00000000001a2b3c --share app_cu",
)
@click.argument("key", type=Completed("key"))
@click.option("--set", "setting", metavar="NAME=VALUE", help="Set this attribute to the correct value on every HSM.")
@click.option("--share", metavar="USER", help="Share the key with this user on every HSM.")
@click.option("--unshare", metavar="USER", help="Stop sharing the key with this user on every HSM.")
@click.option(
    "--cluster", type=CLUSTER_NAME, metavar="ID", help="Id or name of the cluster; needed if there are several."
)
@click.option(
    "--client",
    type=Completed("client"),
    metavar="NAME",
    help="Client host to use. Default: one that serves the cluster.",
)
@crypto_user_option
@changes
@completable
def repair_key(
    session: Session,
    key: str,
    setting: str | None,
    share: str | None,
    unshare: str | None,
    cluster: str | None,
    client: str | None,
    crypto_user: str | None,
    options: ChangeOptions,
) -> int:
    """Repair a key whose attributes or sharing differ between HSMs.

    It runs cloudhsm-cli as the key's owner: the context's crypto user, or --crypto-user. The cluster is put on hold
    first. It does not repair a key that is missing on an HSM or has another key value there. For a missing key it
    prints the other ways: wait until AWS copies it, open an AWS Support case, or replace the HSM that lacks it.
    """
    if [setting, share, unshare].count(None) != 2:
        raise UsageError(
            "sync repair",
            "exactly one repair is needed",
            "give one of --set NAME=VALUE, --share USER or --unshare USER; for a key that an HSM lacks, "
            + Command("sync check", cluster=SAME_CLUSTER)
            + " prints the steps: AWS Support, or replacing that HSM",
        )
    name, equals, value = (setting or "").partition("=")
    if setting is not None and not (name and equals and value):
        raise UsageError(f"--set {setting}", "not of the form NAME=VALUE", "--set wrap=true")

    def plan() -> Plan:
        admin = AdminOptions(cluster=cluster, client=client, admin="", admin_key="", bundle="")
        described_cluster, access = admin.resolve(session)
        owner = crypto_user or None
        repair = session.connection.use(KeyRepair)
        if setting is not None:
            return repair.plan_attribute(described_cluster, access, key, name, value, owner=owner)
        user = share or unshare or ""
        return repair.plan_sharing(described_cluster, access, key, user, shared=share is not None, owner=owner)

    try:
        return run_change(session, options, plan)
    except KeyNotEverywhere as error:
        _print_due_steps(session, error.steps)
        raise


def _print_due_steps(session: Session, steps: Sequence[NextStep]) -> None:
    """Print the steps that can be taken now, each with its command."""
    for step in steps:
        if step.due:
            session.out.say(step.sentence)
        if step.due and step.command:
            session.out.say("next: " + step.command)


verbs = (repair_key,)
