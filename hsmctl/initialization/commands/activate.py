"""`cluster activate`: set the first admin's password and create a second admin."""

import click

from hsmctl.change.rules.plan import Plan
from hsmctl.cli.change import ChangeOptions, changes, run_change
from hsmctl.cli.parameters import CLUSTER_NAME, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import verb
from hsmctl.cluster.rules.takeover import takeover_warning
from hsmctl.initialization.activation import Activations
from hsmctl.initialization.rules.options import SECOND_ADMIN
from hsmctl.password.rules.typed_place import SINK_HELP


@verb(
    "activate",
    "hsmctl cluster activate --sink file:/media/a/admin --second-sink file:/media/b/admin2 --confirm 3d4e5f",
    "hsmctl cluster activate --sink keyring:hsm/admin --second-sink file:/media/b/anna --second-admin anna --dry-run",
)
@click.argument("cluster", type=CLUSTER_NAME, required=False)
@click.option(
    "--sink",
    "first",
    metavar="WHERE",
    default="",
    help=f"Where to save the admin's new password: {SINK_HELP}; prompt to type it. Default: as the context says.",
)
@click.option(
    "--second-sink", "second", cls=Rare, metavar="WHERE", default="", help="Where to save the second admin's password."
)
@click.option(
    "--second-admin",
    "name",
    cls=Rare,
    metavar="NAME",
    default=SECOND_ADMIN,
    show_default=True,
    help="Name of the second admin.",
)
@changes
def activate(session: Session, cluster: str | None, first: str, second: str, name: str, options: ChangeOptions) -> int:
    """Activate an initialized cluster. Sets new passwords for two admins, and tests both logins."""

    def make_plan() -> Plan:
        selected_cluster = session.connection.account.cluster_or_only(cluster)
        session.out.risk = takeover_warning(selected_cluster)
        return session.connection.use(Activations).plan(selected_cluster, first, second, name)

    return run_change(session, options, make_plan)


verbs = (activate,)
