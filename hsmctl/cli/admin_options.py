"""The options of commands that run cloudhsm-cli on a client host: --cluster, --client, --admin and others.

The decorator `admin_options` adds them to a command, and passes their values as one `AdminOptions`. The command turns
that into an `AdminAccess`, which tells a service where and as which admin to log in.
"""

import functools
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import click

from hsmctl.aws.cluster import Cluster
from hsmctl.base.output_files import check_outputs
from hsmctl.change.rules.uses import absolute
from hsmctl.cli.parameters import CLUSTER_NAME, Completed, Rare
from hsmctl.cli.session import Session
from hsmctl.cli.verb import passphrase_file_option
from hsmctl.host.approval import AdminAccess
from hsmctl.host.bundle_file import BUNDLE
from hsmctl.host.rules.key_place import normalize_key_place


@dataclass(frozen=True, slots=True, kw_only=True)
class AdminOptions:
    """The values of these options, with absolute paths."""

    cluster: str | None
    client: str | None
    """The name of the client host to use; None for one that serves the cluster."""
    admin: str
    admin_key: str
    """The admin's private MFA key; empty for the one in the context's `admin_keys`."""
    bundle: str
    """The file for a quorum approval; empty if none was given."""

    def resolve(self, session: Session) -> tuple[Cluster, AdminAccess]:
        """Return the cluster, and the access to it through --client or the first host that serves it."""
        connection = session.connection
        cluster = connection.account.cluster_or_only(self.cluster)
        host = self.client or connection.console.chosen_host(cluster.cluster_id)
        return cluster, self.access(session, cluster.cluster_id, host)

    def access(self, session: Session, cluster_id: str, host: str) -> AdminAccess:
        """Return how the admin reaches a cluster through a host, with the typed key or else the context's."""
        admin_keys = session.connection.context_of(cluster_id).admin_keys
        admin_key = self.admin_key or normalize_key_place(admin_keys.get(self.admin.lower(), ""))
        return AdminAccess(cluster_id=cluster_id, host=host, admin=self.admin, admin_key=admin_key, bundle=self.bundle)


def admin_options(*, approved: bool = True, admin: bool = True) -> Callable[[Callable[..., int]], Callable[..., int]]:
    """Return a decorator that adds these options to a command, which gets them as its parameter `reach`.

    Args:
        approved: Whether the command can need a quorum approval, and therefore gets --bundle.
        admin: Whether the command logs in as an admin, and therefore gets --admin.
    """

    def declare(function: Callable[..., int]) -> Callable[..., int]:
        @functools.wraps(function)
        def call(
            *values: object,
            cluster: str | None,
            client: str | None,
            admin: str = "admin",
            admin_key: str = "",
            bundle: str = "",
            **named: object,
        ) -> int:
            reach = AdminOptions(
                cluster=cluster,
                client=client,
                admin=admin,
                admin_key=normalize_key_place(admin_key),
                bundle=absolute(bundle),
            )
            if reach.bundle:
                check_outputs((Path(reach.bundle), BUNDLE))
            return function(*values, reach=reach, **named)

        options = [*_CLUSTER_AND_CLIENT]
        if admin:
            options += _ADMIN
        options += _MFA_KEY
        if approved:
            options += _BUNDLE
        for option in reversed(options):
            option(call)
        return call

    return declare


type _Option = Callable[[Callable[..., int]], object]

_CLUSTER_AND_CLIENT: tuple[_Option, ...] = (
    click.option(
        "--cluster", type=CLUSTER_NAME, metavar="ID", help="Id or name of the cluster; needed if there are several."
    ),
    click.option(
        "--client",
        cls=Rare,
        type=Completed("client"),
        metavar="NAME",
        help="Client host to use. Default: one that serves the cluster.",
    ),
)
_ADMIN = (click.option("--admin", metavar="NAME", default="admin", show_default=True, help="Admin to log in as."),)
admin_key_option = click.option(
    "--admin-key", cls=Rare, metavar="FILE", default="", help="Private MFA key of the admin. Default: from admin_keys."
)
_MFA_KEY: tuple[_Option, ...] = (admin_key_option, passphrase_file_option)
_BUNDLE = (click.option("--bundle", metavar="FILE", default="", help="File for requesting a quorum approval."),)
