"""Finds KMS key stores, and checks their CloudHSM clusters against the requirements of KMS.

This module collects the facts from EC2 and from a client host, and changes nothing; `rules/preflight.py` judges them.
Each requirement is returned as a `Precondition`, which `kms store show` and `preflight` print, and which plans include.
A parameter `host` names the client host to ask, and None means any that serves the cluster.
"""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

from hsmctl.access.mtls_policy import MtlsPolicies
from hsmctl.aws.cluster import Cluster, ClusterState
from hsmctl.aws.key_store import KeyStore
from hsmctl.base.command import Blank, Command
from hsmctl.base.errors import Conflict, UsageError
from hsmctl.base.evidence import Grade
from hsmctl.base.fanout import fan_out
from hsmctl.change.rules.plan import Precondition
from hsmctl.cluster.backups import Backups
from hsmctl.cluster.io.subnets import AwsClusterPlacement
from hsmctl.cluster.rules.safety_checks import newest_ready
from hsmctl.connection import Service
from hsmctl.host.rules.user import KMS_USER
from hsmctl.kms.io.network import AwsStoreNetwork
from hsmctl.kms.rules import preflight
from hsmctl.kms.rules.preflight import KmsUserFacts, StoreFacts
from hsmctl.kms.rules.store import choose_store, store_command


class StoreChecks(Service):
    """Reads key stores and the facts of their clusters."""

    def find(self, name: str | None, cluster_id: str | None = None) -> KeyStore:
        """Return the key store with this name or id, or else the one of this cluster, or else the only one.

        Raises Conflict if none or several match, or if the named key store uses another cluster.
        """
        store = choose_store(self.connection.key_stores.all(), cluster_id if name is None else name)
        if cluster_id not in (None, store.cluster_id):
            why = f"it uses {store.cluster_id}, not {cluster_id}"
            raise Conflict(
                f"key store {store.name}", why, "omit --cluster; to move the key store, use repair --to-cluster"
            )
        return store

    def cluster(self, store: KeyStore) -> Cluster | None:
        """Return the cluster of a key store, or None if it was deleted."""
        clusters = self.plane.clusters([store.cluster_id])
        return next((cluster for cluster in clusters if cluster.state is not ClusterState.DELETED), None)

    def facts(self, cluster: Cluster, host: str | None) -> StoreFacts:
        """Read the cluster's network from EC2 and kmsuser from a client host, in parallel.

        A read that fails is kept as an error, and does not affect the others.
        """
        sources: dict[str, Callable[[], Any]] = {
            "subnets": lambda: self.use(AwsClusterPlacement).subnets(list(cluster.subnets.values())),
            "public_subnets": lambda: self.use(AwsStoreNetwork).public_subnets(cluster),
            "group": lambda: self.use(AwsStoreNetwork).group(cluster),
            "users": lambda: self._read_user_facts(cluster, host),
        }
        outcomes = fan_out(list(sources), lambda name: sources[name](), clock=self.clock)
        return StoreFacts(cluster=cluster, **dict(outcomes))

    def check_existing_store(self, store: KeyStore, host: str | None, *, zones: int = 2) -> tuple[Precondition, ...]:
        """Check the requirements on the cluster of an existing key store.

        Args:
            zones: The number of Availability Zones that must have an ACTIVE HSM.
        """
        cluster = self.cluster(store)
        if cluster is None:
            return (self.needs_other_cluster(store, "it was deleted"),)
        facts = self.facts(cluster, host)
        login = preflight.user_can_log_in(facts, store_command("repair", store))
        return (*preflight.cluster_requirements(facts, zones), preflight.check_user_role_and_mfa(facts), login)

    def preflight(self, cluster: Cluster, host: str | None, ca: str) -> tuple[Precondition, ...]:
        """Check all requirements for a new key store on this cluster.

        Args:
            ca: The file with the customer CA's certificate; empty for that of the context.
        """
        facts = self.facts(cluster, host)
        return (
            *self.check_account_and_user(facts),
            *preflight.cluster_requirements(facts, 2),
            self.trust_anchor(cluster, ca)[1],
        )

    def check_account_and_user(self, facts: StoreFacts) -> tuple[Precondition, ...]:
        """Check that the region, the account and kmsuser allow a new key store on the cluster."""
        account = preflight.account_requirements(facts.cluster, self.connection.key_stores.all(), self.plane.clusters())
        return (*account, preflight.check_user_role_and_mfa(facts))

    def trust_anchor(self, cluster: Cluster, path: str) -> tuple[str, Precondition]:
        """Return the customer CA's certificates as PEM, and a precondition that KMS would accept them.

        The PEM text is empty if the precondition fails.

        Args:
            path: The file with the certificates; empty for that of the context.
        """
        from hsmctl.kms.io.trust_anchor import read_trust_anchor

        precondition = Precondition(
            what="the trust anchor issued the cluster's certificate", holds=True, grade=Grade.PROVED
        )
        try:
            file = Path(path) if path else self.connection.context_of(cluster).customer_ca
            return read_trust_anchor(file, cluster), precondition
        except (Conflict, UsageError) as error:
            return "", replace(precondition, holds=False, why=str(error), fix=error.hint)

    def needs_other_cluster(self, store: KeyStore, why: str) -> Precondition:
        """Return a failed precondition for an unusable cluster, with commands that restore its newest backup."""
        backup = newest_ready(self.use(Backups).usable_backups(store.cluster_id), store.cluster_id)
        restore = Command(
            "cluster create",
            cluster=None,
            options={"--from-backup": backup.backup_id if backup else "ID", "--subnet": (Blank("ID"), Blank("ID"))},
        )
        return Precondition(
            what=f"KMS can use {store.cluster_id}",
            problem=f"KMS cannot use {store.cluster_id}",
            holds=False,
            why=why
            if backup
            else f"{why}; this region has no READY backup of it, or only ones that failed a restore test",
            fix="ask the network's owner which private subnets in two AZs a new cluster can use, then: "
            + restore
            + "; "
            + Command("hsm add", cluster=Blank("NEW"), options={"--count": "2"})
            + "; "
            + store_command("repair", store).with_changes(options={"--to-cluster": Blank("NEW")}),
        )

    def _read_user_facts(self, cluster: Cluster, host: str | None) -> KmsUserFacts:
        """Read kmsuser through a client host, and find out whether the cluster enforces mutual TLS.

        That setting is read only if the host has a client certificate and the cluster has trust anchors; otherwise it
        cannot be enforced.
        """
        with self.connection.console.open(cluster.cluster_id, host) as console:
            configured = console.configuration().entry_for(cluster.cluster_id)
            user = next((user for user in console.users() if user.name == KMS_USER), None)
            connected = len(console.hsms())
            may_enforce_mtls = bool(configured and configured.client_certificate and console.anchors())
        enforces_mtls: bool | None = False
        if may_enforce_mtls:
            enforces_mtls = self.use(MtlsPolicies).is_enforced(cluster)
        return KmsUserFacts(user=user, connected=connected, enforces_mtls=enforces_mtls)
