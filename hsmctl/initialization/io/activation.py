"""Activates a cluster with cloudhsm-cli on a client host of the context."""

from __future__ import annotations

from hsmctl.aws.cluster import Cluster
from hsmctl.base.errors import Conflict
from hsmctl.base.secret import Secret
from hsmctl.base.settings_hints import ADD_CLIENT
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role
from hsmctl.token.login import Login


class CliActivation(Service):
    """Activates with cloudhsm-cli on the first client host of the context."""

    def activate(self, cluster: Cluster, password: Secret) -> None:
        """Set the password of the first admin, `admin` (cloudhsm-cli `cluster activate`)."""
        with self.connection.consoles.open(self.host, cluster.cluster_id) as console:
            console.activate(password)

    def activated(self, cluster: Cluster) -> bool:
        """Whether the HSM has an admin (`user list` shows role admin, not unactivated-admin); needs no login."""
        return bool(self.admins(cluster))

    def login(self, cluster: Cluster, admin: str, password: Secret) -> None:
        """Log the admin in and out once to test its password."""
        login = Login(admin, password)
        with self.connection.consoles.open(self.host, cluster.cluster_id) as console, console.login(login, Role.ADMIN):
            return

    def create_admin(self, cluster: Cluster, admin: str, password: Secret, name: str, new: Secret) -> None:
        """Log in as `admin` and create another admin, `name`, with the password `new`."""
        login = Login(admin, password)
        opened = self.connection.consoles.open(self.host, cluster.cluster_id)
        with opened as console, console.login(login, Role.ADMIN) as session:
            session.create_user(name, Role.ADMIN, new)

    def admins(self, cluster: Cluster) -> tuple[str, ...]:
        """The names of all admins; needs no login."""
        with self.connection.consoles.open(self.host, cluster.cluster_id) as console:
            return tuple(user.name for user in console.users() if user.role == Role.ADMIN)

    @property
    def host(self) -> str:
        """The client host.

        Raises:
            Conflict: the context has no client host.
        """
        found = next(iter(self.connection.consoles.names()), None)
        if found is None:
            raise Conflict(
                "no client host",
                "activation needs cloudhsm-cli on a host that can connect to the HSM",
                ADD_CLIENT,
            )
        return found
