"""The commands that change a KMS key store: `kms store create`, `connect`, `disconnect`, `repair` and `delete`."""

import click

from hsmctl.base.errors import UsageError
from hsmctl.change.rules.fulfilled import Fulfilled
from hsmctl.change.rules.plan import Plan
from hsmctl.cli.admin_options import AdminOptions, admin_options
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import Completed, OrClusterId, Rare, if_missing_option
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.kms.commands.options import admin_access, ca_option, client_option, run_waived, store_argument, waiver
from hsmctl.kms.existing import ExistingInKms
from hsmctl.kms.rules.store import KmsPassword
from hsmctl.kms.store_checks import StoreChecks
from hsmctl.kms.stores import KeyStores

_ask_password_option = click.option(
    "--ask-password",
    cls=Rare,
    is_flag=True,
    help="Use the current password of kmsuser, typed or from the context; no admin logs in.",
)


@verb("create", "hsmctl --lab kms store create orders --dry-run", "hsmctl -c prod kms store create orders")
@click.argument("name")
@ca_option
@if_missing_option
@_ask_password_option
@admin_options()
@waiver("--allow-failure")
@changes
def create(
    session: Session,
    name: str,
    ca: str,
    reach: AdminOptions,
    options: ChangeOptions,
    *,
    ask_password: bool,
    if_missing: bool,
    **why: str,
) -> int:
    """Create a key store on a cluster, with its user kmsuser.

    An admin sets a random password for kmsuser. Only KMS gets it, unless the context says where it is kept.
    """

    def plan() -> Plan | Fulfilled:
        cluster = session.connection.account.cluster_or_only(reach.cluster)
        if if_missing and (fulfilled := session.connection.use(ExistingInKms).find_store(name, cluster, ca)):
            return fulfilled
        password = KmsPassword.ASK if ask_password else KmsPassword.NEW
        return session.connection.use(KeyStores).create(
            name, cluster, admin_access(session, reach, cluster.cluster_id), password, ca
        )

    return run_waived(session, options, why, plan)


@verb("connect", "hsmctl -c prod kms store connect orders")
@store_argument
@client_option
@waiver("--allow-failure")
@changes
def connect(session: Session, store: str | None, client: str | None, options: ChangeOptions, **why: str) -> int:
    """Connect a key store to its cluster, and wait up to 30 minutes for the result."""
    use = session.connection.use
    return run_waived(session, options, why, lambda: use(KeyStores).connect(use(StoreChecks).find(store), client))


@verb("disconnect", "hsmctl -c prod kms store disconnect orders --allow-outage 'change 4711'")
@store_argument
@waiver("--allow-outage")
@changes
def disconnect(session: Session, store: str | None, options: ChangeOptions, **why: str) -> int:
    """Disconnect a key store. Its keys do not work until it is connected again."""
    use = session.connection.use
    return run_waived(session, options, why, lambda: use(KeyStores).disconnect(use(StoreChecks).find(store)))


@verb(
    "repair",
    "hsmctl -c prod kms store repair orders --dry-run",
    "hsmctl -c prod kms store repair orders --to-cluster cluster-b3c4d5e6f7g",
)
@store_argument
@click.option(
    "--to-cluster", metavar="ID", type=Completed("cluster"), help="Use this clone of the cluster from now on."
)
@click.option("--new-password", is_flag=True, help="Set a random password for kmsuser, whatever the error is.")
@_ask_password_option
@admin_options()
@waiver("--allow-failure")
@waiver("--allow-outage")
@waiver("--allow-old-backup")
@changes
def repair(
    session: Session,
    store: str | None,
    to_cluster: str | None,
    reach: AdminOptions,
    options: ChangeOptions,
    *,
    new_password: bool,
    ask_password: bool,
    **why: str,
) -> int:
    """Repair a key store with the steps that AWS documents for its error code.

    It is disconnected, kmsuser is created, unlocked or given a new password if needed, and it is connected again. For
    what needs your decision, such as a new HSM or cluster, the commands are printed.
    """
    if new_password and ask_password:
        raise UsageError("--new-password and --ask-password", "they are mutually exclusive", "give only one")
    if new_password:
        password = KmsPassword.NEW
    elif ask_password:
        password = KmsPassword.ASK
    else:
        password = None

    def plan() -> Plan:
        connection = session.connection
        key_store = connection.use(StoreChecks).find(store, reach.cluster)
        new_cluster = connection.account.cluster(session.cluster_id(to_cluster)) if to_cluster else None
        access = admin_access(session, reach, (new_cluster or key_store).cluster_id)
        return connection.use(KeyStores).repair(key_store, access, password, new_cluster)

    return run_waived(session, options, why, plan)


@verb("delete", "hsmctl -c prod kms store delete orders --confirm bcdef0")
@click.argument("store", cls=OrClusterId)
@changes
def delete(session: Session, store: str, options: ChangeOptions) -> int:
    """Delete a disconnected key store that has no KMS keys. The cluster stays."""
    use = session.connection.use
    return run_change(session, options, lambda: use(KeyStores).delete(use(StoreChecks).find(store)))


verbs = (create, connect, disconnect, repair, delete)
