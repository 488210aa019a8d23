"""Fills in the written steps for a product, and checks what can be seen without access to its host."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from hsmctl.aws.cluster import Cluster
from hsmctl.base.command import SAME_CLUSTER, Blank, Command
from hsmctl.base.errors import HsmctlError, Interrupted
from hsmctl.base.findings import Finding, FindingLevel
from hsmctl.cluster.parked import intended_size
from hsmctl.connection import Service
from hsmctl.host.rules.user import Role
from hsmctl.integration.rules.finding import bad, ok, unread, warn
from hsmctl.integration.rules.guides import GUIDES, GuideStep, GuideValues, vault_labels
from hsmctl.integration.rules.key_checks import cluster_finding
from hsmctl.integration.service_keys import ServiceKeys, find_replicas, login_of
from hsmctl.token.rules.key import ObjectClass, text
from hsmctl.token.rules.key_name import KeyName
from hsmctl.token.rules.pkcs11_uri import Uri


class IntegrationGuides(Service):
    """The guides for the clusters of a context."""

    def guide(
        self, product: str, cluster: Cluster, given: GuideValues, password_file: str
    ) -> tuple[tuple[GuideStep, ...], tuple[Finding, ...]]:
        """Return the steps, and the state of the cluster, the crypto user and the keys."""
        context = self.connection.context_of(cluster)
        token = next((each for each in context.tokens if each.cluster == cluster.cluster_id), None)
        values = replace(
            given,
            addresses=tuple(filter(None, (hsm.address or hsm.address6 for hsm in cluster.active_hsms))),
            customer_ca=str(context.customer_ca or ""),
            crypto_user=given.crypto_user or (token or context).user or "USER",
            token_label=token.label if token else "",
        )
        labels = vault_labels(values.key) if product == "vault" else tuple(filter(None, [values.key]))
        user = self._user(cluster, values.crypto_user)
        keys = (
            self._keys(cluster, values.crypto_user, password_file, labels)
            if labels and user.level is not FindingLevel.BAD
            else ()
        )
        size = intended_size(self.connection.context_of(cluster))
        return tuple(GUIDES[product](values)), (cluster_finding(cluster, size), user, *keys)

    def _user(self, cluster: Cluster, name: str) -> Finding:
        try:
            with self.connection.console.open(cluster.cluster_id) as console:
                user = next((each for each in console.users() if each.name.lower() == name.lower()), None)
        except HsmctlError as error:
            return unread("crypto user", error)
        if user is None or user.role == Role.ADMIN:
            fix = Command("user create", name, cluster=SAME_CLUSTER, options={"--role": Blank("ROLE")})
            return bad("crypto user", f"the cluster has no crypto user {name}", fix)
        if not user.healthy:
            return bad(
                "crypto user", f"{name} is locked, or differs between HSMs", Command("user list", cluster=SAME_CLUSTER)
            )
        return ok("crypto user", f"{name} exists and is not locked")

    def _keys(self, cluster: Cluster, user: str, password_file: str, labels: Sequence[str]) -> Iterator[Finding]:
        try:
            replicas = find_replicas(self.connection, cluster.cluster_id, "")
            login = login_of(self.connection, replicas[0], user, password_file)
            names = tuple(KeyName(text=label, uri=Uri(label=label.encode())) for label in labels)
            hsm = ServiceKeys(self.connection, replicas, login, names)
            secret = (each for each in hsm.listed if each.object_class in (ObjectClass.SECRET, ObjectClass.PRIVATE))
            found = [each for each in secret if text(each.label) in labels]
            yield from hsm.presence(found)
            for label in sorted(set(labels) - {text(each.label) for each in found}):
                yield warn("key", f"{user} has no key {label}", "follow the steps, then run this command again")
        except Interrupted:
            raise
        except HsmctlError as error:
            yield unread("key", error)
