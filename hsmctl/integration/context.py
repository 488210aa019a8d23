"""What integrations need from the other services of a context. Each is made only when it is used."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from hsmctl.access.client_setup import ClientService
    from hsmctl.aws.cluster import Cluster
    from hsmctl.base.ports import Clock
    from hsmctl.base.secret import Secret, Source
    from hsmctl.base.settings import Context
    from hsmctl.base.settings_entries import TokenEntry
    from hsmctl.change.ports import Journal
    from hsmctl.cluster.clusters import ClusterService
    from hsmctl.host.cli_hosts import ConsoleService
    from hsmctl.key.list_and_generate import KeyService
    from hsmctl.key.services import KeyServices
    from hsmctl.lab_client.lab import LabService
    from hsmctl.token.ports import Login
    from hsmctl.token.rules.replica import Replica


class IntegrationContext(Protocol):
    """The part of the façade that integrations use."""

    @property
    def context(self) -> Context:
        """The settings."""

    @property
    def clock(self) -> Clock:
        """The clock."""

    @property
    def journal(self) -> Journal:
        """The record of changes."""

    @property
    def cluster(self) -> ClusterService:
        """Clusters and backups."""

    @property
    def client(self) -> ClientService:
        """The CloudHSM client on hosts."""

    @property
    def console(self) -> ConsoleService:
        """cloudhsm-cli on hosts."""

    @property
    def key(self) -> KeyService:
        """Creates and lists keys."""

    @property
    def keys(self) -> KeyServices:
        """Works with single keys."""

    @property
    def lab(self) -> LabService:
        """The lab."""

    def replicas(self, cluster: Cluster) -> tuple[Replica, ...]:
        """Where the keys of a cluster can be read."""

    def token_replicas(self) -> tuple[Replica, ...]:
        """The tokens of the context."""

    def login(self, replica: Replica) -> Login:
        """The crypto user of the context for a replica."""

    def login_entry(self, replica: Replica) -> Context | TokenEntry:
        """The settings that name that user."""

    def secret(self, source: Source, prompt: str = ...) -> Secret:
        """A secret from its source."""

    def asked(self, prompt: str) -> Secret:
        """A secret that is typed."""
