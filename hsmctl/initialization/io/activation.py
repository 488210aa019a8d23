"""Activates a cluster with cloudhsm-cli on a client host of the context."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import TYPE_CHECKING

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.base.settings.hints import ADD_CLIENT
from hsmctl.change.rules.precondition import Precondition
from hsmctl.connection import Service
from hsmctl.host.rules.cli_session_commands import login_line
from hsmctl.host.rules.user import Role
from hsmctl.host.session_check import session_obstacles
from hsmctl.token.login import Login

if TYPE_CHECKING:
    from hsmctl.host.io.cli_console import CliConsole


class CliActivation(Service):
    """Activates with cloudhsm-cli on a client host that serves the cluster."""

    def activate(self, cluster: Cluster, password: Secret) -> None:
        """Set the password of the first admin, `admin` (cloudhsm-cli `cluster activate`)."""
        with self._console(cluster) as console:
            console.activate(password)

    def obstacles(self, cluster: Cluster, admin: str, second_admin: str) -> tuple[Precondition, ...]:
        """Return an unmet requirement if the host cannot set the passwords of these admins; else nothing."""
        creation = f"user create --username {second_admin} --role {Role.ADMIN}"
        with self._console(cluster) as console:
            return session_obstacles(console, ["cluster activate", login_line(admin, Role.ADMIN), creation])

    def activated(self, cluster: Cluster) -> bool:
        """Whether the HSM has an admin (`user list` shows role admin, not unactivated-admin); needs no login."""
        return bool(self.admins(cluster))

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

    def admins(self, cluster: Cluster) -> tuple[str, ...]:
        """The names of all admins; needs no login."""
        with self._console(cluster) as console:
            return tuple(user.name for user in console.users() if user.role == Role.ADMIN)

    def _console(self, cluster: Cluster) -> AbstractContextManager[CliConsole]:
        return self.connection.console.open(cluster.cluster_id)

    def host(self, cluster: Cluster | str) -> str:
        """The client host to configure for a new cluster; a text is the name of one that has yet to be created.

        Raises:
            Conflict: the context has no client host for it.
        """
        host_name = next(iter(self.connection.host_names(cluster)), None)
        if host_name is None:
            raise Conflict(
                "no client host",
                "activation needs cloudhsm-cli on a host that can connect to the HSM",
                ADD_CLIENT,
            )
        return host_name
