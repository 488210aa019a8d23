"""Lists and searches the keys that one crypto user sees on a cluster or token."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from dataclasses import dataclass

from hsmctl.base.command import SAME_CLUSTER, Command
from hsmctl.base.errors import Conflict, DeviceError, Unreachable
from hsmctl.connection import Service
from hsmctl.host.rules.reported import ReportedKey
from hsmctl.token.io.agent_tokens import Token
from hsmctl.token.key_search import KeySearch
from hsmctl.token.replicas import NoLibrary
from hsmctl.token.rules.key import ObjectClass
from hsmctl.token.rules.replica import Inventory, Replica
from hsmctl.token.token_opener import no_hsm_error, time_share


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaListing:
    """The keys on one replica."""

    replica: Replica
    inventory: Inventory
    no_library: NoLibrary | None = None
    """Set if no client host has the PKCS#11 library, so that cloudhsm-cli listed the keys instead."""
    reports: tuple[ReportedKey, ...] | None = None
    """The reports of cloudhsm-cli, if it listed the keys."""


class Keys(Service):
    """Reads the keys of a cluster or token; `replicas` are its HSMs or tokens in the order in which they are asked."""

    def list(self, replicas: Sequence[Replica], *, seconds: float, skip_unreadable: bool = False) -> ReplicaListing:
        """List the keys of the first replica that answers; PKCS#11 shows a cluster as one token.

        Each replica gets half of the remaining time, so that one that hangs does not use all of it.

        Raises Denied if a replica refused the login; the PIN is not tried on another. If no replica answered, the last
        one's error is raised.

        Args:
            skip_unreadable: Whether to leave out objects that the library refuses to read. The caller must then show
                the inventory's `gap`, the sentence that says how many those are.
        """

        def read(replica: Replica, token: Token) -> ReplicaListing:
            inventory = token.inventory(skip_unreadable=skip_unreadable)
            if any(key.identity.object_class is ObjectClass.CERTIFICATE for key in inventory.keys):
                from hsmctl.cluster.certificate_notes import CertificateNotes  # slow to import

                self.use(CertificateNotes).note_stored(replica, token, inventory.keys, is_whole=not inventory.gap)
            return ReplicaListing(replica=replica, inventory=inventory)

        error: Exception = no_hsm_error()
        opener = self.connection.token_opener
        deadline = opener.deadline(replicas, seconds)
        for index, replica in enumerate(replicas):
            replica_seconds = time_share(deadline, self.clock, len(replicas) - index - 1)
            try:
                return opener.read([replica], replica_seconds, read)
            except (Conflict, DeviceError, Unreachable) as failure:
                error = failure
                # `absent` says why the HSM cannot be read yet, for example because it is being created.
                if replica.absent:
                    error = Unreachable(replica.name, replica.absent, Command("hsm list", cluster=SAME_CLUSTER))
        raise error

    def list_or_ask_cli(
        self, replicas: Sequence[Replica], *, seconds: float, skip_unreadable: bool = False
    ) -> ReplicaListing:
        """List the keys; if no client host has the cluster's PKCS#11 library, let cloudhsm-cli list them."""
        try:
            return self.list(replicas, seconds=seconds, skip_unreadable=skip_unreadable)
        except NoLibrary as no_library:
            from hsmctl.key.finding.cli_reports import ClusterKeys  # slow to import, and rarely needed

            replica = replicas[0]
            listed = self.use(ClusterKeys).list_with_reports(replica, seconds)
            keys = tuple(key for key, _ in listed)
            reports = tuple(report for _, report in listed)
            inventory = Inventory(keys=keys, taken_at=self.clock.now(), user=self.connection.logins.get(replica).user)
            return ReplicaListing(replica=replica, inventory=inventory, no_library=no_library, reports=reports)

    def share_cli_process(self, replicas: Sequence[Replica]) -> AbstractContextManager[None]:
        """Return a context in which all requests to the cluster share one start of cloudhsm-cli.

        That includes the check that precedes the PKCS#11 login.
        """
        cluster_id = replicas[0].cluster_id if replicas else ""
        if cluster_id and self.connection.host_names(cluster_id):
            return self.connection.console.shared(cluster_id)
        return nullcontext()

    def search[T](self, replicas: Sequence[Replica], work: Callable[[Replica, KeySearch], T], *, seconds: float) -> T:
        """Call `work` with a key search on the first replica that answers, and return its result.

        Without a PKCS#11 library, the search uses cloudhsm-cli.
        """
        if not replicas[0].is_cli_only:
            with suppress(NoLibrary):
                opener = self.connection.token_opener
                return opener.read(replicas, seconds, lambda replica, token: work(replica, KeySearch.for_token(token)))
        from hsmctl.key.finding.cli_reports import ClusterKeys  # slow to import, and rarely needed

        with self.use(ClusterKeys).source(replicas[0], seconds) as source:
            return work(replicas[0], KeySearch(source))
