"""Runs the cloudhsm-cli commands that activate a cluster, on one of the context's client hosts.

The steps of an activation (`initialization/activation.py`) call these methods. Each call opens cloudhsm-cli on a host
that serves the cluster, does one thing and closes it again.
"""

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import Command
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role
from hsmctl.initialization.rules.up_steps import needs_activation, needs_signature
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole


class CliActivation(Service):
    """Activates with cloudhsm-cli on a client host that serves the cluster."""

    def activate(self, cluster: Cluster, password: Secret) -> None:
        """Set the password of the first admin, `admin` (cloudhsm-cli `cluster activate`)."""
        with self._console(cluster) as console:
            console.activate(password)

    def is_activated(self, cluster: Cluster) -> bool:
        """Return whether the cluster is activated. This needs no login.

        It is if `user list` shows a user with the role admin rather than unactivated-admin.
        """
        return bool(self.list_admins(cluster))

    def login(self, cluster: Cluster, admin: str, password: Secret) -> None:
        """Log the admin in and out once to test its password."""
        login = Login(admin, password)
        with self._console(cluster) as console, console.login(login, Role.ADMIN):
            return

    def create_admin(self, cluster: Cluster, admin: str, password: Secret, name: str, new_password: Secret) -> None:
        """Log in as `admin` and create another admin, `name`."""
        login = Login(admin, password)
        with self._console(cluster) as console, console.login(login, Role.ADMIN) as session:
            session.create_user(name, Role.ADMIN, new_password)

    def list_admins(self, cluster: Cluster) -> tuple[str, ...]:
        """Return the names of all admins. This needs no login."""
        with self._console(cluster) as console:
            return tuple(user.name for user in console.users() if user.role == Role.ADMIN)

    def _console(self, cluster: Cluster) -> AbstractContextManager[CliConsole]:
        return self.connection.console.open(cluster.cluster_id)

    def host(self, cluster: Cluster | str) -> str:
        """Return the name of the cluster's first client host.

        Raises Conflict if the context has no client host for it.

        Args:
            cluster: The cluster, or the name of one that has yet to be created.
        """
        host_name = next(iter(self.connection.host_names(cluster)), None)
        if host_name is None:
            raise no_host_error(cluster)
        return host_name


def no_host_error(cluster: Cluster | str) -> Conflict:
    """Return the error for a context without a client host, with the way to hand the activation to somebody else."""
    why = "activation needs cloudhsm-cli on a host that can connect to the HSM"
    if isinstance(cluster, Cluster) and not needs_activation(cluster):
        return Conflict("no client host", why, ADD_CLIENT)
    if isinstance(cluster, str) or needs_signature(cluster):
        steps = Command("help", "initialize step by step", cluster=None)
        handover = "initialize the cluster here, and let somebody who has a host activate it: " + steps
    else:
        handover = (
            "ask somebody who has a host to run cloudhsm-cli cluster activate now; "
            "they need the CA's certificate and the HSM's address"
        )
    return Conflict("no client host", why, ADD_CLIENT + "; or " + handover)
